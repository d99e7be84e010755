// The label that would admit an edge. Each rule has a label of its own, so that adding one never replaces another.

import { commandLine } from "../../model/changes.ts";
import type { Edge } from "./matrix.ts";
import type { Card } from "./parties.ts";

const KEYWORDS = ["any", "none", "nodes", "outside"];

export interface Admission {
  service: string;
  label: string;
  command: string;
  /** Whether the service has no rules in this direction yet, so that this one shuts out all other peers. */
  isFirst: boolean;
  /** Whether the next `stack deploy` removes the label, unless the stack's file has it. */
  isOfStack: boolean;
}

/** Rules name containers and unknown parties only by address, which the matrix does not have. */
function peerOf({ kind, name }: Card, isEgress: boolean): string | undefined {
  if (kind === "outside") return "outside";
  if (isEgress) return kind === "node" ? "nodes" : undefined;
  if (kind !== "service") return undefined;
  return KEYWORDS.includes(name) ? `service=${name}` : name;
}

function portsOf({ Protocol, Port }: Edge): string | undefined {
  if (Protocol === "icmp") return Protocol;
  return Port && ["tcp", "udp"].includes(Protocol) ? `${Port}/${Protocol}` : undefined;
}

/** `labelsOf` gives the labels of a service that exists. `isEgress` says whose policy has refused the edge. */
export function admission(
  { from, to, edge }: { from: Card; to: Card; edge: Edge },
  isEgress: boolean,
  labelsOf: (service: string) => Record<string, string> | undefined,
): Admission | undefined {
  const [owner, other] = isEgress ? [from, to] : [to, from];
  const labels = owner.kind === "service" ? labelsOf(owner.name) : undefined;
  const [peer, ports] = [peerOf(other, isEgress), portsOf(edge)];
  if (!labels || !peer || !ports) return undefined;
  // Within a stack, a rule for `api` also admits `STACK_api`.
  if (owner.stack && other.kind === "service" && labelsOf(`${owner.stack}_${other.name}`)) return undefined;
  const base = `swarm.policy.${isEgress ? "egress" : "allow"}`;
  const rule = `${peer}:${ports}`;
  const name = `${base}.${rule.replace(/[=:/]/g, "-")}`;
  const earlier = (labels[name] ?? "").split(",").filter((it) => it && it !== "none");
  const label = `${name}=${[...new Set([...earlier, rule])].join(",")}`;
  return {
    service: owner.name,
    label,
    command: commandLine("service", "update", "--label-add", label, owner.name),
    isOfStack: Boolean(owner.stack),
    isFirst: !Object.keys(labels).some((it) => it === base || it.startsWith(`${base}.`)),
  };
}
