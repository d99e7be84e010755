// The standalone containers of a node, a network or a volume.

import type { JSX } from "preact";
import type { Container } from "../../api/types.ts";
import { useContainers } from "../../data/swarm.ts";
import { natural, sentence } from "../../model/format.ts";
import { href } from "../../router.ts";
import { Card } from "../../ui/Page.tsx";
import { Await } from "../../ui/States.tsx";
import { Status } from "../../ui/Status.tsx";
import { type Column, Table } from "../../ui/Table.tsx";
import { ImageName, Nothing } from "./links.tsx";

const names = (all: readonly string[]): JSX.Element => <span class="image-name">{all.join(", ") || <Nothing />}</span>;

const COLUMNS: Column<Container>[] = [
  { title: "Container", sort: (it) => it.Name, cell: (it) => <span class="name">{it.Name}</span> },
  {
    title: "State",
    sort: (it) => it.State,
    cell: ({ State }) => <Status tone={State === "running" ? "ok" : "idle"}>{sentence(State)}</Status>,
  },
  {
    title: "Node",
    sort: (it) => it.Node,
    cell: (it) => (
      <a class="plain" href={href.node(it.Node)}>
        {it.Node}
      </a>
    ),
  },
  { title: "Image", wide: true, cell: (it) => <ImageName image={it.Image} /> },
  { title: "Networks", wide: true, cell: (it) => names(it.Networks) },
];

/** Most objects have no containers, and then no card. It stays if a node's containers are missing from the list. */
export function ContainersCard({ of, node }: { of?: (it: Container) => boolean; node?: string }): JSX.Element | null {
  const loaded = useContainers();
  const rows = loaded.data?.Rows.filter(of ?? ((it) => it.Node === node)) ?? [];
  rows.sort((one, other) => natural(one.Name, other.Name));
  const warnings = loaded.data?.Warning?.split("\n").filter((it) => !node || it.includes(` node ${node}:`)) ?? [];
  const hasFailed = loaded.error && loaded.error.status !== 403;
  if (rows.length === 0 && warnings.length === 0 && !hasFailed) return null;
  const columns = COLUMNS.filter((it) => !node || it.title !== "Node");
  return (
    <Card title="Containers" note="that belong to no service" flush>
      <Await loaded={loaded} what="the containers">
        {() => rows.length > 0 && <Table label="Containers" rows={rows} rowKey={(it) => it.ID} columns={columns} />}
      </Await>
      {warnings.length > 0 && <p class="card-note">{sentence(warnings.join("; "))}</p>}
    </Card>
  );
}
