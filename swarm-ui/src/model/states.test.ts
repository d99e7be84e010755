import assert from "node:assert/strict";
import { test } from "node:test";
import type { Problem, Service, VolumeHome } from "../api/types.ts";
import { byCause } from "./problems.ts";
import { service, spec, task } from "./samples.ts";
import { health } from "./service.ts";
import { bySlot, currentOf, explanation, progress } from "./task.ts";
import { isMountOf, withCopies } from "./volume.ts";

function stateOf(running: number, desired: number, kinds?: string[], more: Partial<Service> = {}): string {
  const problems = kinds?.map((Kind) => ({ Kind, Severity: "warning" }) as Problem);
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
  assert.equal(stateOf(2, 2, [], { UpdateStatus: { State: "paused" } }), "warn Update paused");
  assert.equal(stateOf(0, 1, ["job-failed"], { Spec: spec({ Mode: { ReplicatedJob: {} } }) }), "warn Failed");
});

test("problems of one object with one cause are listed once", () => {
  const problem = (ID: string, Kind: string, Cause: string) => ({ ID, Kind, Summary: Kind, Cause }) as Problem;
  const all = [
    problem("a", "missing", "x"),
    problem("b", "missing", "x"),
    problem("a", "update-paused", "x"),
    problem("a", "c", ""),
    problem("a", "d", ""),
  ];
  const [first, ...rest] = byCause(all);
  assert.deepEqual(first, { ID: "a", Kind: "update-paused", Summary: "missing, and update-paused", Cause: "x" });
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
  const shown = bySlot(tasks).flatMap((slot) => currentOf(slot, true).map((it) => [it.ID, explanation(it, slot)]));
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
