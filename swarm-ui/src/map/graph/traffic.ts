// What several edges of the matrix amount to, and the words for it.

import { bytes, count } from "../../model/format.ts";
import type { Counts, Edge } from "./matrix.ts";

/** From the least to the most urgent. */
const STATES = ["idle", "ok", "audited", "dropped", "denied"] as const;
export type State = (typeof STATES)[number];

export const STATE_TEXT: Record<State, string> = {
  idle: "idle",
  ok: "forwarded",
  audited: "audited",
  dropped: "dropped",
  denied: "denied by policy",
};

export interface Traffic {
  total: Required<Counts>;
  rate: Required<Counts>;
  state: State;
  /** Whether packets were dropped in the window, but are not any more. */
  past: boolean;
  /** Such as `80/tcp`, the most urgent first. */
  ports: string[];
}

export const urgency = (state: State): number => STATES.indexOf(state);
export const isProblem = (state: State): boolean => urgency(state) >= urgency("audited");
export const isPolicy = (reason: string): boolean => reason === "Policy" || reason === "EgressPolicy";

export function stateOf(edge: Edge): State {
  const has = (verdict: string): boolean => edge.Verdicts?.some((it) => it.Verdict === verdict) ?? false;
  if (has("denied") || edge.Drops?.some((drop) => isPolicy(drop.Reason))) return "denied";
  if (edge.Dropped) return "dropped";
  if (has("audited")) return "audited";
  return edge.Rate ? "ok" : "idle";
}

export function portOf(edge: Edge): string {
  if (edge.OtherPorts) return "other ports";
  return edge.Port ? `${edge.Port}/${edge.Protocol}` : edge.Protocol;
}

function add(all: readonly (Counts | undefined)[]): Required<Counts> {
  const of = (name: keyof Counts): number => all.reduce((sum, it) => sum + (it?.[name] ?? 0), 0);
  return {
    Connections: of("Connections"),
    SentBytes: of("SentBytes"),
    ReceivedBytes: of("ReceivedBytes"),
    Resets: of("Resets"),
    Retransmissions: of("Retransmissions"),
    Dropped: of("Dropped"),
  };
}

export function trafficOf(edges: readonly Edge[]): Traffic {
  const urgent = [...edges].sort((a, b) => urgency(stateOf(b)) - urgency(stateOf(a)));
  const total = add(edges);
  const rate = add(edges.map((edge) => edge.Rate));
  return {
    total,
    rate,
    state: urgent[0] ? stateOf(urgent[0]) : "idle",
    past: total.Dropped > 0 && rate.Dropped === 0,
    ports: [...new Set(urgent.map(portOf))],
  };
}

export const bothWays = (counts: Required<Counts>): number => counts.SentBytes + counts.ReceivedBytes;
export const byteRate = (value: number): string => `${bytes(Math.round(value))}/s`;

export function perSecond(value: number): string {
  return `${value < 10 ? Number(value.toPrecision(2)) : count(Math.round(value))}/s`;
}

export function microseconds(value: number): string {
  if (value < 1000) return `${Math.round(value)} µs`;
  const [amount, unit] = value < 1e6 ? [value / 1e3, "ms"] : [value / 1e6, "s"];
  return `${Number(amount.toPrecision(3))} ${unit}`;
}

/** The two lines of an edge's label: its ports, and its rate or what is amiss. */
export function caption({ ports: [first = "", ...more], rate, state }: Traffic): [string, string] {
  const ports = more.length > 0 ? `${first.split(/[/ ]/)[0]} +${more.length}` : first;
  return [ports, state === "ok" ? byteRate(bothWays(rate)) : state];
}

/** What a screen reader says after the names of an edge's ends. It begins with what the label shows. */
export function describe(traffic: Traffic): string {
  const { state, total } = traffic;
  const dropped = total.Dropped > 0 ? `, dropped packets: ${count(total.Dropped)}` : "";
  return `${caption(traffic).join(", ")}${state === "denied" ? " by policy" : ""}${dropped}`;
}
