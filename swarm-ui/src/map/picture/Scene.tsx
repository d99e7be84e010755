// What is on the map, from the back to the front: frames, lines, labels and cards. Only the lines are
// SVG. The rest is HTML, so that long names are cut by the browser and controls are real buttons.

import type { JSX } from "preact";
import { setQuery } from "../../router.ts";
import { Icon } from "../../ui/Icon.tsx";
import { StatusIcon } from "../../ui/Status.tsx";
import type { Graph } from "../graph/graph.ts";
import { listing, type Scope, selecting } from "../graph/options.ts";
import { type Card, type Link, nameOf } from "../graph/parties.ts";
import { bothWays, caption, describe, isProblem, type Traffic } from "../graph/traffic.ts";
import type { Box } from "../layout/geometry.ts";
import type { Layout } from "../layout/layout.ts";
import { MOST_LABELS, type Route } from "../layout/route.ts";
import { PartyIcon, TONES } from "../Mark.tsx";

export interface SceneProps {
  graph: Graph;
  layout: Layout;
  scope: Scope;
  /** The IDs of a card, a link or a frame: the selected one, the one under the pointer, and the one that Tab reaches. */
  selected: string | undefined;
  pointed: string | undefined;
  tabStop: string | undefined;
}

export const frameId = (group: string): string => `frame:${group}`;
const at = ({ x, y, width, height }: Box): string => `left:${x}px;top:${y}px;width:${width}px;height:${height}px`;
const selectLink = ({ from, to }: Link): void => setQuery(selecting({ kind: "edge", from: from.id, to: to.id }));

function setOpen({ open, fold }: Scope, group: string, isOpen: boolean): void {
  setQuery({ open: listing(open, group, isOpen), fold: listing(fold, group, !isOpen) });
}

/** From 1.25 at 100 B/s to 4 at about 30 MB/s, in steps, so that a line does not tremble. */
function thickness({ rate }: Traffic): number {
  return 1.25 + Math.max(0, Math.min(Math.round(2 * Math.log10(bothWays(rate) / 100)), 11)) / 4;
}

function Line({ link, route, isLit }: { link: Link; route: Route; isLit: boolean }): JSX.Element {
  const { state, past } = link.traffic;
  return (
    // biome-ignore lint/a11y/noStaticElementInteractions: the label is the button of this edge
    <g
      class="map-line"
      data-id={link.id}
      data-state={state}
      data-past={past}
      data-lit={isLit}
      onClick={() => selectLink(link)}
    >
      <path class="map-halo" d={route.line} />
      <path class="map-stroke" d={route.line} stroke-width={isProblem(state) ? 2 : thickness(link.traffic)} />
      {isLit && state === "ok" && <path class="map-flow" d={route.line} />}
      <path class="map-arrow" d={route.arrow} />
    </g>
  );
}

function LabelText({ traffic }: { traffic: Traffic }): JSX.Element {
  const [ports, figure] = caption(traffic);
  return (
    <>
      <span>{ports}</span>{" "}
      <b>
        {isProblem(traffic.state) && <StatusIcon tone={TONES[traffic.state]} />}
        {figure}
      </b>
    </>
  );
}

function CardText({ card }: { card: Card }): JSX.Element {
  return (
    <>
      <PartyIcon card={card} />
      <span class="map-card-text">
        <b>{card.title}</b>{" "}
        <span>
          {card.tone && <StatusIcon tone={card.tone} />}
          {card.detail}
        </span>
      </span>
    </>
  );
}

export function Scene({ graph, layout, scope, selected, pointed, tabStop }: SceneProps): JSX.Element {
  const isLit = ({ id, from, to }: Link): boolean =>
    [selected, pointed].some((it) => it === id || it === from.id || it === to.id);
  const isDense = graph.links.length > MOST_LABELS;
  const hasLabel = (link: Link, { crowded }: Route): boolean => {
    const isInner = link.from.stack !== undefined && link.from.stack === link.to.stack;
    return link.id === selected || link.id === pointed || (!crowded && (!isDense || isInner || isLit(link)));
  };
  const control = (id: string) => ({ "data-id": id, tabIndex: id === tabStop ? 0 : -1 });
  const drawn = graph.links.flatMap((link) => {
    const route = layout.routes.get(link.id);
    return route ? [{ link, route, isLit: isLit(link), isUrgent: isProblem(link.traffic.state) }] : [];
  });
  const layer = (it: (typeof drawn)[number]): number => 2 * Number(it.isLit) + Number(it.isUrgent);
  return (
    <div class="map-scene" data-dense={isDense} data-pointed={graph.cards.some(({ id }) => id === pointed)}>
      {graph.groups.map(({ id, title }) => {
        const box = layout.frames.get(id);
        return (
          box && (
            <div key={id} class="map-frame" style={at(box)}>
              <button
                type="button"
                {...control(frameId(id))}
                aria-expanded
                title="Fold"
                onClick={() => setOpen(scope, id, false)}
              >
                <Icon name="stack" />
                <span>{title}</span>
              </button>
            </div>
          )
        );
      })}
      <svg class="map-lines" aria-hidden="true">
        {drawn
          .toSorted((a, b) => layer(a) - layer(b))
          .map((it) => (
            <Line key={it.link.id} link={it.link} route={it.route} isLit={it.isLit} />
          ))}
      </svg>
      {drawn.map(({ link, route, isLit, isUrgent }) => (
        <button
          key={link.id}
          type="button"
          class="map-label"
          style={at(route.label)}
          {...control(link.id)}
          data-state={link.traffic.state}
          data-past={link.traffic.past}
          data-lit={isLit}
          data-quiet={!isUrgent && !hasLabel(link, route)}
          aria-label={`${nameOf(link)}, ${describe(link.traffic)}`}
          aria-pressed={link.id === selected}
          onClick={() => selectLink(link)}
        >
          <LabelText traffic={link.traffic} />
        </button>
      ))}
      {graph.cards.map((card) => {
        const [box, isGroup] = [layout.cards.get(card.id), card.kind === "group"];
        const select = (): void => setQuery(selecting({ kind: "party", id: card.id }));
        return (
          box && (
            <button
              key={card.id}
              type="button"
              class="map-card"
              style={at(box)}
              {...control(card.id)}
              data-kind={card.kind}
              data-tone={card.tone}
              title={card.name}
              aria-label={`${card.name}, ${card.detail}`}
              aria-expanded={isGroup ? false : undefined}
              aria-pressed={isGroup ? undefined : card.id === selected}
              onClick={isGroup ? () => setOpen(scope, card.id, true) : select}
            >
              <CardText card={card} />
            </button>
          )
        );
      })}
    </div>
  );
}
