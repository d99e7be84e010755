import assert from "node:assert/strict";
import { test } from "node:test";
import type { Graph } from "../graph/graph.ts";
import { type Call, DENIED, graph } from "../graph/samples.ts";
import { samples, touches } from "./curve.ts";
import { type Box, overlap, type Point } from "./geometry.ts";
import { type Layout, layoutOf } from "./layout.ts";

const SHOP: Call[] = ["outside>a_proxy", "a_proxy>a_web", "a_web>a_db", "a_web>a_cache", "b_job>a_db", "b_job>outside"];

function card({ cards }: Layout, name: string): Box {
  const box = cards.get(name.includes(":") ? name : `service:${name}`);
  assert.ok(box, name);
  return box;
}

const moved = (before: Layout, after: Layout) =>
  [...before.cards].filter(([id, { x, y }]) => card(after, id).x !== x || card(after, id).y !== y).map(([id]) => id);

function pointsOf(line: string): Point[] {
  const numbers = line.split(/[MC ]/).filter(Boolean).map(Number);
  assert.ok(numbers.every(Number.isFinite), line);
  const points = numbers.flatMap((x, at) => (at % 2 ? [] : [{ x, y: numbers[at + 1] ?? 0 }]));
  return points.flatMap((a, at) => {
    const [b, c, d] = points.slice(at + 1, at + 4);
    return at % 3 === 0 && b && c && d ? samples([a, b, c, d]) : [];
  });
}

function assertTidy(shown: Graph, { cards, frames, routes }: Layout): void {
  assert.deepEqual([cards.size, routes.size], [shown.cards.length, shown.links.length]);
  const labels = [...routes.values()].filter((it) => !it.crowded).map((it) => it.label);
  for (const boxes of [[...cards.values(), ...labels], [...frames.values()]]) {
    for (const box of boxes) assert.equal(boxes.filter((other) => overlap(box, other)).length, 1);
  }
  for (const { id, members } of shown.groups) {
    const within = [...cards].filter(([, box]) => overlap(box, frames.get(id) ?? box)).map(([it]) => it);
    assert.deepEqual(within.sort(), members.map((it) => it.id).sort());
  }
  for (const [id, { line }] of routes) {
    const points = pointsOf(line);
    assert.ok(![...cards.values()].some((box) => touches(points, box)), `${id} crosses a card`);
  }
}

test("callers stand to the left of what they call, between the two sides of the outside", () => {
  const layout = layoutOf(graph(SHOP));
  const xs = ["outside:in", "a_proxy", "a_web", "a_db", "outside:out"].map((name) => card(layout, name).x);
  assert.deepEqual(
    xs,
    [...new Set(xs)].sort((a, b) => a - b),
  );
  assertTidy(graph(SHOP), layout);
});

test("other figures and verdicts keep the very same layout", () => {
  const before = layoutOf(graph(SHOP));
  const denied = SHOP.map((call): Call => [`${call}`, DENIED]);
  assert.equal(layoutOf(graph(denied), before), before);
});

test("an edge that comes or goes moves no card", () => {
  const before = layoutOf(graph(SHOP));
  for (const call of [
    "a_proxy>a_db",
    "a_db>a_proxy",
    "a_db>a_cache",
    "a_db>a_db",
    "a_db>b_job",
    "a_db>a_new",
    "new>a_web",
  ]) {
    const after = layoutOf(graph([...SHOP, call]), before);
    const others = moved(before, after).filter((id) => !id.startsWith("outside"));
    assert.deepEqual(others, [], call);
    assertTidy(graph([...SHOP, call]), after);
  }
  assert.deepEqual(moved(before, layoutOf(graph(SHOP.filter((it) => it !== "a_web>a_db")), before)), []);
});

test("a service that gets its first edge is the only one to move", () => {
  const before = layoutOf(graph(SHOP, "", ["a_mail"]));
  const after = layoutOf(graph([...SHOP, "a_web>a_mail"]), before);
  assert.deepEqual(moved(before, after), ["service:a_mail"]);
  assert.equal(card(after, "a_mail").x, card(after, "a_db").x);
});

test("nothing overlaps and no edge crosses a card while a random swarm grows and folds", () => {
  let seed = 1;
  const random = (below: number) => {
    seed = (seed * 48_271) % 2_147_483_647;
    return seed % below;
  };
  const name = () => ["outside", `node:n${random(3)}`, `lone${random(12)}`][random(9)] ?? `s${random(5)}_${random(9)}`;
  const calls: Call[] = [];
  let layout: Layout | undefined;
  for (let step = 0; step < 40; step += 1) {
    calls.push(...[0, 1, 2].map(() => `${name()}>${name()}`));
    const shown = graph(calls, `open=stack:s0,stack:s${random(5)}&fold=stack:s${random(9)}`);
    layout = layoutOf(shown, layout);
    assertTidy(shown, layout);
    if (step % 8 === 0) assertTidy(shown, layoutOf(shown));
  }
});

test("one open stack of 200 services in a cycle is laid out as a block", () => {
  const calls = Array.from({ length: 200 }, (_, at) => [
    `a_${at}>a_${(at * 7 + 1) % 200}`,
    `a_${at >> 3}>a_${at}`,
  ]).flat();
  const shown = graph(calls, "stack=a");
  const layout = layoutOf(shown);
  assertTidy(shown, layout);
  assert.ok(layout.bounds.width < 4000 && layout.bounds.height < 3000, JSON.stringify(layout.bounds));
});
