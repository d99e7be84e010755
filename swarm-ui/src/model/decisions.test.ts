import assert from "node:assert/strict";
import { test } from "node:test";
import type { Decision, Labels, Problem, Service, SwarmEvent } from "../api/types.ts";
import { command, update } from "./changes.ts";
import { latest, story } from "./events.ts";
import { service, spec } from "./samples.ts";
import { health } from "./service.ts";

function stateOf(more: Partial<Service>, ...kinds: string[]): string {
  const problems = kinds.map((Kind) => ({ Kind, Severity: "warning" }) as Problem);
  const { tone, label } = health(service({ ServiceStatus: { RunningTasks: 0, DesiredTasks: 2 }, ...more }), problems);
  return `${tone} ${label}`;
}

function event(Action: string, attributes: Labels): SwarmEvent {
  return { Type: "service", Action, Actor: { ID: "s1", Attributes: { name: "web", ...attributes } }, timeNano: 0 };
}

test("a cron job's state is that of its last run, unless that went well", () => {
  const job = (NextRun?: string, State?: string): Partial<Service> => ({
    Spec: spec({ Mode: { ReplicatedJob: {} } }),
    UpdateStatus: { State: State === "failed" ? "paused" : "completed" },
    CronStatus: { NextRun, LastRun: State ? { State, StartedAt: "" } : undefined },
  });
  assert.deepEqual(
    [job("soon"), job("soon", "succeeded"), job(), job("soon", "running"), job("soon", "failed")].map((it) =>
      stateOf(it),
    ),
    ["ok Scheduled", "ok Scheduled", "idle Suspended", "busy Running", "idle Failed"],
  );
  assert.equal(stateOf(job("soon", "failed"), "job-failed"), "warn Failed");
  assert.equal(stateOf(job("soon", "running"), "run-overdue"), "warn Run overdue");
  assert.equal(stateOf(job("soon", "succeeded"), "run-missed"), "warn Run missed");
});

test("a rollout waits while that is the last decision about its start", () => {
  const start = (Outcome: Decision["Outcome"]) => ({ Controller: "start", Outcome }) as Decision;
  const other = { Controller: "versions", Outcome: "done" } as Decision;
  assert.equal(stateOf({ Decisions: [start("waiting"), other] }), "busy Waiting");
  assert.equal(stateOf({ Decisions: [start("waiting")] }, "rollout-blocked"), "warn Blocked");
  assert.equal(stateOf({ Decisions: [start("failed")] }), "idle Blocked");
  assert.equal(stateOf({ Decisions: [start("failed"), start("done")] }), "busy Starting");
});

test("a decision's event has its sentence, and pushes out no change", () => {
  const failed = event("cron: fail", { outcome: "failed", message: "the run has failed", detail: "why" });
  assert.deepEqual(story(failed), { name: "web", text: "the run has failed (why)", tone: "warn" });
  assert.equal(story(event("cron: run", { outcome: "done" })).text, "cron: run");
  assert.equal(story(event("remove", { retired: "true" })).text, "an earlier version removed");
  const created = event("create", {});
  assert.deepEqual(latest([failed, failed, created, created], 1), [failed, created]);
});

test("a job is run by raising its counter", () => {
  assert.equal(command("dump", { kind: "run" }), "swarm-manager service update --force dump");
  const once = update(service(), { kind: "run" }).spec;
  const twice = update(service({ Spec: once }), { kind: "run" }).spec;
  assert.deepEqual(twice, spec({ TaskTemplate: { ...spec().TaskTemplate, ForceUpdate: 2 } }));
});
