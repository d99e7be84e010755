// What the controllers have decided about a service, and the runs of a cron job.

import type { CronRun, Decision, Service } from "../api/types.ts";
import type { State, Tone } from "./tone.ts";

const TONES: Record<string, Tone> = { waiting: "busy", failed: "warn" };

export function outcomeTone(outcome: string | undefined): Tone | undefined {
  return TONES[outcome ?? ""];
}

/** The role `discover` gets no message, and only those who see the whole specification get the detail. */
export function decisionText(action: string, message?: string, detail?: string): string {
  return `${message || action}${detail ? ` (${detail})` : ""}`;
}

/** Why the rollout waits for other services, if it does. A reason stands until the controller decides again. */
export function hold({ Decisions }: Service): (State & { decision: Decision }) | undefined {
  const decision = Decisions?.findLast((it) => it.Controller === "start");
  if (decision?.Outcome === "waiting") return { tone: "busy", label: "Waiting", decision };
  return decision?.Outcome === "failed" ? { tone: "warn", label: "Blocked", decision } : undefined;
}

const RUNS: Record<string, State> = {
  running: { tone: "busy", label: "Running" },
  succeeded: { tone: "ok", label: "Succeeded" },
  failed: { tone: "warn", label: "Failed" },
  "timed-out": { tone: "warn", label: "Timed out" },
};

export function runState({ State: state }: CronRun): State {
  return RUNS[state] ?? { tone: "idle", label: state };
}

/** Nothing for a service that is no cron job. */
export function cronState({ CronStatus }: Service): State | undefined {
  if (!CronStatus) return undefined;
  const last = CronStatus.LastRun && runState(CronStatus.LastRun);
  if (last && last.tone !== "ok") return last;
  return CronStatus.NextRun ? { tone: "ok", label: "Scheduled" } : { tone: "idle", label: "Suspended" };
}

/** A setting of a cron job, such as `schedule`. */
export function cronSetting({ Spec }: Service, name: string): string | undefined {
  return Spec.Labels?.[`swarm.cron.${name}`];
}
