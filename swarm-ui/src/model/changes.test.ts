import assert from "node:assert/strict";
import { test } from "node:test";
import { parseExact, stringifyExact } from "../api/json.ts";
import type { Service, Session } from "../api/types.ts";
import { command, isReplicas, isUnchanged, update } from "./changes.ts";
import { differences } from "./diff.ts";
import { isReference, withTag } from "./image.ts";
import { may, seesWhole } from "./roles.ts";
import { service, spec } from "./samples.ts";

const DIGEST = `sha256:${"0".repeat(64)}`;

test("each change has its command, quoted for a shell", () => {
  assert.equal(command("web", { kind: "scale", replicas: "3" }), "swarm-manager service scale web=3");
  assert.equal(command("web", { kind: "rollback" }), "swarm-manager service rollback web");
  assert.equal(
    command("web", { kind: "image", image: "a'; $(b)" }),
    String.raw`swarm-manager service update --image 'a'\''; $(b)' web`,
  );
});

test("scaling changes one number, and keeps unknown members and large integers", () => {
  const text = (replicas: number): string =>
    `{"New":{"Soft":9223372036854775807},"Mode":{"Replicated":{"Replicas":${replicas}}}}`;
  const stored = parseExact(`{"Version":{"Index":9007199254740993},"Spec":${text(1)}}`) as Service;
  const request = update(stored, { kind: "scale", replicas: "0" });
  assert.deepEqual([request.query, stringifyExact(request.spec)], [{ version: "9007199254740993" }, text(0)]);
});

test("a job keeps its concurrency, and a global service cannot be scaled", () => {
  const scale = (Mode: Service["Spec"]["Mode"]) =>
    update(service({ Spec: spec({ Mode }) }), { kind: "scale", replicas: "5" });
  assert.deepEqual(scale({ ReplicatedJob: { MaxConcurrent: 2 } }).spec.Mode, {
    ReplicatedJob: { MaxConcurrent: 2, TotalCompletions: 5 },
  });
  assert.throws(() => scale({ Global: {} }), /only be used with replicated/);
  assert.deepEqual(["3", "", "-1", "1.5", "1e3"].filter(isReplicas), ["3"]);
});

test("a new image is pinned as by the command line, and the service keeps its credentials", () => {
  const Platforms = ["amd64", "arm"].map((architecture) => ({ architecture, os: "linux" }));
  const found = { Descriptor: { digest: DIGEST }, Platforms };
  const request = update(service(), { kind: "image", image: "docker.io/library/web" }, found);
  assert.deepEqual(request.query, { version: "7", registryAuthFrom: "spec" });
  assert.deepEqual(request.spec.TaskTemplate, {
    ContainerSpec: { Image: `web:latest@${DIGEST}` },
    Placement: { Platforms: [{ Architecture: "amd64", OS: "linux" }, { OS: "linux" }] },
  });
  const image = (given: string, known?: typeof found) =>
    update(service(), { kind: "image", image: given }, known).spec.TaskTemplate.ContainerSpec?.Image;
  assert.equal(image("web:2"), "web:2");
  assert.equal(image(`web@${DIGEST}`, found), `web@${DIGEST}`);
  assert.equal(withTag("example.com:5000/library/web"), "example.com:5000/library/web:latest");
});

test("only a reference can become part of a path", () => {
  const good = ["web", "a/b/c:1.0-rc_1", "[::1]:5000/web", `example.com:5000/web:1@${DIGEST}`];
  const bad = ["", "../swarm", "a/../../swarm", "a?b", "a#b", "a b", "/a", "a%2fb", "-a"];
  assert.deepEqual([...good, ...bad].filter(isReference), good);
});

test("another's change stops ours, but the progress of a rollout does not", () => {
  assert.ok(isUnchanged(service(), service({ Version: { Index: 8 }, UpdateStatus: { State: "completed" } })));
  assert.ok(!isUnchanged(service(), service({ Spec: spec({ Labels: { a: "b" } }) })));
  assert.ok(!isUnchanged(service(), service({ PreviousSpec: spec() })));
});

test("a role changes only services that it sees whole", () => {
  const can = (Role: Session["Role"], id: string): boolean[] => {
    const session = { Name: "jo", Role, Services: ["own"], ExpiresAt: "" };
    return [may(session, "usage"), may(session, "release", id), seesWhole(session, id), may(session, "terminal")];
  };
  assert.deepEqual(can("discover", "own"), [false, false, false, false]);
  assert.deepEqual(can("view", "own"), [true, false, false, false]);
  assert.deepEqual(can("release", "own"), [true, true, true, false]);
  assert.deepEqual(can("release", "other"), [true, false, false, false]);
  assert.deepEqual(can("admin", "other"), [true, true, true, true]);
});

test("a difference names members, items of lists, and whole commands", () => {
  const before = { C: { Env: ["A=1", "B=1"], Args: ["a", "b"], Order: [1, 2], Same: [{}] }, Big: 2n ** 63n, Empty: {} };
  const after = {
    C: { Env: ["A=1", "B=2"], Args: ["a", "c"], Order: [2, 1], Same: [{}] },
    Big: 2n ** 63n + 1n,
    L: { constructor: "" },
  };
  assert.deepEqual(differences(before, after), [
    { path: "C.Env", removed: ["B=1"], added: ["B=2"] },
    { path: "C.Args", removed: ['["a","b"]'], added: ['["a","c"]'] },
    { path: "C.Order", removed: ["[1,2]"], added: ["[2,1]"] },
    { path: "Big", removed: ["9223372036854775808"], added: ["9223372036854775809"] },
    { path: "L.constructor", removed: [], added: ['""'] },
  ]);
});

test("the role release scales no job, and reads the logs of its services only if that was granted", () => {
  const ci = { Name: "ci", Role: "release" as const, Services: ["s1"], ExpiresAt: "" };
  const granted = { ...ci, AllowsLogs: true };
  const asked = [
    may(ci, "scaleJob", "s1"),
    may(ci, "logs", "s1"),
    may(granted, "logs", "s1"),
    may(granted, "logs", "s2"),
  ];
  assert.deepEqual(asked, [false, false, true, false]);
});
