// The last result of `network test`: a matrix for each path between the nodes.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { ActionButton } from "../../actions/Action.tsx";
import { ApiError, post } from "../../api/client.ts";
import type { NetworkTestReport, Probe } from "../../api/types.ts";
import { invalidate } from "../../data/poll.ts";
import { usePermitted } from "../../data/swarm.ts";
import { duration, natural, plural, sentence } from "../../model/format.ts";
import { Command } from "../../ui/Command.tsx";
import { Card } from "../../ui/Page.tsx";
import { Await, Empty, Loading, Notice } from "../../ui/States.tsx";
import { Status } from "../../ui/Status.tsx";
import { type Column, Table } from "../../ui/Table.tsx";
import { Ago } from "../../ui/Time.tsx";
import { Nothing } from "../parts/links.tsx";

const PATH = "/traffic/test";
const TIMEOUT_MS = 180_000;
const PATHS = [
  ["overlay", "Overlay"],
  ["encrypted", "Encrypted"],
  ["mesh", "Routing mesh"],
] as const;

type Find = (path: Probe["Path"], from: string, to: string) => Probe | undefined;

function Result({ probe }: { probe: Probe | undefined }): JSX.Element {
  if (!probe) return <Nothing />;
  if (probe.RttMicros === null) return <Status tone="bad">Failed</Status>;
  if (probe.Cause) return <Status tone="warn">MTU {probe.Longest}</Status>;
  return <Status tone="ok">{duration(probe.RttMicros / 1000)}</Status>;
}

function Matrix(props: {
  title: string;
  nodes: string[];
  find: (from: string, to: string) => Probe | undefined;
}): JSX.Element {
  const { title, nodes, find } = props;
  const columns: Column<string>[] = [
    { title: "From \\ to", cell: (from) => <span class="name">{from}</span> },
    ...nodes.map((to) => ({ title: to, cell: (from: string) => <Result probe={find(from, to)} /> })),
  ];
  return (
    <Card title={title} flush>
      <Table label={title} rows={nodes} rowKey={(it) => it} columns={columns} />
    </Card>
  );
}

/** Of a large swarm only some pairs are tested, so a matrix would be almost empty. */
function Pairs({ results, find }: { results: Probe[]; find: Find }): JSX.Element {
  const key = (it: Probe): string => `${it.From} ${it.To}`;
  const columns: Column<Probe>[] = [
    { title: "From", sort: (it) => it.From, cell: (it) => it.From },
    { title: "To", sort: (it) => it.To, cell: (it) => it.To },
    ...PATHS.map(([path, title]) => ({ title, cell: (it: Probe) => <Result probe={find(path, it.From, it.To)} /> })),
  ];
  const pairs = [...new Map(results.map((it) => [key(it), it])).values()];
  return (
    <Card title="A sample of all pairs" flush>
      <Table label="Pairs of nodes" rows={pairs} rowKey={key} columns={columns} />
    </Card>
  );
}

function Report({ report }: { report: NetworkTestReport }): JSX.Element {
  const { Results: results, Problems: problems, Untested: untested } = report;
  const probes = new Map(results.map((it) => [`${it.Path} ${it.From} ${it.To}`, it]));
  const find: Find = (path, from, to) => probes.get(`${path} ${from} ${to}`);
  const nodes = report.Nodes.toSorted(natural);
  return (
    <>
      <div class="notices">
        {results.length === 0 && <Notice tone="idle">There is no pair of nodes to test.</Notice>}
        {results.length > 0 && problems.length === 0 && (
          <Notice tone="ok">
            All {results.length} tests between {plural(nodes.length, "node")} passed.
          </Notice>
        )}
        {problems.map(({ Cause, Message }) => (
          <Notice key={Message} tone="bad">
            <strong>{Cause}:</strong> {Message}
          </Notice>
        ))}
        {untested.map(({ Node, Reason }) => (
          <Notice key={Node} tone="warn">
            {Node} was not tested: {Reason}.
          </Notice>
        ))}
      </div>
      {report.IsSample && <Pairs results={results} find={find} />}
      {!report.IsSample && results.length > 0 && (
        <div class={nodes.length > 3 ? "column" : "matrices"}>
          {PATHS.map(([path, title]) => (
            <Matrix key={path} title={title} nodes={nodes} find={(from, to) => find(path, from, to)} />
          ))}
        </div>
      )}
    </>
  );
}

export function NetworkTest(): JSX.Element {
  const last = usePermitted<{ Time: string | null; Report: NetworkTestReport | null }>("traffic", PATH, 15_000);
  const [run, setRun] = useState<{ isBusy?: boolean; failure?: string }>({});
  const start = async (): Promise<void> => {
    setRun({ isBusy: true });
    try {
      await post(PATH, undefined, TIMEOUT_MS);
      invalidate(PATH);
      setRun({});
    } catch (error) {
      setRun({ failure: ApiError.from(error).message });
    }
  };
  const never = (
    <Card flush>
      <Empty icon="network" title="No test has been run through this manager">
        <Command text="swarm-manager network test" />
      </Empty>
    </Card>
  );
  return (
    <>
      <div class="toolbar">
        <p class="muted">
          Sends small and full-size probes between the nodes, and shows their round-trip times.{" "}
          {last.data?.Time && (
            <>
              Last run <Ago time={last.data.Time} />.
            </>
          )}
        </p>
        <span class="toolbar-end" />
        <ActionButton
          name="Run the test"
          icon="play"
          ability="test"
          obstacle={run.isBusy ? "The test is running." : undefined}
          onClick={start}
        />
      </div>
      {run.failure && <Notice tone="bad">{sentence(run.failure)}</Notice>}
      {run.isBusy ? (
        <Loading what="the result" />
      ) : (
        <Await loaded={last} what="the last test">
          {({ Report: report }) => (report ? <Report report={report} /> : never)}
        </Await>
      )}
    </>
  );
}
