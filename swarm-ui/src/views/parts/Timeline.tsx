// Events as a short list, for the side of another view.

import type { JSX } from "preact";
import type { SwarmEvent } from "../../api/types.ts";
import { useCell } from "../../data/cell.ts";
import { events } from "../../data/events.ts";
import { useNodes } from "../../data/swarm.ts";
import { author, isRoutine, story } from "../../model/events.ts";
import { sentence } from "../../model/format.ts";
import { hostname } from "../../model/node.ts";
import { Card } from "../../ui/Page.tsx";
import { Await, Empty } from "../../ui/States.tsx";
import { Ago } from "../../ui/Time.tsx";
import { objectLink } from "./links.tsx";

export function eventKey(event: SwarmEvent): string {
  return `${event.timeNano} ${event.Actor.ID} ${event.Action} ${story(event).text}`;
}

export function EventObject({ event }: { event: SwarmEvent }): JSX.Element {
  // A node reports its name only after it has joined.
  const joined = useNodes().data?.find((it) => it.ID === event.Actor.ID && !event.Actor.Attributes?.name);
  const name = joined ? hostname(joined) : story(event).name;
  const to = event.Action !== "remove" && objectLink(event.Type, event.Actor.ID, name);
  return to ? (
    <a class="name" href={to}>
      {name}
    </a>
  ) : (
    <span class="name">{name}</span>
  );
}

function Entry({ event, withObject }: { event: SwarmEvent; withObject: boolean }): JSX.Element {
  const { text, tone } = story(event);
  const by = author(event);
  return (
    <li class={tone && `tone-${tone}`}>
      <div>
        {withObject && <EventObject event={event} />} {withObject ? text : sentence(text)}
      </div>
      <div class="muted">
        <Ago time={event.timeNano / 1e6} />
        {by && ` by ${by.name}`}
      </div>
    </li>
  );
}

/** The latest events without the routine ones, of one object if `id` is given. */
export function TimelineCard({ title, id, limit }: { title: string; id?: string; limit: number }): JSX.Element {
  const list = (all: SwarmEvent[]): JSX.Element => {
    const shown = all.filter((it) => (!id || it.Actor.ID === id) && !isRoutine(it)).slice(0, limit);
    if (shown.length === 0) return <Empty icon="events" title="No recent events" />;
    return (
      <ol class="timeline">
        {shown.map((event) => (
          <Entry key={eventKey(event)} event={event} withObject={!id} />
        ))}
      </ol>
    );
  };
  return (
    <Card title={title} actions={<a href={id ? `#/events?q=${id}` : "#/events"}>All events</a>}>
      <Await loaded={useCell(events)} what="the events">
        {list}
      </Await>
    </Card>
  );
}
