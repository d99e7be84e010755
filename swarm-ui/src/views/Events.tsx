// What has changed in the swarm, and who did it.

import type { JSX } from "preact";
import type { SwarmEvent } from "../api/types.ts";
import { useCell } from "../data/cell.ts";
import { events } from "../data/events.ts";
import { author, isDecision, story } from "../model/events.ts";
import { clock, sentence } from "../model/format.ts";
import { matches } from "../model/search.ts";
import { setQuery, useRoute } from "../router.ts";
import { SearchField, Segmented } from "../ui/Controls.tsx";
import { Icon, type IconName } from "../ui/Icon.tsx";
import { Card, PageHeader } from "../ui/Page.tsx";
import { Await, Empty } from "../ui/States.tsx";
import { StatusIcon } from "../ui/Status.tsx";
import { type Column, Table } from "../ui/Table.tsx";
import { EventObject, eventKey } from "./parts/Timeline.tsx";

const ICONS: Record<string, IconName> = {
  service: "service",
  node: "node",
  network: "network",
  volume: "volume",
  secret: "secret",
  config: "config",
  user: "user",
};

const SHOW = [
  ["", "All"],
  ["people", "By people"],
] as const;

function What({ event }: { event: SwarmEvent }): JSX.Element {
  const { text, tone } = story(event);
  return (
    <span class="event-text">
      {tone && <StatusIcon tone={tone} />}
      {sentence(text)}
    </span>
  );
}

function Who({ event }: { event: SwarmEvent }): JSX.Element {
  const by = author(event);
  if (!by?.isPerson) return <span class="muted">{by?.name ?? "unknown"}</span>;
  return (
    <span class="inline">
      <Icon name="user" />
      {by.name}
    </span>
  );
}

const COLUMNS: Column<SwarmEvent>[] = [
  { title: "Time", cell: (it) => <span class="muted num">{clock(it.timeNano / 1e6)}</span> },
  {
    title: "Object",
    cell: (it) => (
      <span class="inline" title={it.Type}>
        <Icon name={ICONS[it.Type] ?? "globe"} />
        <span class="sr-only">{it.Type}</span>
        <EventObject event={it} />
      </span>
    ),
  },
  { title: "Event", cell: (it) => <What event={it} /> },
  { title: "By", cell: (it) => <Who event={it} /> },
];

const DAY = new Intl.DateTimeFormat("en-GB", { dateStyle: "full" });
const DAYS = { of: (it: SwarmEvent): string => DAY.format(it.timeNano / 1e6), heading: (day: string): string => day };

export function EventsView(): JSX.Element {
  const { query } = useRoute();
  const [search, show] = [query.get("q") ?? "", query.get("show") ?? ""];
  const isWanted = (it: SwarmEvent): boolean =>
    (!show || Boolean(author(it)?.isPerson)) &&
    (it.Actor.ID === search ||
      matches(search, it.Type, isDecision(it) ? it.Action : "", story(it).name, story(it).text, author(it)?.name));
  const list = (all: SwarmEvent[]): JSX.Element => {
    const rows = all.filter(isWanted);
    if (rows.length > 0) return <Table label="Events" rows={rows} rowKey={eventKey} columns={COLUMNS} group={DAYS} />;
    return <Empty icon="events" title={all.length > 0 ? "No event matches" : "Nothing has happened yet"} />;
  };
  return (
    <>
      <PageHeader
        title="Events"
        meta="The swarm's last 1,000 changes, and its latest decisions. New ones appear as they happen."
      />
      <div class="toolbar">
        <SearchField label="Filter events" value={search} onInput={(q) => setQuery({ q })} />
        <Segmented<string> label="Show" value={show} options={SHOW} onChange={(it) => setQuery({ show: it })} />
      </div>
      <div class="events">
        <Card flush>
          <Await loaded={useCell(events)} what="the events">
            {list}
          </Await>
        </Card>
      </div>
    </>
  );
}
