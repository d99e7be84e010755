import assert from "node:assert/strict";
import { test } from "node:test";
import type { Problem, Service, StoredFile, SwarmNode, VolumeHome } from "../api/types.ts";
import { isForBackups, usesOf } from "./files.ts";
import { isEncrypted } from "./network.ts";
import { nodeState, reserved } from "./node.ts";
import { byCause } from "./problems.ts";
import { service, spec, task } from "./samples.ts";
import { health, updatedAt } from "./service.ts";
import { bySlot, currentOf, explanation, progress, rolledBack, splitError } from "./task.ts";
import { isMountOf, withCopies } from "./volume.ts";

function stateOf(running: number, desired: number, kinds?: string[], more: Partial<Service> = {}): string {
  const problems = kinds?.map(
    (Kind) => ({ Kind, Severity: Kind === "missing-replicas" ? "error" : "warning" }) as Problem,
  );
  const ServiceStatus = { RunningTasks: running, DesiredTasks: desired };
  const { tone, label } = health(service({ ServiceStatus, ...more }), problems);
  return `${tone} ${label}`;
}

test("a service's state follows its record where the problems are unknown", () => {
  const states = [stateOf(2, 2), stateOf(1, 2), stateOf(0, 2), stateOf(0, 0)];
  assert.deepEqual(states, ["ok Healthy", "warn Degraded", "bad Down", "idle Stopped"]);
  assert.equal(stateOf(1, 2, undefined, { UpdateStatus: { State: "updating" } }), "busy Updating");
});

test("a service's state agrees with the list of problems", () => {
  assert.equal(stateOf(0, 2, []), "busy Starting");
  assert.equal(stateOf(0, 2, ["missing-replicas"]), "bad Down");
  assert.equal(stateOf(2, 2, ["ejected"]), "warn Task ejected");
  assert.equal(stateOf(2, 2, ["of-a-later-release"]), "warn Warning");
  assert.equal(stateOf(2, 2, ["update-paused"], { UpdateStatus: { State: "paused" } }), "warn Update paused");
  assert.equal(stateOf(2, 2, [], { UpdateStatus: { State: "paused" } }), "idle Update paused");
  assert.equal(stateOf(2, 2, ["policy-denied"]), "warn Denied by policy");
  assert.equal(stateOf(0, 2, ["unhealthy"]), "warn Unhealthy");
  assert.equal(stateOf(0, 1, ["job-failed"], { Spec: spec({ Mode: { ReplicatedJob: {} } }) }), "warn Failed");
});

test("a sleeping service is not in trouble", () => {
  assert.equal(stateOf(0, 0, [], { SleepStatus: { State: "asleep" } }), "idle Asleep");
  assert.equal(stateOf(0, 2, [], { SleepStatus: { State: "waking" } }), "busy Waking");
  assert.equal(stateOf(0, 2, ["wake-failed"], { SleepStatus: { State: "failed" } }), "warn Wake failed");
});

test("a rollback is a warning only if the list has it", () => {
  const more = { UpdateStatus: { State: "rollback_completed" } };
  assert.equal(stateOf(2, 2, ["retired-version", "rolled-back"], more), "warn Rolled back");
  assert.equal(stateOf(2, 2, [], more), "ok Healthy");
});

test("a one-shot service that has exited with 0 is completed", () => {
  const once = (RunningTasks: number, CompletedTasks: number) => ({
    ServiceStatus: { RunningTasks, DesiredTasks: 2, CompletedTasks },
  });
  const states = [once(0, 2), once(1, 1), once(0, 1)].map((it) => stateOf(0, 0, [], it));
  assert.deepEqual(states, ["idle Completed", "ok Healthy", "busy Starting"]);
});

test("a cron job's runs do not count as updates", () => {
  const times = [undefined, { UpdatedAt: "then" }, {}].map((CronStatus) => updatedAt(service({ CronStatus })));
  assert.deepEqual(times, [service().UpdatedAt, "then", undefined]);
});

test("a replicated job's current tasks are those of its last run, on whichever nodes", () => {
  const run = (id: number, Index: number, state: string) => ({
    ...task(id, 0, "complete", state),
    NodeID: `n${id}`,
    JobIteration: { Index },
  });
  const tasks = [run(1, 1, "failed"), run(2, 2, "failed"), run(3, 2, "complete")];
  const current = (Mode: Service["Spec"]["Mode"]): string[] => {
    const job = service({ Spec: spec({ Mode }), JobStatus: { JobIteration: { Index: 2 } } });
    return bySlot(tasks, () => job).flatMap((slot) => currentOf(slot, job).map((it) => it.ID));
  };
  assert.deepEqual([current({ ReplicatedJob: {} }), current({ GlobalJob: {} })], [["3"], ["2", "3"]]);
});

test("a health check's output is taken from the task's error", () => {
  assert.deepEqual(splitError("unhealthy container; health check: a; b\nc"), ["unhealthy container", "a; b\nc"]);
  assert.deepEqual(splitError("exit 3; other"), ["exit 3; other"]);
});

test("a rolled-back specification is found in its failed task", () => {
  const made = (id: number, desired: string, state: string, Image: string) => ({
    ...task(id, 1, desired, state),
    Spec: { ContainerSpec: { Image } },
  });
  const tasks = [
    made(1, "shutdown", "failed", "a:0"),
    made(2, "shutdown", "failed", "a:2"),
    made(3, "running", "running", "a:1"),
  ];
  assert.deepEqual(rolledBack(tasks, ""), { failed: tasks[1], present: tasks[2] });
  assert.equal(rolledBack(tasks, "1")?.failed, tasks[0]);
  assert.equal(rolledBack(tasks.slice(2), "2"), undefined);
});

test("a secret's versions are listed with their services and running tasks, the retired ones first", () => {
  const using = (SecretID: string) => ({ ContainerSpec: { Secrets: [{ SecretID, SecretName: "key" }] } });
  const file = { ID: "new", Spec: { Name: "key" } } as StoredFile;
  const paused = service({ Spec: spec({ TaskTemplate: using("new") }) });
  const tasks = ["running", "shutdown"].map((state, id) => ({ ...task(id, 1, state, state), Spec: using("old") }));
  const uses = usesOf("secret", file, [paused, service({ ID: "other" })], tasks);
  assert.deepEqual(
    uses.map((it) => [it.version, it.isCurrent, it.isSpecified, it.running]),
    [
      ["old", false, false, 1],
      ["new", true, true, 0],
    ],
  );
  assert.deepEqual(usesOf("config", file, [paused], tasks), []);
});

test("a network is encrypted by the values that encrypt it", () => {
  const shown = ["", "true", "1", "false", "0"].map((encrypted) => isEncrypted({ Options: { encrypted } }));
  assert.deepEqual([...shown, isEncrypted({})], [true, true, true, false, false, false]);
});

test("a node's reservations are those of its tasks that have not ended", () => {
  const Spec = { Resources: { Reservations: { MemoryBytes: 5 } } };
  const tasks = ["running", "starting", "failed"].map((state, id) => ({ ...task(id, 1, "running", state), Spec }));
  assert.deepEqual(reserved(tasks), { NanoCPUs: 0, MemoryBytes: 10 });
});

test("problems of one object with one cause are listed once", () => {
  const problem = (ID: string, Kind: string, Cause: string) =>
    ({ ID, Kind, Summary: Kind, Cause, Remedy: Kind }) as Problem;
  const all = [
    problem("a", "missing", "x"),
    problem("b", "missing", "x"),
    problem("a", "update-paused", "x"),
    problem("a", "c", ""),
    problem("a", "d", ""),
  ];
  const [first, ...rest] = byCause(all);
  assert.deepEqual(first, { ...all[2], Summary: "missing, and update-paused" });
  assert.deepEqual(rest, [all[1], all[3], all[4]]);
});

test("the current tasks say why they wait", () => {
  const tasks = [
    task(1, 1, "shutdown", "failed", "exit 3"),
    task(2, 1, "ready", "ready"),
    task(3, 2, "shutdown", "running"),
    task(4, 2, "ready", "ready"),
    task(5, 10, "running", "pending", "no suitable node"),
    task(6, 3, "remove", "shutdown"),
    task(7, 4, "shutdown", "rejected", "no such image"),
  ];
  const shown = bySlot(tasks, () => service()).flatMap((slot) =>
    currentOf(slot, service()).map((it) => [it.ID, explanation(it, slot)]),
  );
  assert.deepEqual(shown, [
    ["2", "Waits for the restart delay. The previous task failed: exit 3"],
    ["4", "Waits for the previous task to stop."],
    ["3", undefined],
    ["7", "No such image"],
    ["5", "No suitable node"],
  ]);
});

test("a rollout counts the running tasks of each specification, and the missing ones", () => {
  const tasks = [
    task(1, 1, "running", "running"),
    task(2, 2, "running", "running"),
    task(3, 3, "running", "starting"),
    task(4, 3, "shutdown", "running"),
  ];
  assert.deepEqual(
    progress(tasks, new Set(["1", "3"]), 4).map((it) => it.count),
    [1, 1, 2],
  );
});

test("a volume is found by its mount's template, and keeps its measured copies", () => {
  const names = ["db-1", "db-", "dbx1", "db.1"];
  assert.deepEqual(
    names.filter((it) => isMountOf({ Source: "db-{{.Task.Slot}}" }, it)),
    ["db-1"],
  );
  assert.deepEqual(
    names.filter((it) => isMountOf({ Source: "db.1" }, it)),
    ["db.1"],
  );
  assert.ok(!isMountOf({ Type: "bind", Source: "db-1" }, "db-1"));
  const volume = (Name: string, State: string, Copies?: unknown[]) => ({ Name, State, Copies }) as VolumeHome;
  const measured = [volume("a", "ready", [1]), volume("removed", "ready"), volume("copy", "", [2])];
  assert.deepEqual(withCopies([volume("a", "down")], measured), [volume("copy", "", [2]), volume("a", "down", [1])]);
});

test("a ready node is marked as sick while the leader lists it so", () => {
  const node = { ID: "n1", Status: { State: "ready" }, Spec: { Availability: "active" } } as SwarmNode;
  const state = (ID: string, Kind: string, Severity: string) => nodeState(node, [{ ID, Kind, Severity } as Problem]);
  assert.deepEqual(state("n1", "node-sick", "error"), { tone: "bad", label: "Sick" });
  assert.deepEqual(state("n1", "node-sick", "warning"), { tone: "warn", label: "Sick" });
  assert.equal(state("n2", "node-sick", "error").label, "Ready");
  assert.equal(state("n1", "disk-full", "warning").label, "Ready");
});

test("the backups use the secret that has a schedule, and no other", () => {
  const secret = (Labels: Record<string, string>): StoredFile => ({ Spec: { Name: "offsite", Labels } }) as StoredFile;
  assert.equal(isForBackups(secret({ "swarm.backup.schedule": "@daily" })), true);
  assert.equal(isForBackups(secret({ "swarm.backup.keep": "7d" })), false);
});
