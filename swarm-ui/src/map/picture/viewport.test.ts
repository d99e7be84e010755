import assert from "node:assert/strict";
import { test } from "node:test";
import { fitted, neighbour, revealing, zoomed } from "./viewport.ts";

const SIZE = { width: 1040, height: 600 };
const box = (x: number, y: number) => ({ x, y, width: 100, height: 50 });

test("a fitted map is whole and centred, and a small one is hardly enlarged", () => {
  assert.deepEqual(fitted({ x: -100, y: 0, width: 2000, height: 400 }, SIZE), { x: 70, y: 178, zoom: 0.5 });
  assert.equal(fitted(box(0, 0), SIZE).zoom, 1.15);
});

test("a zoom keeps the point under the pointer, also at its limit", () => {
  const view = { x: 10, y: 20, zoom: 1 };
  assert.deepEqual(zoomed(view, 2, { x: 110, y: 120 }), { x: -90, y: -80, zoom: 2 });
  assert.deepEqual(zoomed(view, 100, { x: 110, y: 120 }), { x: -140, y: -130, zoom: 2.5 });
});

test("the viewport follows the focus only when that is out of sight", () => {
  const view = { x: 0, y: 0, zoom: 1 };
  assert.equal(revealing(view, box(10, 10), SIZE), view);
  assert.deepEqual(revealing(view, box(1000, -30), SIZE), { x: -80, y: 50, zoom: 1 });
});

test("an arrow key prefers what is in line, and stays at the border", () => {
  const boxes = new Map(Object.entries({ start: box(0, 0), aside: box(100, 200), ahead: box(300, 0) }));
  assert.equal(neighbour(boxes, box(0, 0), { x: 1, y: 0 }), "ahead");
  assert.equal(neighbour(boxes, box(0, 0), { x: 0, y: 1 }), "aside");
  assert.equal(neighbour(boxes, box(0, 0), { x: -1, y: 0 }), undefined);
});
