import assert from "node:assert/strict";
import { test } from "node:test";
import type { Labels, SwarmEvent } from "../api/types.ts";
import { author, isNotable, story } from "./events.ts";
import { bytes, duration, memory, percent } from "./format.ts";
import { KEPT_LINES, merged, parseLine, pattern } from "./logs.ts";
import { ranked, taskFilter } from "./search.ts";

function event(Action: string, attributes: Labels, Type = "service"): SwarmEvent {
  return { Type, Action, Actor: { ID: "s1", Attributes: { name: "web", ...attributes } }, timeNano: 0 };
}

test("an event says what has changed, and who did it", () => {
  const update = event("update", {
    "image.old": "web:1@sha256:0",
    "image.new": "web:2",
    "replicas.old": "1",
    "replicas.new": "3",
  });
  assert.equal(story(update).text, "image web:1 → web:2, scaled from 1 to 3");
  assert.deepEqual(story(event("update", { "updatestate.new": "paused" })), {
    name: "web",
    text: "update paused",
    tone: "warn",
  });
  assert.equal(story(event("create", {}, "node")).text, "joined");
  const names = ["jo", "uid:0@node1", "uid:1000@node1", "system:swarm", ""];
  const authors = names.map((it) => author(event("update", { author: it }))?.name);
  assert.deepEqual(authors, ["jo", "root@node1", "uid:1000@node1", "the swarm", undefined]);
});

test("the timeline leaves out tasks and the swarm's bookkeeping", () => {
  const all = [
    event("update", { author: "system:swarm" }),
    event("create", {}, "task"),
    event("update", { author: "jo" }),
    event("update", { author: "system:swarm", "updatestate.new": "paused" }),
  ];
  assert.deepEqual(all.map(isNotable), [false, false, true, true]);
});

test("a log line loses its prefix and its escape sequences, and nothing else", () => {
  const text = "2026-01-01T00:00:00.000000001Z a=b,com.docker.swarm.task.id=t1 \x1b[31m <b>x</b>\x1b[0m\r\n";
  assert.deepEqual(parseLine({ stream: 2, text }, 1), {
    key: 1,
    time: "2026-01-01T00:00:00.000000001Z",
    taskId: "t1",
    isError: true,
    text: " <b>x</b>",
  });
  assert.equal(parseLine({ stream: 3, text: "a node is down\n" }, 1).text, "a node is down");
  assert.deepEqual("a.* A.* ab".split(pattern("a.*")), ["", "a.*", " ", "A.*", " ab"]);
});

test("the lines of several tasks are ordered by time, and the oldest go", () => {
  const line = (key: number, time: string) => ({ key, time, taskId: "", isError: false, text: "" });
  const keys = merged([line(1, "b")], [line(2, "b"), line(3, ""), line(4, "a")]).map((it) => it.key);
  assert.deepEqual(keys, [4, 1, 2, 3]);
  const many = merged(
    [line(-1, "a")],
    Array.from({ length: KEPT_LINES }, (_, key) => line(key, "b")),
  );
  assert.deepEqual([many.length, many[0]?.key], [KEPT_LINES, 0]);
});

test("the search puts names before IDs and images", () => {
  const items = [
    { name: "a", detail: "webs:1" },
    { name: "b", id: "webs9" },
    { name: "cobwebs" },
    { name: "shop_webs" },
    { name: "webs" },
    { name: "db" },
  ];
  assert.deepEqual(
    ranked(items, " Webs").map((it) => it.name),
    ["webs", "shop_webs", "cobwebs", "b", "a"],
  );
  assert.deepEqual(["web", "web.2", "x1y2z3"].map(taskFilter), [
    null,
    { name: ["web.2"], "desired-state": ["running"] },
    { id: ["x1y2z3"] },
  ]);
});

test("figures have at most three digits", () => {
  const shown = [
    bytes(999),
    bytes(999_600),
    memory(2 ** 26),
    percent(0.012),
    percent(0),
    duration(0.25),
    duration(90_000),
  ];
  assert.deepEqual(shown, ["999 B", "1 MB", "64 MiB", "1.2%", "0%", "250 µs", "1 min"]);
});
