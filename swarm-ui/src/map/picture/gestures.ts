// Pan and zoom by mouse, wheel and fingers.

import { mean, type Point } from "../layout/geometry.ts";
import { panned, type Viewport, zoomed } from "./viewport.ts";

/** A pointer that has moved less has clicked. */
const DRAG_PIXELS = 5;
const WHEEL_LINE_PIXELS = 20;

/** The middle of the pointers, and how far they are apart. */
function grip(pointers: Map<number, Point>): Point & { reach: number } {
  const all = [...pointers.values()];
  const [x, y] = [mean(all.map((it) => it.x)), mean(all.map((it) => it.y))];
  return { x, y, reach: mean(all.map((it) => Math.hypot(it.x - x, it.y - y))) };
}

/** Listens until the returned function is called. */
export function followGestures(element: HTMLElement, move: (change: (view: Viewport) => Viewport) => void): () => void {
  const stop = new AbortController();
  const { signal } = stop;
  const pointers = new Map<number, Point>();
  let travelled = 0;
  const pointOf = ({ clientX, clientY }: MouseEvent): Point => {
    const { left, top } = element.getBoundingClientRect();
    return { x: clientX - left, y: clientY - top };
  };
  const onDown = (event: PointerEvent): void => {
    if (pointers.size === 0) travelled = 0;
    if (event.button === 0) pointers.set(event.pointerId, pointOf(event));
  };
  const onMove = (event: PointerEvent): void => {
    if (!pointers.has(event.pointerId)) return;
    const before = grip(pointers);
    const after = grip(pointers.set(event.pointerId, pointOf(event)));
    const by = { x: after.x - before.x, y: after.y - before.y };
    travelled += Math.hypot(by.x, by.y);
    if (travelled < DRAG_PIXELS) return;
    move((view) => zoomed(panned(view, by), before.reach > 0 ? after.reach / before.reach : 1, after));
  };
  const onUp = (event: PointerEvent): void => void pointers.delete(event.pointerId);
  const onWheel = (event: WheelEvent): void => {
    event.preventDefault();
    const pixels = event.deltaY * (event.deltaMode === WheelEvent.DOM_DELTA_PIXEL ? 1 : WHEEL_LINE_PIXELS);
    // A pinch on a touchpad arrives as a slow wheel with the control key.
    move((view) => zoomed(view, Math.exp(-pixels / (event.ctrlKey ? 100 : 600)), pointOf(event)));
  };
  // The end of a drag is no click. A click by the keyboard has no `detail`.
  const onClick = (event: MouseEvent): void => {
    if (event.detail > 0 && travelled >= DRAG_PIXELS) event.stopPropagation();
  };
  element.addEventListener("pointerdown", onDown, { signal });
  element.addEventListener("wheel", onWheel, { signal, passive: false });
  element.addEventListener("click", onClick, { signal, capture: true });
  addEventListener("pointermove", onMove, { signal });
  addEventListener("pointerup", onUp, { signal });
  addEventListener("pointercancel", onUp, { signal });
  return () => stop.abort();
}
