// Where an edge crosses a column: in a straight lane between the column's cards.

import { type Box, CARD, columnOf, GAP, nearestFree, overlap, PADDING, PITCH, type Span } from "./geometry.ts";

/** Between a lane and what it passes. */
const CLEARANCE = GAP / 2;
/** Between two lanes. */
const SPACING = 10;

/** An end of the edge that crosses. */
interface Crossing {
  card: Box;
  y: number;
}

/** What the lanes of each column have to avoid. */
export class Columns {
  private readonly cards = new Map<number, Span[]>();
  private readonly lanes = new Map<number, number[]>();
  private readonly frames: readonly Box[];

  constructor(cards: Iterable<Box>, frames: readonly Box[]) {
    this.frames = frames;
    const titles = frames.map((frame) => ({ ...frame, width: CARD.width, height: PADDING.top - CLEARANCE }));
    for (const box of [...cards, ...titles]) {
      const column = columnOf(box);
      this.cards.set(column, [...(this.cards.get(column) ?? []), spanOf(box)]);
    }
  }

  /** An edge passes through the frames of its own ends only. */
  private taken(column: number, ends: readonly Crossing[]): Span[] {
    const x = column * PITCH;
    const foreign = this.frames.filter(
      (frame) => frame.x < x && x < frame.x + frame.width && !ends.some((end) => overlap(end.card, frame)),
    );
    return [...(this.cards.get(column) ?? []), ...foreign.map(spanOf)];
  }

  /** The y of an edge in each of these columns: at the height of one end, as far as it can be. */
  cross(columns: readonly number[], ends: readonly [Crossing, Crossing]): number[] {
    const taken = columns.map((column) => this.taken(column, ends));
    const from = (start: number): number[] => {
      let y = start;
      return taken.map((spans) => {
        y = nearestFree(y, spans);
        return y;
      });
    };
    const climb = (lanes: readonly number[]): number =>
      [...lanes, ends[1].y].reduce((sum, y, index) => sum + Math.abs(y - (lanes[index - 1] ?? ends[0].y)), 0);
    const [late, early] = [from(ends[0].y), from(ends[1].y)];
    return (climb(late) < climb(early) ? late : early).map((y, index) =>
      this.claim(columns[index] ?? 0, y, taken[index] ?? []),
    );
  }

  /** Edges share a lane only where there is no room beside it. */
  private claim(column: number, aim: number, taken: readonly Span[]): number {
    const lanes = this.lanes.get(column) ?? [];
    const beside = nearestFree(aim, [...taken, ...lanes.map((y): Span => [y - SPACING, y + SPACING])]);
    if (Math.abs(beside - aim) > 3 * SPACING) return aim;
    this.lanes.set(column, [...lanes, beside]);
    return beside;
  }
}

function spanOf(box: Box): Span {
  return [box.y - CLEARANCE, box.y + box.height + CLEARANCE];
}
