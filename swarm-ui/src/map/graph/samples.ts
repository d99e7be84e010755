// Small worlds for the tests.

import { type Graph, graphOf } from "./graph.ts";
import type { Edge, Party } from "./matrix.ts";
import { parseOptions } from "./options.ts";
import { type World, worldOf } from "./parties.ts";

const stackOf = (name: string): string | undefined => (name.includes("_") ? name.split("_")[0] : undefined);

/** A name is `outside`, the key of a party, or the name of a service. */
function party(name: string): Party {
  if (name === "outside") return { Key: name, Kind: name, Name: name };
  const [kind, rest] = name.split(":");
  if (rest) return { Key: name, Kind: kind === "node" ? kind : "container", Name: rest };
  return { Key: `service:${name}`, Kind: "service", Name: name, Stack: stackOf(name) };
}

/** `SOURCE>DESTINATION`, on port 80 unless the figures say otherwise. */
export type Call = string | readonly [string, Partial<Edge>];

export const DENIED: Partial<Edge> = { Dropped: 3, Rate: { Dropped: 1 }, Verdicts: [{ Verdict: "denied" }] };

/** `quiet` are services without traffic. */
export function world(calls: readonly Call[], quiet: readonly string[] = []): World {
  const parties = quiet.map(party);
  const edges = calls.map((call): Edge => {
    const [ends, figures] = typeof call === "string" ? [call, {}] : call;
    const [from, to] = ends.split(">").map(party);
    if (!from || !to) throw new Error(`${ends} is no call`);
    parties.push(from, to);
    return { Source: from.Key, Destination: to.Key, Protocol: "tcp", Port: 80, Rate: { SentBytes: 1000 }, ...figures };
  });
  const workloads = parties
    .filter(({ Kind }) => Kind === "service")
    .map(({ Name, Stack }) => ({ name: Name, stack: Stack, replicas: "1/1 running", tone: "ok" as const }));
  return worldOf({ Window: 60, Parties: parties, Edges: edges, Overflow: 0, Failures: [] }, workloads);
}

/** `link` is the query of the map's link. */
export function graph(calls: readonly Call[], link = "", quiet: readonly string[] = []): Graph {
  return graphOf(world(calls, quiet), parseOptions(new URLSearchParams(link)).scope);
}
