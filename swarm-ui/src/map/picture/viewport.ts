// Which part of the map is on the screen. A point of the map is shown at `point * zoom + (x, y)`.

import { type Box, centre, type Point } from "../layout/geometry.ts";

export interface Viewport extends Point {
  zoom: number;
}

export type Size = Pick<Box, "width" | "height">;

const ZOOM = { least: 0.1, most: 2.5, mostFitted: 1.15 } as const;
const MARGIN = 20;
/** The legend and the buttons cover so much at the bottom. */
const CONTROLS = 44;

function centred(point: Point, zoom: number, size: Size): Viewport {
  const [x, y] = [size.width / 2 - point.x * zoom, (size.height - CONTROLS) / 2 - point.y * zoom];
  return { x: Math.round(x), y: Math.round(y), zoom };
}

export function fitted(bounds: Box, size: Size): Viewport {
  const across = (size.width - 2 * MARGIN) / bounds.width;
  const down = (size.height - 2 * MARGIN - CONTROLS) / bounds.height;
  return centred(centre(bounds), Math.max(ZOOM.least, Math.min(across, down, ZOOM.mostFitted)), size);
}

/** A part of the map around a box, without more empty space than the map's edge needs. */
export function closeUp(box: Box, bounds: Box, zoom: number, size: Size): Viewport {
  const near = (axis: "x" | "y", length: keyof Size): number => {
    const slack = Math.max(0, bounds[length] - (size[length] - 2 * MARGIN - CONTROLS) / zoom) / 2;
    const middle = centre(bounds)[axis];
    return Math.max(middle - slack, Math.min(centre(box)[axis], middle + slack));
  };
  return centred({ x: near("x", "width"), y: near("y", "height") }, zoom, size);
}

/** The point of the screen stays over the same point of the map. */
export function zoomed(view: Viewport, factor: number, at: Point): Viewport {
  const zoom = Math.max(ZOOM.least, Math.min(view.zoom * factor, ZOOM.most));
  const scale = zoom / view.zoom;
  return { x: at.x - (at.x - view.x) * scale, y: at.y - (at.y - view.y) * scale, zoom };
}

export const panned = (view: Viewport, by: Point): Viewport => ({ ...view, x: view.x + by.x, y: view.y + by.y });

/** The least pan that shows the box, or `view` itself if it does already. */
export function revealing(view: Viewport, box: Box, size: Size): Viewport {
  const shift = (start: number, length: number, room: number): number => {
    if (start < 0) return MARGIN - start;
    return start + length > room ? room - MARGIN - start - length : 0;
  };
  const x = shift(box.x * view.zoom + view.x, box.width * view.zoom, size.width);
  const y = shift(box.y * view.zoom + view.y, box.height * view.zoom, size.height);
  return x === 0 && y === 0 ? view : panned(view, { x, y });
}

/** The ID of the nearest box in a direction, for the arrow keys. What lies off the line counts as farther. */
export function neighbour(boxes: Map<string, Box>, from: Box, direction: Point): string | undefined {
  let best: { id: string; distance: number } | undefined;
  for (const [id, box] of boxes) {
    const [x, y] = [centre(box).x - centre(from).x, centre(box).y - centre(from).y];
    const ahead = x * direction.x + y * direction.y;
    const distance = ahead + 2 * Math.abs(x * direction.y + y * direction.x);
    if (ahead > 0 && (!best || distance < best.distance)) best = { id, distance };
  }
  return best?.id;
}
