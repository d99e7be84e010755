// An event in words.

import type { SwarmEvent } from "../api/types.ts";
import { decisionText, outcomeTone } from "./decisions.ts";
import { shortImage } from "./image.ts";
import type { Tone } from "./tone.ts";

const SYSTEM = "system:swarm";

export interface Story {
  name: string;
  /** What happened to the object, without its name. */
  text: string;
  tone?: Tone;
}

const UPDATES: Record<string, [string, Tone]> = {
  updating: ["update started", "busy"],
  paused: ["update paused", "warn"],
  completed: ["update completed", "ok"],
  rollback_started: ["rollback started", "warn"],
  rollback_paused: ["rollback paused", "warn"],
  rollback_completed: ["rollback completed", "warn"],
};

const ACTIONS: Record<string, string> = { create: "created", update: "updated", remove: "removed" };
const OF_RETIRED: Record<string, string> = {
  update: "an earlier version retired",
  remove: "an earlier version removed",
};

function changedMembers(event: SwarmEvent): string[] {
  const names = Object.keys(event.Actor.Attributes ?? {});
  return names.filter((it) => it.endsWith(".new")).map((it) => it.slice(0, -".new".length));
}

/** The swarm also updates objects for its own bookkeeping, and tasks change too often for a timeline. */
export function isNotable(event: SwarmEvent): boolean {
  const isBookkeeping = event.Action === "update" && event.Actor.Attributes?.author === SYSTEM;
  return event.Type !== "task" && !(isBookkeeping && changedMembers(event).length === 0);
}

export function isDecision(event: SwarmEvent): boolean {
  return Boolean(event.Actor.Attributes?.outcome);
}

/** A frequent cron job would fill a list of the latest changes with these. */
export function isRoutine(event: SwarmEvent): boolean {
  return event.Action === "cron: run" || event.Action === "cron: succeed";
}

/** The first `kept` of the changes and of the decisions, so that neither pushes out the other. */
export function latest(events: readonly SwarmEvent[], kept: number): SwarmEvent[] {
  let [decisions, changes] = [0, 0];
  return events.filter((it) => (isDecision(it) ? decisions++ : changes++) < kept);
}

function change(member: string, before: string, after: string): [text: string, tone?: Tone] {
  if (member === "updatestate") return UPDATES[after] ?? [""];
  if (member === "message") return [after, after ? "warn" : undefined];
  if (member === "state")
    return [
      after === "down" ? "went down" : `became ${after}`,
      after === "ready" ? "ok" : after === "down" ? "bad" : "warn",
    ];
  if (member === "node") return [after ? `has its home on ${after}` : "has no home"];
  if (member === "replicas") return [`scaled from ${before} to ${after}`];
  if (member === "image") {
    const [from, to] = [shortImage(before), shortImage(after)];
    return [from === to ? `image ${to} has another digest` : `image ${from} → ${to}`];
  }
  return [before ? `${member} ${before} → ${after || "none"}` : `${member} ${after}`];
}

export function story(event: SwarmEvent): Story {
  const attributes = event.Actor.Attributes ?? {};
  const name = attributes.name || event.Actor.ID.slice(0, 12);
  if (isDecision(event)) {
    const text = decisionText(event.Action, attributes.message, attributes.detail);
    return { name, text, tone: outcomeTone(attributes.outcome) };
  }
  if (attributes.retired) return { name, text: OF_RETIRED[event.Action] ?? event.Action };
  const changes = changedMembers(event).map((it) =>
    change(it, attributes[`${it}.old`] ?? "", attributes[`${it}.new`] ?? ""),
  );
  const texts = changes.map(([text]) => text).filter(Boolean);
  if (attributes.changed) texts.push(`changed ${attributes.changed.replaceAll(",", ", ")}`);
  const action =
    event.Type === "node" && event.Action === "create" ? "joined" : (ACTIONS[event.Action] ?? event.Action);
  if (event.Action !== "update" || texts.length === 0) texts.unshift(action);
  return { name, text: texts.join(", "), tone: changes.find(([, tone]) => tone)?.[1] };
}

/** Who caused an event. Older releases do not record it, and the role `discover` is not told. */
export function author(event: SwarmEvent): { name: string; isPerson: boolean } | undefined {
  const name = event.Actor.Attributes?.author;
  if (!name) return undefined;
  if (name === SYSTEM) return { name: "the swarm", isPerson: false };
  if (name.startsWith("token:")) return { name: `${name.slice("token:".length)} token`, isPerson: false };
  return { name: name.replace(/^uid:0(?=@|$)/, "root"), isPerson: true };
}
