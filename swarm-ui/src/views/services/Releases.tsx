// A stack's releases, with what each has changed, and the rollback to one of them.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { ActionButton } from "../../actions/Action.tsx";
import { Legend } from "../../actions/Plan.tsx";
import { RollbackDialog } from "../../actions/StackRollback.tsx";
import type { Release } from "../../api/types.ts";
import { useSession } from "../../data/session.ts";
import { useReleases } from "../../data/swarm.ts";
import { plural } from "../../model/format.ts";
import { releaseState, rollbackTarget } from "../../model/release.ts";
import { may } from "../../model/roles.ts";
import { Card } from "../../ui/Page.tsx";
import { Await, Empty } from "../../ui/States.tsx";
import { Badge, Status } from "../../ui/Status.tsx";
import { type Column, Table } from "../../ui/Table.tsx";
import { Ago } from "../../ui/Time.tsx";
import { Nothing } from "../parts/links.tsx";

/** The changes that a row shows before it is opened. */
const SUMMARIES = 3;

function Changes({ release: { Changes: changes, Restores } }: { release: Release }): JSX.Element {
  const rollback = Restores === undefined ? [] : [`rollback to ${Restores}`];
  const named = changes.slice(0, SUMMARIES).map((change) => change.Summary);
  const rest = changes.length > SUMMARIES ? [plural(changes.length - SUMMARIES, "other service")] : [];
  const summary = [...rollback, ...named, ...rest].join("; ");
  if (changes.length === 0) return summary ? <span>{summary}</span> : <Nothing />;

  const lines = changes.flatMap((change) => [change.Summary, ...change.Details.map((line) => `  ${line}`)]);
  return (
    <details class="release-changes">
      <summary>{summary}</summary>
      <pre class="lines">{lines.join("\n")}</pre>
      <Legend details={changes.flatMap((change) => change.Details)} />
    </details>
  );
}

const COLUMNS: Column<Release>[] = [
  {
    title: "Release",
    cell: (release) => (
      <span class="inline">
        <strong class="num">{release.Number}</strong>
        {release.RollbackTarget && <Badge>target</Badge>}
      </span>
    ),
  },
  {
    title: "Outcome",
    cell: (release) => <Status tone={releaseState(release).tone}>{releaseState(release).label}</Status>,
  },
  { title: "Changes", cell: (release) => <Changes release={release} /> },
  { title: "Author", wide: true, cell: (release) => release.Author || <Nothing /> },
  { title: "Time", wide: true, numeric: true, cell: (release) => <Ago time={release.Time} /> },
];

export function ReleasesCard({ stack }: { stack: string }): JSX.Element {
  const loaded = useReleases({ stack });
  const mayRollBack = may(useSession(), "rollback");
  const [chosen, setChosen] = useState<number>();
  const target = rollbackTarget(loaded.data);

  const restore: Column<Release> = {
    title: "Rollback",
    wide: true,
    cell: ({ Number: number }) =>
      number !== loaded.data?.[0]?.Number && (
        <button type="button" class="button quiet" onClick={() => setChosen(number)}>
          Return to {number}
        </button>
      ),
  };
  const list = (releases: Release[]): JSX.Element => {
    if (releases.length === 0) return <Empty icon="undo" title="The next change of the stack begins its history" />;
    const columns = mayRollBack ? [...COLUMNS, restore] : COLUMNS;
    return <Table label="Releases" rows={releases} rowKey={(release) => String(release.Number)} columns={columns} />;
  };
  const button = (
    <ActionButton
      name="Roll back"
      icon="undo"
      ability="rollback"
      obstacle={target ? undefined : "No earlier release has completed."}
      onClick={() => setChosen(target?.Number)}
    />
  );
  return (
    <Card title="Releases" actions={button} flush>
      <Await loaded={loaded} what="the releases">
        {list}
      </Await>
      {chosen !== undefined && <RollbackDialog stack={stack} release={chosen} onClose={() => setChosen(undefined)} />}
    </Card>
  );
}
