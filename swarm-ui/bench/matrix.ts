// A made-up traffic matrix for the services that `cargo xtask bench page` deploys: 20 stacks of 10
// services, with 340 pairs and 20 more ports. The first stack scrapes and serves all others.

import type { Edge, Matrix, Party } from "../src/map/graph/matrix.ts";

const STACKS = Array.from({ length: 20 }, (_, index) => `app${`${index + 1}`.padStart(2, "0")}`);
const SERVICES = ["proxy", "web", "api", "auth", "search", "worker", "queue", "cache", "db", "mail"];
const WINDOW = 300;

/** The calls of each stack. A name that has a stack already means that one service. */
const CALLS = [
  ["outside", "proxy", 80],
  ["outside", "proxy", 443],
  ["proxy", "web", 8080],
  ["proxy", "api", 8080],
  ["web", "api", 8080],
  ["api", "auth", 9000],
  ["api", "search", 9200],
  ["api", "cache", 6379],
  ["api", "db", 5432],
  ["api", "queue", 5672],
  ["auth", "db", 5432],
  ["worker", "queue", 5672],
  ["worker", "db", 5432],
  ["worker", "mail", 25],
  ["mail", "outside", 587],
  ["app01_worker", "proxy", 9100],
  ["app01_worker", "api", 9100],
  ["auth", "app01_cache", 6379],
] as const;

function edge(Source: string, Destination: string, Port: number, index: number): Edge {
  const Rate = {
    Connections: 1 + (index % 40),
    SentBytes: 700 * (1 + (index % 23)),
    ReceivedBytes: 9 ** (3 + (index % 5)),
  };
  const Drops = index % 97 === 96 ? [{ Reason: "Policy", Packets: 12 }] : undefined;
  return {
    Source,
    Destination,
    Protocol: "tcp",
    Port,
    Connections: Rate.Connections * WINDOW,
    SentBytes: Rate.SentBytes * WINDOW,
    ReceivedBytes: Rate.ReceivedBytes * WINDOW,
    Dropped: Drops?.[0]?.Packets,
    Drops,
    Rate,
    Rtt: { Samples: 3000, Mean: 210, P50: 180, P90: 400, P99: 900 },
  };
}

export function madeUpMatrix(): Matrix {
  const services = STACKS.flatMap((Stack) =>
    SERVICES.map(
      (name): Party => ({ Key: `service:${Stack}_${name}`, Kind: "service", Name: `${Stack}_${name}`, Stack }),
    ),
  );
  const key = (stack: string, name: string): string =>
    name === "outside" ? name : `service:${name.includes("_") ? name : `${stack}_${name}`}`;
  const calls = STACKS.flatMap((stack) =>
    CALLS.map(([from, to, port]) => [key(stack, from), key(stack, to), port] as const),
  );
  return {
    Window: WINDOW,
    Parties: [...services, { Key: "outside", Kind: "outside", Name: "outside" }],
    Edges: calls.map(([from, to, port], index) => edge(from, to, port, index)),
    Overflow: 0,
    Failures: [],
  };
}
