// The view of an object that is not loaded yet, cannot be loaded, or does not exist.

import type { JSX } from "preact";
import type { Loaded } from "../../data/poll.ts";
import { sentence } from "../../model/format.ts";
import type { IconName } from "../../ui/Icon.tsx";
import { Card, PageHeader } from "../../ui/Page.tsx";
import { Await, Empty } from "../../ui/States.tsx";

interface Props {
  kind: IconName;
  name: string;
  /** The list that should have the object. */
  loaded: Loaded<unknown>;
}

export function Missing({ kind, name, loaded }: Props): JSX.Element {
  const section = kind === "stack" || kind === "task" ? "services" : `${kind}s`;
  return (
    <>
      <PageHeader title={name} crumbs={[[sentence(section), `#/${section}`]]} />
      <Card flush>
        <Await loaded={loaded.error?.status === 404 ? { data: null } : loaded} what={`the ${kind}`}>
          {() => (
            <Empty icon={kind} title={`There is no such ${kind}`}>
              It was removed, or the link is wrong.
            </Empty>
          )}
        </Await>
      </Card>
    </>
  );
}
