// The layout of the map: each open group by itself, then the groups and the single cards, then the
// outside. It depends on the topology alone, and on the layout before it.

import type { Graph, Group } from "../graph/graph.ts";
import { INBOUND, OUTBOUND } from "../graph/parties.ts";
import type { Anchor, Arc, Item, Spot } from "./arrange.ts";
import { around, type Box, CARD, centre, columnOf, GUTTER, mean, OUTSIDE, PADDING, PITCH } from "./geometry.ts";
import { type Earlier, place } from "./place.ts";
import { type Route, routesOf } from "./route.ts";

export interface Layout {
  topology: string;
  cards: Map<string, Box>;
  frames: Map<string, Box>;
  routes: Map<string, Route>;
  /** The cards and groups that had an edge on their own level. */
  linked: Set<string>;
  bounds: Box;
}

type Placement = Pick<Layout, "cards" | "frames" | "linked">;

const isOutside = (id: string): boolean => id === INBOUND || id === OUTBOUND;
const cardItem = (id: string): Item => ({ id, columns: 1, height: CARD.height });
const alone = (item: string): Anchor => ({ item, column: 0, y: 0 });
const cardAt = ({ column, y }: Spot): Box => ({ x: column * PITCH, y, ...CARD });
const spotOf = (box: Box): Spot => ({ column: Math.round(box.x / PITCH), y: box.y });

function frameAround(cards: readonly Box[]): Box {
  const { x, y, width, height } = around(cards);
  const { side, top, bottom } = PADDING;
  return { x: x - side, y: y - top, width: width + 2 * side, height: height + top + bottom };
}

/** The links whose ends are in different items. */
function arcsOf(graph: Graph, anchorOf: (card: string) => Anchor | undefined): Arc[] {
  return graph.links.flatMap((link): Arc[] => {
    const [from, to] = [anchorOf(link.from.id), anchorOf(link.to.id)];
    return from && to && from.item !== to.item ? [[from, to]] : [];
  });
}

function earlierOf(ids: readonly string[], before: Layout | undefined): Map<string, Earlier> {
  const earlier = new Map<string, Earlier>();
  for (const id of ids) {
    // A group that is folded leaves its card where its frame was.
    const box = before?.cards.get(id) ?? before?.frames.get(id);
    if (box) earlier.set(id, { ...spotOf(box), linked: before?.linked.has(id) ?? false });
  }
  return earlier;
}

function placeGroup(graph: Graph, group: Group, before: Layout | undefined, into: Placement): void {
  const ids = group.members.map((card) => card.id);
  const members = new Set(ids);
  const arcs = arcsOf(graph, (id) => (members.has(id) ? alone(id) : undefined));
  const earlier = earlierOf(ids, before?.frames.has(group.id) ? before : undefined);
  const spots = [...place(ids.map(cardItem), arcs, earlier)];
  for (const [id, spot] of spots) into.cards.set(id, cardAt(spot));
  for (const { item } of arcs.flat()) into.linked.add(item);
  into.frames.set(group.id, frameAround(spots.map(([, spot]) => cardAt(spot))));
}

/** Places the frames and the single cards, and moves each group's cards along with its frame. */
function placeAll(graph: Graph, before: Layout | undefined, into: Placement): void {
  const groupOf = new Map(graph.groups.flatMap(({ id, members }) => members.map((it) => [it.id, id] as const)));
  const singles = graph.cards.map(({ id }) => id).filter((id) => !groupOf.has(id) && !isOutside(id));
  const arcs = arcsOf(graph, (id) => {
    const item = groupOf.get(id) ?? id;
    const [card, frame] = [into.cards.get(id), into.frames.get(item)];
    if (card && frame) return { item, column: spotOf(card).column - spotOf(frame).column, y: card.y - frame.y };
    return isOutside(id) ? undefined : alone(id);
  });
  const items = singles.map(cardItem);
  const earlier = earlierOf(singles, before);
  for (const [id, frame] of into.frames) {
    items.push({ id, columns: Math.ceil(frame.width / PITCH), height: frame.height });
    // A frame stays even if it had no edges, because many cards would move with it.
    const box = before?.frames.has(id) ? frame : before?.cards.get(id);
    if (box) earlier.set(id, { ...spotOf(box), linked: true });
  }
  const shifts = new Map<string, Spot>();
  for (const [id, spot] of place(items, arcs, earlier)) {
    const frame = into.frames.get(id);
    if (frame) shifts.set(id, { column: spot.column - spotOf(frame).column, y: spot.y - frame.y });
    else into.cards.set(id, cardAt(spot));
  }
  for (const [id, box] of [...into.cards, ...into.frames]) {
    const shift = shifts.get(groupOf.get(id) ?? id);
    box.x += (shift?.column ?? 0) * PITCH;
    box.y += shift?.y ?? 0;
  }
  for (const { item } of arcs.flat()) into.linked.add(item);
}

function placeOutside(graph: Graph, before: Layout | undefined, { cards }: Placement): void {
  const columns = cards.size > 0 ? [...cards.values()].map(columnOf) : [0];
  const left = Math.min(...columns) * PITCH - GUTTER - OUTSIDE.width;
  const right = (Math.max(...columns) + 1) * PITCH;
  for (const { id } of graph.cards.filter((card) => isOutside(card.id))) {
    const peers = graph.links.flatMap(({ from, to }) => {
      const peer = from.id === id ? to : to.id === id ? from : undefined;
      return (peer && cards.get(peer.id)) ?? [];
    });
    const earlier = before?.cards.get(id);
    const x = id === INBOUND ? Math.min(left, earlier?.x ?? left) : Math.max(right, earlier?.x ?? right);
    const y = earlier?.y ?? Math.round(mean(peers.map((box) => centre(box).y)) - OUTSIDE.height / 2);
    cards.set(id, { x, y, ...OUTSIDE });
  }
}

function topologyOf({ cards, links, groups }: Graph): string {
  const grouped = groups.map(({ id, members }) => [id, members.map((card) => card.id)]);
  return JSON.stringify([cards.map(({ id }) => id), links.map(({ id }) => id), grouped]);
}

/** Returns `before` itself while only figures change. */
export function layoutOf(graph: Graph, before?: Layout): Layout {
  const topology = topologyOf(graph);
  if (before?.topology === topology) return before;
  // A picture without edges has no order that is worth keeping.
  const kept = before?.routes.size === 0 && graph.links.length > 0 ? undefined : before;
  const placement: Placement = { cards: new Map(), frames: new Map(), linked: new Set() };
  for (const group of graph.groups) placeGroup(graph, group, kept, placement);
  placeAll(graph, kept, placement);
  placeOutside(graph, kept, placement);
  const { cards, frames } = placement;
  // Earlier links are routed first, so that they keep their lanes and labels.
  const order = new Map([...(kept?.routes.keys() ?? [])].map((id, index) => [id, index]));
  const age = ({ id }: { id: string }): number => order.get(id) ?? order.size;
  const routes = routesOf(
    [...graph.links].sort((a, b) => age(a) - age(b)),
    cards,
    [...frames.values()],
  );
  const bounds = around([...cards.values(), ...frames.values(), ...[...routes.values()].map((it) => it.label)]);
  return { ...placement, topology, routes, bounds };
}
