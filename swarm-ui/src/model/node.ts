// What a node's record says about it.

import type { Problem, Resources, SwarmNode, Task } from "../api/types.ts";
import { natural, sentence } from "./format.ts";
import { hasEnded } from "./task.ts";
import type { State } from "./tone.ts";

export function hostname(node: SwarmNode): string {
  return node.Description?.Hostname || node.ID.slice(0, 12);
}

/** How a command or a link names a node: by its hostname, unless another node has it too. */
export function reference(node: SwarmNode, nodes: readonly SwarmNode[]): string {
  const name = node.Description?.Hostname;
  return name && !nodes.some((it) => it.ID !== node.ID && hostname(it) === name) ? name : node.ID;
}

export function nodeState({ ID, Status, Spec, ManagerStatus }: SwarmNode, problems: readonly Problem[]): State {
  if (Status.State !== "ready")
    return { tone: Status.State === "down" ? "bad" : "warn", label: sentence(Status.State) };
  const sickness = problems.find((it) => it.ID === ID && it.Kind === "node-sick");
  if (sickness) return { tone: sickness.Severity === "error" ? "bad" : "warn", label: "Sick" };
  if (ManagerStatus?.Reachability === "unreachable") return { tone: "warn", label: "Unreachable" };
  if (Spec.Availability === "active") return { tone: "ok", label: "Ready" };
  return { tone: "idle", label: Spec.Availability === "drain" ? "Drained" : "Paused" };
}

export function nodeRole(node: SwarmNode): string {
  return node.ManagerStatus?.Leader ? "Leader" : sentence(node.Spec.Role);
}

/** The sum of what a node's tasks have reserved. */
export function reserved(tasks: readonly Task[]): Required<Resources> {
  const all = tasks.filter((it) => !hasEnded(it)).map((it) => it.Spec.Resources?.Reservations);
  const sum = (member: keyof Resources): number => all.reduce((total, it) => total + (it?.[member] ?? 0), 0);
  return { NanoCPUs: sum("NanoCPUs"), MemoryBytes: sum("MemoryBytes") };
}

export function byHostname(nodes: readonly SwarmNode[]): SwarmNode[] {
  return nodes.toSorted((one, other) => natural(hostname(one), hostname(other)));
}
