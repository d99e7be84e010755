// An event in words.

import type { SwarmEvent } from "../api/types.ts";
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
  rollback_completed: ["rollback completed", "ok"],
};

const ACTIONS: Record<string, string> = { create: "created", update: "updated", remove: "removed" };

function changedMembers(event: SwarmEvent): string[] {
  const names = Object.keys(event.Actor.Attributes ?? {});
  return names.filter((it) => it.endsWith(".new")).map((it) => it.slice(0, -".new".length));
}

/** The swarm also updates objects for its own bookkeeping, and tasks change too often for a timeline. */
export function isNotable(event: SwarmEvent): boolean {
  const isBookkeeping = event.Action === "update" && event.Actor.Attributes?.author === SYSTEM;
  return event.Type !== "task" && !(isBookkeeping && changedMembers(event).length === 0);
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
  const changes = changedMembers(event).map((it) =>
    change(it, attributes[`${it}.old`] ?? "", attributes[`${it}.new`] ?? ""),
  );
  const texts = changes.map(([text]) => text).filter(Boolean);
  if (attributes.changed) texts.push(`changed ${attributes.changed.replaceAll(",", ", ")}`);
  const action =
    event.Type === "node" && event.Action === "create" ? "joined" : (ACTIONS[event.Action] ?? event.Action);
  if (event.Action !== "update" || texts.length === 0) texts.unshift(action);
  const name = attributes.name || event.Actor.ID.slice(0, 12);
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
