// What a volume's record says about it.

import type { Mount, VolumeHome } from "../api/types.ts";
import { sentence } from "./format.ts";
import type { State, Tone } from "./tone.ts";

const TONES: Record<string, Tone> = { ready: "ok", shared: "ok", down: "bad", missing: "bad", lost: "bad" };

export function volumeState({ State: state, Move: move }: VolumeHome): State {
  if (move) return { tone: "busy", label: `Moving to ${move.Target}` };
  return state ? { tone: TONES[state] ?? "busy", label: sentence(state) } : { tone: "idle", label: "No home" };
}

/** The homes as they are now, with the copies that were measured earlier, and the volumes that are only copies. */
export function withCopies(homes: readonly VolumeHome[], measured: readonly VolumeHome[]): VolumeHome[] {
  const all = new Map(measured.filter((it) => !it.State).map((it) => [it.Name, it]));
  const copies = new Map(measured.map((it) => [it.Name, it.Copies]));
  for (const home of homes) all.set(home.Name, { ...home, Copies: copies.get(home.Name) });
  return [...all.values()];
}

/** The space that the volume takes on a node. */
export function sizeOn(volume: VolumeHome, node: string): number | undefined {
  return volume.Copies?.find((it) => it.Node === node)?.Bytes ?? undefined;
}

/** Whether a mount is of this volume. A template such as `{{.Task.Slot}}` stands for any text. */
export function isMountOf({ Type = "volume", Source = "" }: Mount, name: string): boolean {
  const literals = Source.split(/\{\{.*?\}\}/).map((it) => it.replace(/[^\w-]/g, "\\$&"));
  return Type === "volume" && new RegExp(`^${literals.join(".+")}$`).test(name);
}

/** What draining its home does to a volume's tasks, if the user should know. */
export function onDrain({ Name: name, Policy: policy, State: state }: VolumeHome): string | undefined {
  if (policy === "cache" || state === "shared") return undefined;
  if (policy === "move")
    return `The volume ${name} moves to another node. Wait for that before you switch this one off.`;
  if (policy === "keep") return `The volume ${name} stays here, so its tasks stop and wait.`;
  return `The volume ${name} stays here, so its tasks start elsewhere without their data.`;
}
