// The map as a picture that can be moved and explored, by pointer and by keyboard.

import type { JSX } from "preact";
import { useLayoutEffect, useMemo, useRef, useState } from "preact/hooks";
import { Icon } from "../../ui/Icon.tsx";
import type { Graph } from "../graph/graph.ts";
import type { Options, Selection } from "../graph/options.ts";
import { covers } from "../graph/parties.ts";
import { isProblem } from "../graph/traffic.ts";
import { type Box, CARD, PADDING, type Point } from "../layout/geometry.ts";
import { type Layout, layoutOf } from "../layout/layout.ts";
import { frameId, Scene } from "./Scene.tsx";
import { type Camera, useViewport } from "./useViewport.ts";
import { neighbour, panned } from "./viewport.ts";
import "./picture.css";

const ZOOM_STEP = 1.25;
const PAN_STEP = 80;
const DIRECTIONS: Record<string, Point> = {
  ArrowLeft: { x: -1, y: 0 },
  ArrowRight: { x: 1, y: 0 },
  ArrowUp: { x: 0, y: -1 },
  ArrowDown: { x: 0, y: 1 },
};
const LEGEND = [
  ["ok", "traffic"],
  ["idle", "idle"],
  ["audited", "audited"],
  ["denied", "dropped or denied"],
] as const;

/** The boxes of all that can have the focus. */
function controlsOf({ cards, routes, frames }: Layout): Map<string, Box> {
  const boxes = new Map([...cards].sort(([, a], [, b]) => a.x - b.x || a.y - b.y));
  for (const [id, { label }] of routes) boxes.set(id, label);
  for (const [id, frame] of frames) boxes.set(frameId(id), { ...frame, width: CARD.width, height: PADDING.top });
  return boxes;
}

/** The card or link that stands for a selection, which may be within a folded group. */
function drawnAs(selection: Selection | undefined, { links, pairs }: Graph): string | undefined {
  if (selection?.kind !== "edge") return selection?.id;
  const pair = pairs.find(({ from, to }) => covers(selection.from, from) && covers(selection.to, to));
  return pair && links.find(({ from, to }) => covers(from.id, pair.from) && covers(to.id, pair.to))?.id;
}

function idOf({ target }: Event): string | undefined {
  return (target instanceof Element && target.closest("[data-id]")?.getAttribute("data-id")) || undefined;
}

function Controls({ camera, onRearrange }: { camera: Camera; onRearrange: () => void }): JSX.Element {
  const buttons = [
    ["minus", "Zoom out (-)", () => camera.zoom(1 / ZOOM_STEP)],
    ["plus", "Zoom in (+)", () => camera.zoom(ZOOM_STEP)],
    ["fit", "Fit to the window (0)", camera.fit],
    ["overview", "Rearrange", onRearrange],
  ] as const;
  return (
    <div class="map-controls">
      {buttons.map(([icon, label, act]) => (
        <button key={icon} type="button" class="button quiet icon-only" aria-label={label} title={label} onClick={act}>
          <Icon name={icon} />
        </button>
      ))}
    </div>
  );
}

function Legend(): JSX.Element {
  return (
    <div class="map-legend" aria-hidden="true">
      {LEGEND.map(([state, text]) => (
        <span key={state}>
          <svg class="map-line" data-state={state} viewBox="0 0 22 4" aria-hidden="true">
            <path class="map-stroke" d="M1 2h21" stroke-width="2" />
          </svg>
          {text}
        </span>
      ))}
    </div>
  );
}

export function Picture({ graph, options: { scope, selection } }: { graph: Graph; options: Options }): JSX.Element {
  const host = useRef<HTMLDivElement>(null);
  const last = useRef<Layout>(undefined);
  const [arrangement, setArrangement] = useState(0);
  const layout = useMemo(() => layoutOf(graph, last.current), [graph, arrangement]);
  last.current = layout;
  const boxes = useMemo(() => controlsOf(layout), [layout]);
  const [pointed, setPointed] = useState<string>();
  const [focused, setFocused] = useState<string>();
  const selected = drawnAs(selection, graph);
  const tabStop = [focused, selected, ...boxes.keys()].find((id) => id && boxes.has(id));
  const problem = graph.links.find(({ traffic }) => isProblem(traffic.state))?.id;
  const camera = useViewport(host, {
    bounds: layout.bounds,
    selected: boxes.get(selected ?? ""),
    urgent: boxes.get(problem ?? ""),
  });

  const focus = (id: string | undefined): void => {
    host.current
      ?.querySelector<HTMLElement>(`button[data-id="${CSS.escape(id ?? "")}"]`)
      ?.focus({ preventScroll: true });
  };
  // A group's card and its frame replace each other, and the focus passes between them.
  useLayoutEffect(() => {
    if (!focused || boxes.has(focused) || document.activeElement !== document.body) return;
    focus(boxes.has(frameId(focused)) ? frameId(focused) : focused.replace(frameId(""), ""));
  }, [boxes]);
  const onKeyDown = (event: KeyboardEvent): void => {
    const [direction, from] = [DIRECTIONS[event.key], boxes.get(idOf(event) ?? "")];
    if (event.ctrlKey || event.metaKey || event.altKey) return;
    if (direction && event.shiftKey) {
      camera.move((view) => panned(view, { x: -direction.x * PAN_STEP, y: -direction.y * PAN_STEP }));
    } else if (direction && from) focus(neighbour(boxes, from, direction));
    else if (event.key === "+" || event.key === "=") camera.zoom(ZOOM_STEP);
    else if (event.key === "-") camera.zoom(1 / ZOOM_STEP);
    else if (event.key === "0") camera.fit();
    else return;
    event.preventDefault();
  };
  const onFocusIn = (event: FocusEvent): void => {
    const [id, box] = [idOf(event), boxes.get(idOf(event) ?? "")];
    setFocused(id);
    if (!box || !(event.target instanceof Element) || !event.target.matches(":focus-visible")) return;
    setPointed(id);
    camera.reveal(box);
  };
  const rearrange = (): void => {
    last.current = undefined;
    camera.reset();
    setArrangement(arrangement + 1);
  };

  // A pan or a zoom changes one transform, and draws nothing again.
  const scene = useMemo(
    () => <Scene {...{ graph, layout, scope, selected, pointed, tabStop }} />,
    [graph, layout, selected, pointed, tabStop],
  );
  const { x, y, zoom } = camera.view;
  return (
    <div class="map-picture">
      {/* biome-ignore lint/a11y/useSemanticElements: a fieldset is for forms */}
      <div
        ref={host}
        class="map-viewport"
        role="group"
        aria-label="Traffic map"
        aria-describedby="map-keys"
        onKeyDown={onKeyDown}
        onFocusIn={onFocusIn}
        onFocusOut={() => setPointed(undefined)}
        onPointerOver={(event) => event.pointerType === "mouse" && event.buttons === 0 && setPointed(idOf(event))}
        onPointerLeave={() => setPointed(undefined)}
      >
        <div class="map-origin" style={{ transform: `translate(${x}px, ${y}px) scale(${zoom})` }}>
          {scene}
        </div>
      </div>
      <p id="map-keys" class="map-keys">
        Arrow keys go to the next party or edge, and Enter opens it. Shift and an arrow pan, + and - zoom, and 0 fits.
      </p>
      <Legend />
      <Controls camera={camera} onRearrange={rearrange} />
    </div>
  );
}
