// All nodes, and the test of the network between them.

import type { JSX } from "preact";
import type { SwarmNode } from "../../api/types.ts";
import { useNodeState, useNodes, useStats } from "../../data/swarm.ts";
import { memory, plural } from "../../model/format.ts";
import { byHostname, hostname, nodeRole, reference } from "../../model/node.ts";
import { matches } from "../../model/search.ts";
import { rank } from "../../model/tone.ts";
import { href, setQuery, useRoute } from "../../router.ts";
import { SearchField } from "../../ui/Controls.tsx";
import { Card, PageHeader, Tabs } from "../../ui/Page.tsx";
import { Await, Empty } from "../../ui/States.tsx";
import { Badge, Status } from "../../ui/Status.tsx";
import { type Column, Table } from "../../ui/Table.tsx";
import { Nothing } from "../parts/links.tsx";
import { nodeUsageColumns, StatsWarning } from "../parts/Usage.tsx";
import { NetworkTest } from "./NetworkTest.tsx";

export function capacity(node: SwarmNode): string {
  const { NanoCPUs, MemoryBytes } = node.Description?.Resources ?? {};
  return NanoCPUs && MemoryBytes ? `${plural(NanoCPUs / 1e9, "CPU")}, ${memory(MemoryBytes)}` : "";
}

const DETAILS: Column<SwarmNode>[] = [
  { title: "Size", wide: true, cell: (it) => <span class="muted num">{capacity(it)}</span> },
  { title: "Address", wide: true, sort: (it) => it.Status.Addr ?? "", cell: (it) => <code>{it.Status.Addr}</code> },
  {
    title: "Version",
    wide: true,
    sort: (it) => it.Description?.Engine?.EngineVersion ?? "",
    cell: (it) => <span class="muted num">{it.Description?.Engine?.EngineVersion}</span>,
  },
];

/** With a `limit`, it has fewer columns, and the nodes in the worst state. */
export function NodeTable({ nodes, limit }: { nodes: readonly SwarmNode[]; limit?: number }): JSX.Element {
  const all = useNodes().data ?? nodes;
  const nodeState = useNodeState();
  const stats = useStats({});
  const usage = new Map(stats.data?.Nodes.map((it) => [it.NodeID, it]));
  const rows = byHostname(nodes);
  if (limit && rows.length > limit) rows.sort((one, other) => rank(nodeState(one).tone) - rank(nodeState(other).tone));
  const name = (it: SwarmNode): JSX.Element => (
    <a class="name" href={href.node(reference(it, all))}>
      {hostname(it)}
    </a>
  );
  const columns: Column<SwarmNode>[] = [
    { title: "Node", sort: hostname, cell: name },
    {
      title: "State",
      sort: (it) => rank(nodeState(it).tone),
      cell: (it) => <Status tone={nodeState(it).tone}>{nodeState(it).label}</Status>,
    },
    { title: "Role", sort: nodeRole, cell: nodeRole },
    ...nodeUsageColumns((it: SwarmNode) => usage.get(it.ID)),
    ...(limit ? [] : DETAILS),
    {
      title: "Tasks",
      numeric: true,
      wide: true,
      sort: (it) => usage.get(it.ID)?.Tasks ?? -1,
      cell: (it) => usage.get(it.ID)?.Tasks ?? <Nothing />,
    },
  ];
  return (
    <>
      <Table label="Nodes" rows={rows.slice(0, limit)} rowKey={(it) => it.ID} columns={columns} />
      {limit && rows.length > limit && <p class="card-note">There are {rows.length - limit} more.</p>}
      <StatsWarning stats={stats} />
    </>
  );
}

const TABS = [
  { id: "", text: "Nodes", to: "#/nodes" },
  { id: "test", text: "Network test", to: "#/nodes?view=test" },
];

function List(): JSX.Element {
  const search = useRoute().query.get("q") ?? "";
  const nodeState = useNodeState();
  const list = (all: SwarmNode[]): JSX.Element => {
    const labels = (it: SwarmNode): string[] => Object.entries(it.Spec.Labels ?? {}).map((pair) => pair.join("="));
    const shown = all.filter((it) =>
      matches(search, hostname(it), it.Status.Addr, nodeRole(it), nodeState(it).label, ...labels(it)),
    );
    return shown.length > 0 ? <NodeTable nodes={shown} /> : <Empty icon="search" title="No node matches" />;
  };
  return (
    <>
      <div class="toolbar">
        <SearchField label="Filter nodes" value={search} onInput={(q) => setQuery({ q })} />
      </div>
      <Card flush>
        <Await loaded={useNodes()} what="the nodes">
          {list}
        </Await>
      </Card>
    </>
  );
}

export function NodesView(): JSX.Element {
  const view = useRoute().query.get("view") ?? "";
  const nodes = useNodes().data;
  return (
    <>
      <PageHeader title="Nodes" status={nodes && <Badge>{nodes.length}</Badge>} />
      <Tabs label="Nodes" current={view} tabs={TABS} />
      {view === "test" ? <NetworkTest /> : <List />}
    </>
  );
}
