// What a service's record says about it.

import type { Port, Problem, Service, ServiceSpec } from "../api/types.ts";
import { cronState, hold } from "./decisions.ts";
import { trialState } from "./release.ts";
import { isTroubled, type State } from "./tone.ts";

const STACK_LABEL = "com.docker.stack.namespace";

export function stackOf(service: Service): string | undefined {
  return service.Spec.Labels?.[STACK_LABEL] || undefined;
}

export function imageOf(spec: ServiceSpec): string {
  return spec.TaskTemplate.ContainerSpec?.Image ?? "";
}

export function isJob({ Spec: { Mode } }: Service): boolean {
  return Boolean(Mode.ReplicatedJob ?? Mode.GlobalJob);
}

export function mode({ Spec: { Mode }, CronStatus }: Service): string {
  if (CronStatus) return Mode.GlobalJob ? "Global cron job" : "Cron job";
  if (Mode.ReplicatedJob) return "Replicated job";
  if (Mode.GlobalJob) return "Global job";
  return Mode.Global ? "Global" : "Replicated";
}

/** The number that `service scale` sets. Global services have none. */
export function scaleOf({ Mode }: ServiceSpec): number | undefined {
  if (Mode.Replicated) return Number(Mode.Replicated.Replicas ?? 1);
  return Mode.ReplicatedJob && Number(Mode.ReplicatedJob.TotalCompletions ?? Mode.ReplicatedJob.MaxConcurrent ?? 1);
}

/** Of a job, `running` counts the completed tasks, and `desired` those that are to complete. */
export function replicas(service: Service): { running: number; desired: number } {
  const { RunningTasks = 0, DesiredTasks = 0, CompletedTasks = 0 } = service.ServiceStatus ?? {};
  if (!isJob(service)) return { running: RunningTasks, desired: DesiredTasks };
  return { running: CompletedTasks, desired: scaleOf(service.Spec) ?? DesiredTasks + CompletedTasks };
}

/** The replicas that should run. Those of a one-shot service that have exited with 0 should not. */
export function expectedTasks(service: Service): number {
  const { DesiredTasks = 0, CompletedTasks = 0 } = service.ServiceStatus ?? {};
  return service.Spec.Mode.Replicated ? Math.max(DesiredTasks - CompletedTasks, 0) : DesiredTasks;
}

/** When the service was last changed, if that is known. Every run of a cron job changes its record. */
export function updatedAt({ UpdatedAt, CronStatus }: Service): string | undefined {
  return CronStatus ? CronStatus.UpdatedAt : UpdatedAt;
}

const UPDATES: Record<string, State> = {
  updating: { tone: "busy", label: "Updating" },
  paused: { tone: "warn", label: "Update paused" },
  completed: { tone: "ok", label: "Update completed" },
  rollback_started: { tone: "busy", label: "Rolling back" },
  rollback_paused: { tone: "warn", label: "Rollback paused" },
  rollback_completed: { tone: "idle", label: "Rolled back" },
};

/** A cron job has an update status only so that Docker's client does not wait for its tasks. */
export function updateState(service: Service): State | undefined {
  const recorded = service.CronStatus ? undefined : UPDATES[service.UpdateStatus?.State ?? ""];
  return trialState(service) ?? hold(service) ?? recorded;
}

const STARTING: State = { tone: "busy", label: "Starting" };

const WARNINGS: Record<string, string> = {
  ejected: "Task ejected",
  "crash-loop": "Crashing",
  "health-unknown": "Health unknown",
  "port-closed": "Port closed",
  "without-data": "Without data",
  "run-missed": "Run missed",
  "rebalance-failed": "Move failed",
  "no-devices": "No devices",
  "retired-version": "Retired version",
  "ignored-label": "Ignored label",
  "policy-denied": "Denied by policy",
  "log-lines-dropped": "Dropping logs",
  "run-overdue": "Run overdue",
};

function byRecord(service: Service): State {
  const { running, desired } = replicas(service);
  const update = updateState(service);
  if (update?.tone === "busy" || update?.tone === "warn") return { tone: update.tone, label: update.label };
  if (service.SleepStatus?.State === "asleep") return { tone: "idle", label: "Asleep" };
  if (service.SleepStatus?.State === "waking") return { tone: "busy", label: "Waking" };
  const cron = cronState(service);
  if (cron) return cron;
  if (isJob(service)) {
    if (running >= desired) return { tone: "idle", label: "Completed" };
    return service.ServiceStatus?.RunningTasks
      ? { tone: "busy", label: "Running" }
      : { tone: "warn", label: "Incomplete" };
  }
  const expected = expectedTasks(service);
  if (expected === 0 && service.ServiceStatus?.CompletedTasks) return { tone: "idle", label: "Completed" };
  if (expected === 0) return { tone: "idle", label: service.Spec.Mode.Global ? "No nodes" : "Stopped" };
  if (running === 0) return { tone: "bad", label: "Down" };
  return running < expected ? { tone: "warn", label: "Degraded" } : { tone: "ok", label: "Healthy" };
}

/**
 * `problems` are the service's own in the leader's list. They alone decide whether it is in trouble, and how badly; its
 * record only supplies the word. The record decides only while there is no list, as without a quorum.
 */
export function health(service: Service, problems?: readonly Problem[]): State {
  const state = byRecord(service);
  if (!problems) return state;
  if (problems.length === 0) {
    if (!isTroubled(state)) return state;
    const isRecorded = service.UpdateStatus?.State?.endsWith("paused") || service.CronStatus || hold(service);
    return isRecorded ? { ...state, tone: "idle" } : STARTING;
  }
  const tone = problems.some((it) => it.Severity === "error") ? "bad" : "warn";
  const has = (kind: string): boolean => problems.some((it) => it.Kind === kind);
  if (has("rollout-blocked")) return { tone, label: "Blocked" };
  if (has("job-failed")) return { tone, label: "Failed" };
  if (has("wake-failed")) return { tone, label: "Wake failed" };
  if (has("unhealthy")) return { tone, label: "Unhealthy" };
  if (has("rolled-back") && !isTroubled(state)) return { tone, label: "Rolled back" };
  const named = WARNINGS[problems[0]?.Kind ?? ""];
  if (isTroubled(state) || (state.tone === "busy" && !isJob(service))) return { tone, label: state.label };
  return { tone, label: named ?? "Warning" };
}

export function networkIds({ Spec }: Service): string[] {
  return (Spec.TaskTemplate.Networks ?? Spec.Networks ?? []).map((it) => it.Target);
}

export function portText({ PublishedPort, TargetPort, Protocol = "tcp" }: Port): string {
  return `${PublishedPort ?? "*"}→${TargetPort}${Protocol === "tcp" ? "" : `/${Protocol}`}`;
}

/** The services of each stack, and last those without one, under the name "". */
export function byStack(services: readonly Service[]): [string, Service[]][] {
  const stacks = new Map<string, Service[]>();
  for (const service of services) {
    const stack = stackOf(service) ?? "";
    stacks.set(stack, [...(stacks.get(stack) ?? []), service]);
  }
  return [...stacks].sort(([one], [other]) => Number(!one) - Number(!other) || one.localeCompare(other));
}
