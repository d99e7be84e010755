// The curves of the edges and the places of their labels. An edge runs from side to side, and changes
// its height only in the gutters. Where one card is above the other and nothing is in between, it may
// run from the bottom of one to the top of the other instead.

import type { Link } from "../graph/parties.ts";
import { bend, type Curve, pointAt, samples, touches } from "./curve.ts";
import {
  type Box,
  CARD,
  centre,
  columnOf,
  GAP,
  GUTTER,
  LABEL,
  overlap,
  PADDING,
  PITCH,
  type Point,
} from "./geometry.ts";
import { Columns } from "./lanes.ts";

const ARROW = 8;
/** Between two ends on a card's left or right side, and on its top or bottom. */
const SPACING = { x: 10, y: 22 } as const;
/** More ends than this on one side join in one point. */
const MOST_ENDS = 4;
/** With more links than this, those between stacks show their labels only when they stand out. */
export const MOST_LABELS = 48;
/** About as wide as a short name of a stack with its icon. */
const TITLE_WIDTH = 60;

export interface Route {
  /** SVG paths. */
  line: string;
  arrow: string;
  label: Box;
  /** Whether the label has found no free place. */
  crowded: boolean;
}

/** Where an edge meets a card. It leaves the card along the axis, in the direction of the sign. */
interface End extends Point {
  card: Box;
  /** The next point of the edge. */
  next: Point;
  axis: "x" | "y";
  sign: 1 | -1;
}

type Ends = readonly [End, End];

function endAt(card: Box, other: Box, axis: End["axis"], sign: End["sign"]): End {
  const point = centre(card);
  point[axis] += (sign * (axis === "x" ? card.width : card.height)) / 2;
  return { ...point, card, next: centre(other), axis, sign };
}

function sideways(from: Box, to: Box): Ends {
  const columns = columnOf(to) - columnOf(from);
  return [endAt(from, to, "x", columns < 0 ? -1 : 1), endAt(to, from, "x", columns > 0 ? -1 : 1)];
}

/** Within a column, or between frames. */
function upright(from: Box, to: Box, cards: readonly Box[], frames: readonly Box[]): Ends | undefined {
  const columns = Math.abs(columnOf(to) - columnOf(from));
  const [own, others] = [frames.find((it) => overlap(it, from)), frames.find((it) => overlap(it, to))];
  const room = Math.max(to.y - from.y - from.height, from.y - to.y - to.height);
  const isBetweenFrames = own && others && own !== others && columns <= 2;
  if (room < 2 * GAP || (columns > 0 && !isBetweenFrames)) return undefined;
  const isDown = to.y > from.y;
  const ends = [endAt(from, to, "y", isDown ? 1 : -1), endAt(to, from, "y", isDown ? -1 : 1)] as const;
  // A card in a frame's first column has the frame's title above its middle.
  const [lower, frame] = isDown ? [to, others] : [from, own];
  if (frame?.x === lower.x - PADDING.side) for (const end of ends) end.x += CARD.width / 5;
  const obstacles = [
    ...cards.filter((it) => it !== from && it !== to),
    ...frames.map((it) => (it === own || it === others ? { ...it, width: TITLE_WIDTH, height: PADDING.top / 2 } : it)),
  ];
  const points = samples(bend(...ends, "y"));
  return obstacles.some((box) => touches(points, box, GAP / 2)) ? undefined : ends;
}

/** Spreads the ends on each side of a card, in the order in which they do not cross. */
function spread(ends: readonly End[]): void {
  const sides = new Map<string, End[]>();
  for (const end of ends) {
    const key = `${end.x} ${end.y}`;
    sides.set(key, [...(sides.get(key) ?? []), end]);
  }
  for (const side of [...sides.values()].filter((it) => it.length <= MOST_ENDS)) {
    const along = side[0]?.axis === "x" ? "y" : "x";
    side.sort((a, b) => a.next[along] - b.next[along]);
    for (const [index, end] of side.entries()) end[along] += (index - (side.length - 1) / 2) * SPACING[end.axis];
  }
}

function curvesOf([from, to]: Ends, columns: Columns): Curve[] {
  const last = { x: to.x, y: to.y, [to.axis]: to[to.axis] + to.sign * ARROW };
  if (from.axis === "y") return [bend(from, last, "y")];
  if (from.sign === to.sign) {
    const x = from.x + GUTTER * 0.68;
    const loop = from.card === to.card ? LABEL.height : 0;
    return [[from, { x, y: from.y - loop }, { x, y: to.y + loop }, last]];
  }
  const first = columnOf(from.card);
  const length = Math.abs(columnOf(to.card) - first) - 1;
  const crossed = Array.from({ length }, (_, index) => first + from.sign * (index + 1));
  const lanes = columns.cross(crossed, [from, to]).flatMap((y, index) => {
    const left = (crossed[index] ?? 0) * PITCH;
    const sides = [left, left + CARD.width].map((x) => ({ x, y }));
    return from.sign > 0 ? sides : sides.reverse();
  });
  return [...lanes, last].map((end, index) => bend(lanes[index - 1] ?? from, end, "x"));
}

/** The places that a label may have, from the middle of its edge outwards. */
function placesOn(curves: readonly Curve[]): Box[] {
  const off = (curve: Curve): number => Math.abs(curves.indexOf(curve) - (curves.length - 1) / 2);
  const middleFirst = curves.toSorted((a, b) => off(a) - off(b)).slice(0, 5);
  return [0.5, 0.6, 0.4, 0.68, 0.32].flatMap((t) =>
    middleFirst.map((curve) => {
      const { x, y } = pointAt(curve, t);
      return { x: Math.round(x - LABEL.width / 2), y: Math.round(y - LABEL.height / 2), ...LABEL };
    }),
  );
}

function draw(curves: readonly Curve[], [from, to]: Ends): Pick<Route, "line" | "arrow"> {
  const text = ({ x, y }: Point): string => `${x.toFixed(1)} ${y.toFixed(1)}`;
  const back = to.sign * (ARROW + 1);
  return {
    line: `M${text(from)}${curves.map(([, ...rest]) => `C${rest.map(text).join(" ")}`).join("")}`,
    arrow: `M${text(to)}l${to.axis === "x" ? `${back} -4.5v9` : `-4.5 ${back}h9`}z`,
  };
}

/** The routes by the IDs of the links. Earlier links have the first choice of lanes and labels. */
export function routesOf(links: readonly Link[], byId: Map<string, Box>, frames: readonly Box[]): Map<string, Route> {
  const cards = [...byId.values()];
  const all = links.flatMap(({ id, ...link }) => {
    const [from, to] = [byId.get(link.from.id), byId.get(link.to.id)];
    return from && to ? [{ id, ends: upright(from, to, cards, frames) ?? sideways(from, to) }] : [];
  });
  // A draft shows from where each edge arrives, which need not be where its other card is.
  const draft = new Columns(cards, frames);
  for (const { ends } of all) {
    const [first, ...rest] = curvesOf(ends, draft);
    const last = rest.at(-1);
    if (first && last) [ends[0].next, ends[1].next] = [first[3], last[0]];
  }
  spread(all.flatMap(({ ends }) => ends));
  const columns = new Columns(cards, frames);
  const drawn = all.map((it) => ({ ...it, curves: curvesOf(it.ends, columns) }));
  const lines = links.length > MOST_LABELS ? [] : drawn.map(({ curves }) => curves.flatMap(samples));
  // A label that covers another edge could be taken for that one's.
  const covered = (box: Box): number => lines.filter((points) => touches(points, box)).length;
  const occupied = [...cards];
  const routes = new Map<string, Route>();
  for (const { id, ends, curves } of drawn) {
    const places = placesOn(curves);
    const free = places.filter((box) => !occupied.some((other) => overlap(box, other)));
    const counts = free.map(covered);
    const best = free[counts.indexOf(Math.min(...counts))];
    if (best) occupied.push(best);
    const label = best ?? places[0];
    if (label) routes.set(id, { ...draw(curves, ends), label, crowded: !best });
  }
  return routes;
}
