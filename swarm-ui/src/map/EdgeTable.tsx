// The edges as a table, with a row for each port.

import type { JSX } from "preact";
import { count } from "../model/format.ts";
import { Icon } from "../ui/Icon.tsx";
import { type Column, Table } from "../ui/Table.tsx";
import { type Link, nameOf } from "./graph/parties.ts";
import { byteRate, microseconds, perSecond, portOf, trafficOf, urgency } from "./graph/traffic.ts";
import { StateText } from "./Mark.tsx";

interface Props {
  label: string;
  pairs: readonly Link[];
  /** The link that opens a pair's panel. */
  hrefOf: (pair: Link) => string;
}

function figure(title: string, of: (row: Link) => number | undefined, text: (value: number) => string): Column<Link> {
  const cell = (row: Link): JSX.Element | string => {
    const value = of(row);
    return value ? text(value) : <span class="muted">–</span>;
  };
  return { title, cell, sort: (row) => of(row) ?? 0, numeric: true, wide: true };
}

const FIGURES: Column<Link>[] = [
  figure("Sent", (row) => row.traffic.rate.SentBytes, byteRate),
  figure("Received", (row) => row.traffic.rate.ReceivedBytes, byteRate),
  figure("Connections", (row) => row.traffic.rate.Connections, perSecond),
  figure("RTT", (row) => row.edges[0]?.Rtt?.P50, microseconds),
  figure("Resets", (row) => row.traffic.total.Resets, count),
  figure("Dropped", (row) => row.traffic.total.Dropped, count),
];

export function EdgeTable({ label, pairs, hrefOf }: Props): JSX.Element {
  const rows = pairs
    .flatMap((pair) =>
      pair.edges.map((edge) => ({
        ...pair,
        id: `${pair.id} ${edge.Protocol} ${portOf(edge)}`,
        edges: [edge],
        traffic: trafficOf([edge]),
      })),
    )
    // An edge that only pauses keeps its row.
    .sort((a, b) => Math.max(urgency(b.traffic.state), 1) - Math.max(urgency(a.traffic.state), 1));
  const port = (row: Link): string => row.traffic.ports.join();
  const columns: Column<Link>[] = [
    {
      title: "Edge",
      cell: (row) => (
        <a class="map-ends" href={hrefOf(row)}>
          {row.from.name} <Icon name="arrow" />
          <span class="sr-only">to</span> {row.to.name}
        </a>
      ),
      sort: nameOf,
    },
    { title: "Port", cell: port, sort: port },
    { title: "State", cell: (row) => <StateText traffic={row.traffic} />, sort: (row) => -urgency(row.traffic.state) },
    ...FIGURES,
  ];
  return <Table label={label} rows={rows} rowKey={(row) => row.id} columns={columns} />;
}
