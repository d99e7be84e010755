// Tasks: their names and states, which of them matter now, and why one waits.

import type { Service, Task } from "../api/types.ts";
import { differences } from "./diff.ts";
import { natural, sentence } from "./format.ts";
import type { State, Tone } from "./tone.ts";

const ENDED: Record<string, Tone> = {
  complete: "idle",
  shutdown: "idle",
  remove: "idle",
  failed: "bad",
  rejected: "bad",
  orphaned: "warn",
};

export function hasEnded(task: Task): boolean {
  return task.Status.State in ENDED;
}

export function isWanted(task: Task): boolean {
  return task.DesiredState !== "shutdown" && task.DesiredState !== "remove";
}

export function isRunning(task: Task): boolean {
  return task.Status.State === "running";
}

/** A global service's tasks are named after their node. */
export function taskName(task: Task, service: string | undefined, hostname: string | undefined): string {
  if (!service) return task.ID.slice(0, 12);
  return `${service}.${task.Slot || hostname || (task.NodeID ?? task.ID).slice(0, 12)}`;
}

export function taskState(task: Task): State {
  const { State: state, Err: error } = task.Status;
  // A node that is "ready" works, but such a task only waits for its turn.
  const label = state === "ready" ? "Waiting" : sentence(state);
  const ended = ENDED[state];
  if (ended) return { tone: ended, label };
  if (!isWanted(task)) return { tone: "busy", label: "Stopping" };
  if (error) return { tone: "warn", label };
  return { tone: isRunning(task) ? "ok" : "busy", label };
}

/** Finds a task's service, if it is known. */
export type ServiceOf = (task: Task) => Service | undefined;

/** The tasks of each slot, the newest first. A replicated job has a slot 0, and each of a job's runs has its own slots. */
export function bySlot(tasks: readonly Task[], serviceOf: ServiceOf): Task[][] {
  const slotOf = (task: Task): string => {
    const place = task.Slot || (serviceOf(task)?.Spec.Mode.ReplicatedJob ? 0 : task.NodeID);
    return `${task.ServiceID}.${place}.${task.JobIteration?.Index ?? 0}`;
  };
  const slots = new Map<string, Task[]>();
  for (const task of tasks.toSorted((one, other) => Date.parse(other.CreatedAt) - Date.parse(one.CreatedAt))) {
    const slot = slots.get(slotOf(task));
    if (slot) slot.push(task);
    else slots.set(slotOf(task), [task]);
  }
  return [...slots].sort(([one], [other]) => natural(one, other)).map(([, slot]) => slot);
}

/**
 * The tasks that have not ended. With their service, also one that has failed or completed and was not replaced, unless
 * it is of an earlier run of a job.
 */
export function currentOf(slot: readonly Task[], service: Service | undefined): Task[] {
  const isLast = (task: Task): boolean =>
    task === slot[0] &&
    !["shutdown", "remove"].includes(task.Status.State) &&
    (task.JobIteration?.Index ?? 0) === (service?.JobStatus?.JobIteration.Index ?? 0);
  return slot.filter((task) => !hasEnded(task) || (service && isLast(task)));
}

/** A task's error, and apart from it the last output of the health check that has ended the task. */
export function splitError(text: string): [error: string, healthOutput?: string] {
  const [, error, output] = /^(.*?); health check: (.*)$/s.exec(text) ?? [];
  return error === undefined ? [text] : [error, output];
}

/**
 * The task that an automatic rollback has taken back, which is all that is left of that specification, and one that has
 * the present specification. `named` is the task that the problem names.
 */
export function rolledBack(tasks: readonly Task[], named: string): { failed: Task; present: Task } | undefined {
  const newest = tasks.toSorted((one, other) => Date.parse(other.CreatedAt) - Date.parse(one.CreatedAt));
  const present = newest.find(isWanted);
  const others = newest.filter((it) => differences(present?.Spec, it.Spec).length > 0);
  const failed = others.find((it) => it.ID === named) ?? others.find((it) => ENDED[it.Status.State] === "bad");
  return present && failed && { failed, present };
}

/** Why a task does not simply run. `slot` has the tasks of its slot, the newest first. */
export function explanation(task: Task, slot: readonly Task[]): string | undefined {
  if (task.Status.Err) return sentence(task.Status.Err);
  if (hasEnded(task) || isRunning(task) || !isWanted(task)) return undefined;
  const earlier = slot[slot.findIndex((it) => it.ID === task.ID) + 1];
  if (earlier && ENDED[earlier.Status.State] === "bad") {
    const waits = task.DesiredState === "ready" ? "Waits for the restart delay. " : "";
    const { State: state, Err: error } = earlier.Status;
    return `${waits}The previous task ${state === "failed" ? state : `was ${state}`}${error ? `: ${error}` : "."}`;
  }
  if (task.DesiredState === "ready" && earlier && !hasEnded(earlier)) return "Waits for the previous task to stop.";
  return task.Status.State === "pending" ? "Waits for a node." : undefined;
}

/** How far a rollout is. `upToDate` has the IDs of the tasks with the present specification. */
export function progress(
  tasks: readonly Task[],
  upToDate: ReadonlySet<string>,
  desired: number,
): (State & { count: number })[] {
  const running = tasks.filter((it) => isRunning(it) && isWanted(it) && !it.Canary);
  const fresh = running.filter((it) => upToDate.has(it.ID)).length;
  return [
    { tone: "ok", label: "up to date", count: fresh },
    { tone: "busy", label: "on an earlier specification", count: running.length - fresh },
    { tone: "warn", label: "not running", count: Math.max(desired - running.length, 0) },
  ];
}
