// Places items one by one. Those that are on the map already stay where they are, and each other
// takes the free spot where its edges are shortest and the picture grows least.

import { type Arc, arrange, type Item, type Spot } from "./arrange.ts";
import { GAP, mean, nearestFree, PITCH, type Span } from "./geometry.ts";

/** The width of a picture that fills a screen, divided by its height. */
const PROPORTION = 1.5;
/** What a spot costs, in pixels by which the picture grows. */
const COST = { crossedColumn: 60, notForwards: 150, climb: 0.4 } as const;

type Placed = Item & Spot;

/** Where an item had been, and whether it had an edge then. */
export interface Earlier extends Spot {
  linked: boolean;
}

/** An arc to a placed item: the spot that would put its two cards in one place, and its direction. */
interface Tie extends Spot {
  sign: 1 | -1;
}

class Board {
  readonly placed = new Map<string, Placed>();
  private readonly arcs = new Map<string, Arc[]>();
  left = Number.POSITIVE_INFINITY;
  right = Number.NEGATIVE_INFINITY;
  private top = Number.POSITIVE_INFINITY;
  private bottom = Number.NEGATIVE_INFINITY;

  constructor(arcs: readonly Arc[]) {
    for (const arc of arcs) {
      for (const { item } of arc) this.arcs.set(item, [...(this.arcs.get(item) ?? []), arc]);
    }
  }

  degree({ id }: Item): number {
    return this.arcs.get(id)?.length ?? 0;
  }

  /** The tops that an item cannot have in a column. */
  taken(item: Item, column: number): Span[] {
    return [...this.placed.values()]
      .filter((it) => it.column < column + item.columns && column < it.column + it.columns)
      .map((it) => [it.y - GAP - item.height, it.y + it.height + GAP]);
  }

  /** Puts an item into the column that it wants, as near to its y as there is room. */
  put(item: Item, { column, y: aim }: Spot): void {
    const y = nearestFree(aim, this.taken(item, column));
    this.placed.set(item.id, { ...item, column, y });
    [this.left, this.right] = [Math.min(this.left, column), Math.max(this.right, column + item.columns)];
    [this.top, this.bottom] = [Math.min(this.top, y), Math.max(this.bottom, y + item.height)];
  }

  ties({ id }: Item): Tie[] {
    return (this.arcs.get(id) ?? []).flatMap(([from, to]) => {
      const [own, far, sign] = to.item === id ? [to, from, 1 as const] : [from, to, -1 as const];
      const other = this.placed.get(far.item);
      return other ? [{ column: other.column + far.column - own.column, y: other.y + far.y - own.y, sign }] : [];
    });
  }

  /** The height of a screen that shows everything, and the item at this spot. */
  extent(item: Item, { column, y }: Spot): number {
    const columns = Math.max(this.right, column + item.columns) - Math.min(this.left, column);
    return Math.max((columns * PITCH) / PROPORTION, Math.max(this.bottom, y + item.height) - Math.min(this.top, y));
  }

  /** The left end of the free space below everything. */
  below(): Spot {
    return this.placed.size === 0 ? { column: 0, y: 0 } : { column: this.left, y: this.bottom + GAP };
  }
}

/** By how many columns an arc runs forwards. */
const advance = (tie: Tie, spot: Spot): number => tie.sign * (spot.column - tie.column);

function cheapest(board: Board, item: Item, ties: readonly Tie[]): Spot {
  const cost = (spot: Spot): number =>
    board.extent(item, spot) +
    mean(
      ties.map((tie) => {
        const columns = advance(tie, spot);
        const across =
          columns > 0 ? (columns - 1) * COST.crossedColumn : COST.notForwards - columns * COST.crossedColumn;
        return across + Math.abs(spot.y - tie.y) * COST.climb;
      }),
    );
  const aim = Math.round(mean(ties.map((tie) => tie.y)));
  let best = { spot: board.below(), cost: Number.POSITIVE_INFINITY };
  for (let column = board.left - item.columns; column <= board.right; column += 1) {
    const spot = { column, y: nearestFree(aim, board.taken(item, column)) };
    if (cost(spot) < best.cost) best = { spot, cost: cost(spot) };
  }
  return best.spot;
}

function putLinked(board: Board, items: Item[], earlier: Map<string, Earlier>): void {
  // The largest item comes first, and the others gather around it.
  const size = (item: Item): number => item.columns * item.height;
  const left = new Set(items.sort((a, b) => size(b) - size(a) || board.degree(b) - board.degree(a)));
  while (left.size > 0) {
    const near = [...left].filter((item) => board.ties(item).length > 0);
    for (const item of near.length > 0 ? near : [...left].slice(0, 1)) {
      const [ties, spot] = [board.ties(item), earlier.get(item.id)];
      // An item with its first edges stays too, if they run forwards from where it is.
      if (spot && ties.every((tie) => advance(tie, spot) > 0)) board.put(item, spot);
      else board.put(item, ties.length > 0 ? cheapest(board, item, ties) : board.below());
      left.delete(item);
    }
  }
}

/** Items without edges fill rows below the others. */
function putLoose(board: Board, items: readonly Item[]): void {
  const { column: left, y } = board.below();
  const area = items.reduce((sum, item) => sum + item.columns * PITCH * (item.height + GAP), 0);
  const width = Math.max(board.right - board.left, Math.ceil(Math.sqrt(area * PROPORTION) / PITCH));
  let [column, top] = [0, y];
  for (const item of items) {
    if (column > 0 && column + item.columns > width) [column, top] = [0, board.below().y];
    board.put(item, { column: left + column, y: top });
    column += item.columns;
  }
}

/** Each arc joins two different items. */
export function place(items: Item[], arcs: readonly Arc[], earlier: Map<string, Earlier>): Map<string, Spot> {
  const board = new Board(arcs);
  const linked = items.filter((item) => board.degree(item) > 0);
  const first = earlier.size === 0 ? arrange(linked, arcs) : undefined;
  const known = items.flatMap((item) => {
    const before = earlier.get(item.id);
    const spot = before && (before.linked || board.degree(item) === 0) ? before : first?.get(item.id);
    return spot ? [{ item, spot }] : [];
  });
  // From the top, so that a group that has grown pushes others aside.
  for (const { item, spot } of known.sort((a, b) => a.spot.y - b.spot.y)) board.put(item, spot);
  const isNew = ({ id }: Item): boolean => !board.placed.has(id);
  putLinked(board, linked.filter(isNew), earlier);
  putLoose(board, items.filter(isNew));
  return board.placed;
}
