// The measures of the map, in CSS pixels at a zoom of 1. Cards stand in columns, which are the same
// for all stacks, so that the gutters between them are free for edges from top to bottom.

export const CARD = { width: 156, height: 52 } as const;
/** The outside is a narrow card. */
export const OUTSIDE = { width: 76, height: 84 } as const;
export const LABEL = { width: 72, height: 32 } as const;
export const GUTTER = 104;
export const PITCH = CARD.width + GUTTER;
/** Between two cards of a column. */
export const GAP = 36;
/** Between a group's frame and its cards. */
export const PADDING = { side: 16, top: 46, bottom: 22 } as const;

export interface Point {
  x: number;
  y: number;
}

export interface Box extends Point {
  width: number;
  height: number;
}

export const centre = (box: Box): Point => ({ x: box.x + box.width / 2, y: box.y + box.height / 2 });
export const columnOf = (box: Box): number => Math.floor(centre(box).x / PITCH);

export function overlap(a: Box, b: Box): boolean {
  return a.x < b.x + b.width && b.x < a.x + a.width && a.y < b.y + b.height && b.y < a.y + a.height;
}

export function around(boxes: readonly Box[]): Box {
  if (boxes.length === 0) return { x: 0, y: 0, width: 0, height: 0 };
  const x = Math.min(...boxes.map((box) => box.x));
  const y = Math.min(...boxes.map((box) => box.y));
  const right = Math.max(...boxes.map((box) => box.x + box.width));
  const bottom = Math.max(...boxes.map((box) => box.y + box.height));
  return { x, y, width: right - x, height: bottom - y };
}

export function mean(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0) / Math.max(1, values.length);
}

/** A range of y. */
export type Span = readonly [top: number, bottom: number];

/** The y nearest to `aim` that is within none of the spans. Of two, the lower one wins. */
export function nearestFree(aim: number, taken: readonly Span[]): number {
  const isFree = (y: number): boolean => taken.every(([top, bottom]) => y <= top || y >= bottom);
  if (isFree(aim)) return aim;
  const candidates = taken.flat().sort((a, b) => Math.abs(a - aim) - Math.abs(b - aim) || b - a);
  return candidates.find(isFree) ?? aim;
}
