// Everything that the map could show: the parties, and the traffic of each pair of them.

import type { Tone } from "../../model/tone.ts";
import type { Edge, Matrix, Party } from "./matrix.ts";
import { type Traffic, trafficOf } from "./traffic.ts";

/** The outside is drawn twice: its clients at the left, its servers at the right. */
export const INBOUND = "outside:in";
export const OUTBOUND = "outside:out";

/** A service of the swarm. It is on the map without traffic too. */
export interface Workload {
  name: string;
  stack: string | undefined;
  replicas: string;
  tone: Tone;
}

export interface Card {
  id: string;
  kind: Party["Kind"] | "group";
  name: string;
  /** The name within its stack. */
  title: string;
  detail: string;
  /** Only what exists in the swarm now has one. */
  tone?: Tone;
  stack?: string;
  group?: string;
}

export interface Link {
  id: string;
  from: Card;
  to: Card;
  edges: Edge[];
  traffic: Traffic;
}

export interface World {
  parties: Map<string, Card>;
  pairs: Link[];
}

export const linkId = (from: string, to: string): string => `${from} ${to}`;
export const nameOf = (link: Link): string => `${link.from.name} to ${link.to.name}`;

function service(name: string, stack: string | undefined, detail: string): Card {
  const card: Card = { id: `service:${name}`, kind: "service", name, title: name, detail };
  if (!stack) return { ...card, group: "all:services" };
  const title = name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name;
  return { ...card, title, stack, group: `stack:${stack}` };
}

function cardOf(party: Party, isSource: boolean): Card {
  const card = { id: party.Key, kind: party.Kind, name: party.Name, title: party.Name };
  switch (party.Kind) {
    case "service":
      return service(party.Name, party.Stack, party.Removed ? "removed" : "service");
    case "container":
      return { ...card, detail: party.Node ? `on ${party.Node}` : "container", group: "all:containers" };
    case "node":
      return { ...card, detail: "node", group: "all:nodes" };
    case "outside":
      return { ...card, id: isSource ? INBOUND : OUTBOUND, detail: isSource ? "inbound" : "outbound" };
    case "multicast":
      return { ...card, detail: "all groups" };
    case "unknown":
      return { ...card, detail: "no endpoint" };
  }
}

/** One link for each pair of ends. */
export function merge(parts: readonly Pick<Link, "from" | "to" | "edges">[]): Link[] {
  const links = new Map<string, Omit<Link, "traffic">>();
  for (const { from, to, edges } of parts) {
    const id = linkId(from.id, to.id);
    const link = links.get(id) ?? { id, from, to, edges: [] };
    link.edges.push(...edges);
    links.set(id, link);
  }
  return [...links.values()].map((link) => ({ ...link, traffic: trafficOf(link.edges) }));
}

export function worldOf(matrix: Matrix, workloads: readonly Workload[]): World {
  const parties = new Map<string, Card>();
  for (const { name, stack, replicas, tone } of workloads) {
    const card = { ...service(name, stack, replicas), tone };
    parties.set(card.id, card);
  }
  const listed = new Map(matrix.Parties.map((party) => [party.Key, party]));
  const end = (key: string, isSource: boolean): Card => {
    const card = cardOf(listed.get(key) ?? { Key: key, Kind: "unknown", Name: key }, isSource);
    const known = parties.get(card.id) ?? card;
    parties.set(card.id, known);
    return known;
  };
  const parts = matrix.Edges.map((edge) => ({
    from: end(edge.Source, true),
    to: end(edge.Destination, false),
    edges: [edge],
  }));
  return { parties, pairs: merge(parts) };
}

/** Whether an ID names this party or its group. */
export const covers = (id: string, party: Card): boolean => party.id === id || party.group === id;
