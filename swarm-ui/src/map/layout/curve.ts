// Cubic Bézier curves.

import type { Box, Point } from "./geometry.ts";

export type Curve = readonly [Point, Point, Point, Point];

const SAMPLES = 24;

export function pointAt([a, b, c, d]: Curve, t: number): Point {
  const u = 1 - t;
  const at = (axis: "x" | "y"): number => u ** 3 * a[axis] + 3 * u * t * (u * b[axis] + t * c[axis]) + t ** 3 * d[axis];
  return { x: at("x"), y: at("y") };
}

/** Points along the curve, without its ends. */
export function samples(curve: Curve): Point[] {
  return Array.from({ length: SAMPLES }, (_, index) => pointAt(curve, (index + 1) / (SAMPLES + 1)));
}

export function touches(points: readonly Point[], { x, y, width, height }: Box, margin = 0): boolean {
  return points.some(
    (it) => it.x > x - margin && it.x < x + width + margin && it.y > y - margin && it.y < y + height + margin,
  );
}

/** An S that leaves and arrives along the axis. */
export function bend(start: Point, end: Point, axis: "x" | "y"): Curve {
  const middle = (start[axis] + end[axis]) / 2;
  const control = ({ x, y }: Point): Point => ({ x, y, [axis]: middle });
  return [start, control(start), control(end), end];
}
