// The viewport of the picture. Until the user moves it, it keeps the whole map in sight.

import type { RefObject } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Box } from "../layout/geometry.ts";
import { followGestures } from "./gestures.ts";
import { closeUp, fitted, revealing, type Size, type Viewport, zoomed } from "./viewport.ts";

/** A map that would have to be smaller to fit is first shown in part. */
const LEAST_LEGIBLE = 0.5;
const LEGIBLE = 0.75;

export interface Camera {
  view: Viewport;
  move: (change: (view: Viewport) => Viewport) => void;
  zoom: (factor: number) => void;
  reveal: (box: Box) => void;
  fit: () => void;
  /** Starts over, as for a new picture. */
  reset: () => void;
}

interface Subjects {
  bounds: Box;
  selected: Box | undefined;
  /** What to show first if nothing is selected, and not everything can be read at once. */
  urgent: Box | undefined;
}

/** The viewport that follows a change of the map or of the window, while the user has not moved it. */
function following(view: Viewport | undefined, { bounds, selected, urgent }: Subjects, size: Size): Viewport {
  if (view && revealing(view, bounds, size) === view) return view;
  const whole = fitted(bounds, size);
  if (whole.zoom >= (selected ? LEGIBLE : LEAST_LEGIBLE)) return whole;
  return view ?? closeUp(selected ?? urgent ?? bounds, bounds, LEGIBLE, size);
}

export function useViewport(host: RefObject<HTMLElement | null>, subjects: Subjects): Camera {
  const { bounds, selected } = subjects;
  const [size, setSize] = useState<Size>({ width: 0, height: 0 });
  const [, redraw] = useState({});
  const { current } = useRef<{ view?: Viewport; isMoved: boolean; size: Size }>({ isMoved: false, size });
  const isResized = current.size !== size;
  let view = current.view;
  if (!view || !current.isMoved) view = following(isResized ? undefined : view, subjects, size);
  // The panel that opens must not cover what it is about.
  else if (isResized && selected) view = revealing(view, selected, size);
  Object.assign(current, { view, size });
  const move: Camera["move"] = (change) => {
    const next = current.view && change(current.view);
    if (next === current.view) return;
    Object.assign(current, { view: next, isMoved: true });
    redraw({});
  };
  useLayoutEffect(() => {
    const element = host.current;
    if (!element) return undefined;
    const measure = (): void => {
      const { clientWidth: width, clientHeight: height } = element;
      setSize((before) => (before.width === width && before.height === height ? before : { width, height }));
    };
    measure();
    const observer = new ResizeObserver(measure);
    observer.observe(element);
    const stop = followGestures(element, move);
    return () => {
      observer.disconnect();
      stop();
    };
  }, []);
  return {
    view,
    move,
    zoom: (factor) => move((it) => zoomed(it, factor, { x: size.width / 2, y: size.height / 2 })),
    reveal: (box) => move((it) => revealing(it, box, current.size)),
    fit: () => move(() => fitted(bounds, size)),
    reset: () => Object.assign(current, { view: undefined, isMoved: false }),
  };
}
