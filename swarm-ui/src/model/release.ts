// The releases of a stack or a service, and the trial of an update.

import type { Release, Service, Trial } from "../api/types.ts";
import { sentence } from "./format.ts";
import type { State, Tone } from "./tone.ts";

export const RELEASES = "/swarm.v1/releases";

const OUTCOMES: Record<string, Tone> = {
  completed: "ok",
  starting: "busy",
  updating: "busy",
  trial: "busy",
  paused: "warn",
  failed: "bad",
  incomplete: "warn",
};

export function releaseState({ Outcome }: Release): State {
  return { tone: OUTCOMES[Outcome] ?? "idle", label: sentence(Outcome.replace("-", " ")) };
}

/** The last release that has worked, and is not the present state. */
export function rollbackTarget(releases: readonly Release[] | undefined): Release | undefined {
  return releases?.find((release) => release.RollbackTarget);
}

const TRIALS: Partial<Record<Trial["State"], State>> = {
  starting: { tone: "busy", label: "Starting canaries" },
  running: { tone: "busy", label: "On trial" },
  failed: { tone: "warn", label: "Canary failed" },
};

/** Nothing before a trial has begun, and after its promotion. */
export function trialState({ Trial: trial }: Service): State | undefined {
  return trial && TRIALS[trial.State];
}
