// The first arrangement of a few linked cards, by dagre: callers to the left of what they call.

import { Graph, layout } from "@dagrejs/dagre";
import { CARD, GAP } from "./geometry.ts";

/** dagre's time grows quickly with the graph: it takes 1.7 s for 200 services. */
const MOST = { items: 16, arcs: 32 } as const;

/** A card, or the frame of a group. */
export interface Item {
  id: string;
  columns: number;
  height: number;
}

/** The top left corner of an item. */
export interface Spot {
  column: number;
  y: number;
}

/** A card at the end of an arc: the item that it is or belongs to, and its spot within that. */
export interface Anchor extends Spot {
  item: string;
}

export type Arc = readonly [from: Anchor, to: Anchor];

function byDagre(items: readonly Item[], arcs: readonly Arc[]): Map<string, Spot> {
  const graph = new Graph();
  graph.setGraph({ rankdir: "LR", nodesep: 2 * GAP, edgesep: GAP });
  for (const { id, height } of items) graph.setNode(id, { width: 1, height });
  for (const [from, to] of arcs) graph.setEdge(from.item, to.item, {});
  layout(graph);
  const ranks = [...new Set(items.map(({ id }) => graph.node(id).x ?? 0))].sort((a, b) => a - b);
  const spotOf = ({ id, height }: Item): Spot => {
    const { x = 0, y = 0 } = graph.node(id);
    return { column: ranks.indexOf(x), y: Math.round(y - height / 2) };
  };
  return new Map(items.map((item) => [item.id, spotOf(item)]));
}

/** How many pairs of arcs would cross as straight lines. */
function crossings(arcs: readonly Arc[], spots: Map<string, Spot>): number {
  const lines = arcs.flatMap(([from, to]) => {
    const [start, end] = [spots.get(from.item), spots.get(to.item)];
    return start && end ? [{ start, end }] : [];
  });
  type Line = (typeof lines)[number];
  const side = ({ start, end }: Line, at: Spot): number =>
    (end.column - start.column) * (at.y - start.y) - (end.y - start.y) * (at.column - start.column);
  const divides = (a: Line, b: Line): boolean => side(a, b.start) * side(a, b.end) < 0;
  return lines.flatMap((a) => lines.filter((b) => divides(a, b) && divides(b, a))).length / 2;
}

/** Nothing is arranged if there are many items, or frames among them, whose edges do not start at their sides. */
export function arrange(items: readonly Item[], arcs: readonly Arc[]): Map<string, Spot> {
  const hasFrames = items.some((item) => item.height > CARD.height);
  if (hasFrames || arcs.length === 0 || items.length > MOST.items || arcs.length > MOST.arcs) return new Map();
  const first = byDagre(items, arcs);
  if (crossings(arcs, first) === 0) return first;
  // dagre's result depends on the order of its input.
  const second = byDagre(items.toReversed(), arcs.toReversed());
  return crossings(arcs, second) < crossings(arcs, first) ? second : first;
}
