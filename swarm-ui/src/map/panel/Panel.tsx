// The details of the selected edge or party. It stays open when its traffic leaves the window.

import type { ComponentChildren, JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { href, setQuery } from "../../router.ts";
import { Icon } from "../../ui/Icon.tsx";
import { Status } from "../../ui/Status.tsx";
import { titleOf } from "../graph/graph.ts";
import { listing, type Options, type Selection, selecting } from "../graph/options.ts";
import { type Card, covers, type Link, nameOf, type World } from "../graph/parties.ts";
import { bothWays, byteRate, isProblem, trafficOf, urgency } from "../graph/traffic.ts";
import { PartyIcon, StateText } from "../Mark.tsx";
import type { Observed } from "../useTraffic.ts";
import { Charts } from "./Charts.tsx";
import { Figures } from "./Figures.tsx";
import { Reasons } from "./Reasons.tsx";
import "./panel.css";

const MOST_PAIRS = 50;

interface Props {
  observed: Observed;
  options: Options;
  selection: Selection;
}

/** A group, or a party that has gone, has only its ID. */
function nameById(world: World, id: string): string {
  return world.parties.get(id)?.name ?? (id.startsWith("outside") ? "outside" : titleOf(id).replace(/^\w+:/, ""));
}

function Shell(props: { name: string; title: ComponentChildren; children: ComponentChildren }): JSX.Element {
  const panel = useRef<HTMLElement>(null);
  // The focus moves into the panel, and returns to where it came from.
  useLayoutEffect(() => {
    const opener = document.activeElement;
    panel.current?.focus({ preventScroll: true });
    return () => {
      if (opener instanceof HTMLElement) opener.focus({ preventScroll: true });
    };
  }, []);
  return (
    <aside ref={panel} class="map-panel" aria-label={props.name} tabIndex={-1}>
      <header>
        <h2>{props.title}</h2>
        <button
          type="button"
          class="button quiet icon-only"
          aria-label="Close the panel"
          onClick={() => setQuery(selecting(undefined))}
        >
          <Icon name="close" />
        </button>
      </header>
      {props.children}
    </aside>
  );
}

function Pairs({ title, pairs, name }: { title: string; pairs: Link[]; name: (pair: Link) => string }): JSX.Element {
  const rank = ({ traffic }: Link): number => (isProblem(traffic.state) ? urgency(traffic.state) : 0);
  const first = pairs.toSorted((a, b) => rank(b) - rank(a)).slice(0, MOST_PAIRS);
  return (
    <section>
      <h3>{title}</h3>
      {pairs.length === 0 && <p class="muted">There is no traffic in this window.</p>}
      <ul class="map-pairs">
        {first.map((pair) => (
          <li key={pair.id}>
            <button
              type="button"
              onClick={() => setQuery(selecting({ kind: "edge", from: pair.from.id, to: pair.to.id }))}
            >
              <span>
                {name(pair)} <span class="muted">{pair.traffic.ports.slice(0, 3).join(", ")}</span>
              </span>
              {pair.traffic.state === "ok" ? (
                byteRate(bothWays(pair.traffic.rate))
              ) : (
                <StateText traffic={pair.traffic} />
              )}
            </button>
          </li>
        ))}
      </ul>
      {pairs.length > MOST_PAIRS && <p class="muted">The table has {pairs.length - MOST_PAIRS} more.</p>}
    </section>
  );
}

function EdgePanel({
  observed: { world, matrix },
  options,
  from,
  to,
}: Props & { from: string; to: string }): JSX.Element {
  const pairs = world.pairs.filter((pair) => covers(from, pair.from) && covers(to, pair.to));
  const pair = pairs.find((it) => it.from.id === from && it.to.id === to);
  const traffic = trafficOf(pairs.flatMap(({ edges }) => edges));
  const [source, destination] = [nameById(world, from), nameById(world, to)];
  const title = (
    <>
      {source} <Icon name="arrow" />
      <span class="sr-only">to</span> {destination}
    </>
  );
  return (
    <Shell name={`${source} to ${destination}`} title={title}>
      <p class="map-panel-state">
        <StateText traffic={traffic} />
        <span class="muted">{traffic.ports.slice(0, 6).join(", ")}</span>
      </p>
      {pair ? (
        <>
          <Reasons pair={pair} />
          <Charts pair={pair} since={options.since} />
          <Figures pair={pair} seconds={matrix.Window} />
        </>
      ) : (
        <Pairs title="Edges" pairs={pairs} name={nameOf} />
      )}
    </Shell>
  );
}

function pageOf({ kind, name, tone }: Card): string | undefined {
  if (kind === "node") return href.node(name);
  return kind === "service" && tone ? href.service(name) : undefined;
}

function PartyPanel({ observed: { world }, options: { scope }, id }: Props & { id: string }): JSX.Element {
  const [card, name] = [world.parties.get(id), nameById(world, id)];
  const page = card && pageOf(card);
  const hide = (): void => setQuery({ hide: listing(scope.hide, id, true), ...selecting(undefined) });
  const title = (
    <>
      {card && <PartyIcon card={card} />} {name}
    </>
  );
  return (
    <Shell name={name} title={title}>
      <p class="map-panel-state">{card?.tone ? <Status tone={card.tone}>{card.detail}</Status> : card?.detail}</p>
      <div class="map-panel-actions">
        {page && (
          <a class="button" href={page}>
            Open the {card.kind}
          </a>
        )}
        {card?.stack && card.stack !== scope.stack && (
          <button type="button" class="button" onClick={() => setQuery({ stack: card.stack })}>
            Only its stack
          </button>
        )}
        <button type="button" class="button" onClick={hide}>
          Hide
        </button>
      </div>
      <Pairs title="Inbound" pairs={world.pairs.filter(({ to }) => to.id === id)} name={({ from }) => from.name} />
      <Pairs title="Outbound" pairs={world.pairs.filter(({ from }) => from.id === id)} name={({ to }) => to.name} />
    </Shell>
  );
}

export function Panel(props: Props): JSX.Element {
  const { selection } = props;
  if (selection.kind === "party") return <PartyPanel key={selection.id} {...props} id={selection.id} />;
  return <EdgePanel key={`${selection.from} ${selection.to}`} {...props} from={selection.from} to={selection.to} />;
}
