// The live log of a service or a task, with a search and a download.

import type { JSX } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Task } from "../../api/types.ts";
import { useCell } from "../../data/cell.ts";
import { type Log, useLog } from "../../data/logs.ts";
import { isSilent, type Loaded } from "../../data/poll.ts";
import { useSession } from "../../data/session.ts";
import { clock, plural, sentence } from "../../model/format.ts";
import { asFile, KEPT_LINES, type LogLine, pattern } from "../../model/logs.ts";
import { refusal } from "../../model/roles.ts";
import { setQuery, useRoute } from "../../router.ts";
import { SearchField, Segmented } from "../../ui/Controls.tsx";
import { Icon } from "../../ui/Icon.tsx";
import { Card } from "../../ui/Page.tsx";
import { Await, Empty, Failed, Forbidden, Loading } from "../../ui/States.tsx";
import { Status } from "../../ui/Status.tsx";
import { useTaskName } from "../parts/links.tsx";

/** The search and the download cover all kept lines, but only the last of them are in the document. */
const SHOWN = 1000;
const COLOURS = 4;

const STREAMS = [
  ["", "All"],
  ["stdout", "stdout"],
  ["stderr", "stderr"],
] as const;

interface Props {
  /** `/services/ID` or `/tasks/ID`. */
  object: string;
  name: string;
  tasks: Loaded<Task[]>;
}

interface Source {
  name: string;
  colour: number;
}

function save(name: string, text: string): void {
  const link = document.createElement("a");
  link.href = URL.createObjectURL(new Blob([text], { type: "text/plain" }));
  link.download = name;
  link.click();
  setTimeout(() => URL.revokeObjectURL(link.href), 60_000);
}

function Line({ line, source, wanted }: { line: LogLine; source: Source; wanted?: RegExp }): JSX.Element {
  const parts = wanted ? line.text.split(wanted) : [line.text];
  return (
    <div class={line.isError ? "log-line stderr" : "log-line"}>
      <time title={line.time}>{line.time && clock(Date.parse(line.time))}</time>
      <span class={`log-source series-${source.colour}`}>{source.name}</span>
      <span>{parts.map((part, at) => (at % 2 ? <mark key={String(at)}>{part}</mark> : part))}</span>
    </div>
  );
}

function State({ log: { state, error }, isPaused }: { log: Log; isPaused: boolean }): JSX.Element {
  const hasNoReply = useCell(isSilent);
  if (error) return <Status tone="bad">Interrupted</Status>;
  if (state === "ended") return <Status tone="idle">Ended</Status>;
  if (hasNoReply) return <Status tone="warn">No reply</Status>;
  if (isPaused) return <Status tone="idle">Paused</Status>;
  return state === "live" ? <Status tone="ok">Live</Status> : <Status tone="busy">Connecting</Status>;
}

function NoLines({ log }: { log: Log }): JSX.Element {
  if (log.lines.length > 0) return <Empty icon="search" title="No line matches" />;
  if (log.error) return <Failed error={log.error} what="the log" />;
  if (log.state === "connecting") return <Loading what="the log" />;
  return <Empty icon="logs" title={log.state === "live" ? "Nothing has been logged yet" : "Nothing was logged"} />;
}

/** A task keeps its name in the log after the swarm has forgotten it. */
function useSources(tasks: readonly Task[]): (id: string) => Source {
  const nameOf = useTaskName();
  const [known] = useState(() => new Map<string, Source>());
  for (const [at, task] of tasks.entries()) {
    const colour = known.get(task.ID)?.colour ?? (((task.Slot ?? at + 1) - 1) % COLOURS) + 1;
    known.set(task.ID, { name: nameOf(task), colour });
  }
  return (id) => known.get(id) ?? { name: id.slice(0, 12), colour: 0 };
}

function Viewer({ object, name, tasks }: { object: string; name: string; tasks: Task[] }): JSX.Element {
  const { query } = useRoute();
  const [search, stream] = [query.get("q") ?? "", query.get("stream") ?? ""];
  const [tail] = useState(() => Math.max(10, Math.floor(KEPT_LINES / Math.max(tasks.length, 1))));
  const log = useLog(object, tail);
  const sourceOf = useSources(tasks);
  // While the user reads further up, the lines keep still.
  const [frozen, setFrozen] = useState<readonly LogLine[]>();
  const box = useRef<HTMLDivElement>(null);
  const wanted = search ? pattern(search) : undefined;
  const all = frozen ?? log.lines;
  const lines = all.filter(
    (it) =>
      (!stream || it.isError === (stream === "stderr")) &&
      (!wanted || wanted.test(it.text) || sourceOf(it.taskId).name === search),
  );
  useLayoutEffect(() => {
    if (!frozen) box.current?.scrollTo(0, box.current.scrollHeight);
  });
  const onScroll = ({ currentTarget: it }: { currentTarget: HTMLElement }): void =>
    setFrozen(it.scrollHeight - it.scrollTop - it.clientHeight < 24 ? undefined : all);
  const download = (): void =>
    save(
      `${name}.log`,
      asFile(lines, (id) => sourceOf(id).name),
    );
  return (
    <section class="card console">
      <div class="toolbar">
        <SearchField label="Search the logs" value={search} onInput={(q) => setQuery({ q })} />
        <Segmented<string>
          label="Stream"
          value={stream}
          options={STREAMS}
          onChange={(it) => setQuery({ stream: it })}
        />
        <span class="toolbar-end muted num">
          {lines.length < all.length && `${lines.length.toLocaleString("en")} of `}
          {plural(all.length, "line")}
        </span>
        <State log={log} isPaused={Boolean(frozen)} />
        <button type="button" class="button" disabled={lines.length === 0} onClick={download}>
          <Icon name="download" />
          Download
        </button>
      </div>
      {/* biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll the log */}
      <div ref={box} class="log" role="log" aria-label="Logs" aria-live="off" tabIndex={0} onScroll={onScroll}>
        {lines.length > SHOWN && (
          <p class="log-cut">The search and the download also have {plural(lines.length - SHOWN, "earlier line")}.</p>
        )}
        {lines.slice(-SHOWN).map((line) => (
          <Line key={line.key} line={line} source={sourceOf(line.taskId)} wanted={wanted} />
        ))}
        {lines.length === 0 && <NoLines log={log} />}
      </div>
      {log.error && all.length > 0 && <p class="card-note">{sentence(log.error.message)}</p>}
      {frozen && (
        <button type="button" class="button primary log-follow" onClick={() => setFrozen(undefined)}>
          <Icon name="down" />
          Follow
        </button>
      )}
    </section>
  );
}

export function Logs({ object, name, tasks, serviceId }: Props & { serviceId?: string }): JSX.Element {
  const reason = refusal(useSession(), "logs", serviceId);
  if (reason) {
    return (
      <Card flush>
        <Forbidden reason={reason} />
      </Card>
    );
  }
  return (
    <Await loaded={tasks} what="the tasks">
      {(all) => <Viewer object={object} name={name} tasks={all} />}
    </Await>
  );
}
