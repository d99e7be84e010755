// What a service's record says about it.

import type { Port, Problem, Service, ServiceSpec } from "../api/types.ts";
import { cronState, hold } from "./decisions.ts";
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

const UPDATES: Record<string, State> = {
  updating: { tone: "busy", label: "Updating" },
  paused: { tone: "warn", label: "Update paused" },
  completed: { tone: "ok", label: "Update completed" },
  rollback_started: { tone: "busy", label: "Rolling back" },
  rollback_paused: { tone: "warn", label: "Rollback paused" },
  rollback_completed: { tone: "ok", label: "Rolled back" },
};

/** A cron job has an update status only so that Docker's client does not wait for its tasks. */
export function updateState(service: Service): State | undefined {
  return hold(service) ?? (service.CronStatus ? undefined : UPDATES[service.UpdateStatus?.State ?? ""]);
}

const STARTING: State = { tone: "busy", label: "Starting" };

const WARNINGS: Record<string, string> = {
  ejected: "Task ejected",
  "crash-loop": "Crashing",
  "without-data": "Without data",
  "run-missed": "Run missed",
  "rebalance-failed": "Move failed",
  "no-devices": "No devices",
};

function byRecord(service: Service): State {
  const { running, desired } = replicas(service);
  const update = updateState(service);
  if (update && update.tone !== "ok") return { tone: update.tone, label: update.label };
  const cron = cronState(service);
  if (cron) return cron;
  if (isJob(service)) {
    if (running >= desired) return { tone: "idle", label: "Completed" };
    return service.ServiceStatus?.RunningTasks
      ? { tone: "busy", label: "Running" }
      : { tone: "warn", label: "Incomplete" };
  }
  if (desired === 0) return { tone: "idle", label: service.Spec.Mode.Global ? "No nodes" : "Stopped" };
  if (running === 0) return { tone: "bad", label: "Down" };
  return running < desired ? { tone: "warn", label: "Degraded" } : { tone: "ok", label: "Healthy" };
}

/**
 * `problems` are the service's own, if they are known. Only the leader can tell a service that is starting from one
 * that is stuck, and only it knows of running tasks that are ejected or lack their data.
 */
export function health(service: Service, problems?: readonly Problem[]): State {
  const state = byRecord(service);
  if (!problems) return state;
  const isRecorded = service.UpdateStatus?.State?.endsWith("paused") || service.CronStatus || hold(service);
  if (problems.length === 0) return isTroubled(state) && !isRecorded ? STARTING : state;
  const tone = problems.some((it) => it.Severity === "error") ? "bad" : "warn";
  if (problems.some((it) => it.Kind === "rollout-blocked")) return { tone, label: "Blocked" };
  if (isJob(service) && problems.some((it) => it.Kind === "job-failed")) return { tone, label: "Failed" };
  if (isTroubled(state)) return tone === "bad" ? { ...state, tone } : state;
  return { tone, label: state.tone === "busy" ? state.label : (WARNINGS[problems[0]?.Kind ?? ""] ?? "Warning") };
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
