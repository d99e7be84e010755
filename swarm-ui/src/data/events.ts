// The tab's one event stream. It fills the timeline, reloads what has changed, and shows whether the agent is there.

import { type ApiError, filters, query } from "../api/client.ts";
import { lineReader } from "../api/lines.ts";
import { stream } from "../api/socket.ts";
import type { SwarmEvent } from "../api/types.ts";
import { isNotable, latest } from "../model/events.ts";
import { RELEASES } from "../model/release.ts";
import { Cell } from "./cell.ts";
import { invalidate, type Loaded } from "./poll.ts";
import { login, refreshSession } from "./session.ts";

const KEPT = 1000;
const BATCH_MS = 100;
const RETRY_MS = 2000;
/** Tasks' events need a leader. Without one, the stream goes without them for this long. */
const WITHOUT_TASKS_MS = 30_000;
const TYPES = ["service", "node", "network", "volume", "swarm", "secret", "config", "user"];

const PROBLEMS = "/swarm.v1/problems";
const AFFECTED: Record<string, string[]> = {
  task: ["/tasks", "/services", PROBLEMS],
  service: ["/tasks", "/services", PROBLEMS, RELEASES],
  node: ["/nodes", "/services", PROBLEMS],
  network: ["/networks"],
  secret: ["/secrets", PROBLEMS],
  config: ["/configs", PROBLEMS],
  user: [PROBLEMS],
  volume: ["/swarm.v1/volumes", PROBLEMS],
};

export interface Connection {
  state: "connecting" | "live" | "lost";
  since: number;
}

export const connection = new Cell<Connection>({ state: "connecting", since: Date.now() });
/** The newest is first. */
export const events = new Cell<Loaded<SwarmEvent[]>>({});

function react(batch: readonly SwarmEvent[]): void {
  invalidate(...new Set(batch.flatMap((event) => AFFECTED[event.Type] ?? [])));
  const isGranted = login.value.state === "in" && login.value.session.Role === "release";
  if (isGranted && batch.some((it) => it.Type === "service" && it.Action === "create"))
    refreshSession().catch(() => {});
}

/** Follows the events until the returned function is called. */
export function followEvents(): () => void {
  let stop = (): void => {};
  let timer: ReturnType<typeof setTimeout> | undefined;
  let flushTimer: ReturnType<typeof setTimeout> | undefined;

  const connect = (withTasks: boolean): void => {
    stop();
    const read = lineReader();
    // Each connection begins with the whole history.
    let known: SwarmEvent[] = [];
    let batch: SwarmEvent[] = [];
    const flush = (): void => {
      flushTimer = undefined;
      const notable = batch.filter(isNotable).reverse();
      if (notable.length > 0) known = latest([...notable, ...known], KEPT);
      if (events.value.data !== known) events.set({ data: known });
      react(batch);
      batch = [];
    };
    const open = (): void => {
      if (connection.value.state === "lost") invalidate("/");
      connection.set({ state: "live", since: Date.now() });
      clearTimeout(flushTimer);
      flushTimer = setTimeout(flush, BATCH_MS);
      if (!withTasks) timer = setTimeout(() => connect(true), WITHOUT_TASKS_MS);
    };
    const data = (bytes: Uint8Array): void => {
      for (const line of read(bytes)) if (line) batch.push(JSON.parse(line));
      flushTimer ??= setTimeout(flush, BATCH_MS);
    };
    const end = (error?: ApiError): void => {
      clearTimeout(timer);
      if (withTasks && error && error.status >= 500) {
        connect(false);
        return;
      }
      if (connection.value.state !== "lost") connection.set({ state: "lost", since: Date.now() });
      events.set({ data: events.value.data, error });
      // A refused WebSocket does not say why it was refused.
      refreshSession().catch(() => {});
      timer = setTimeout(() => connect(true), RETRY_MS);
    };
    const wanted = filters({ scope: ["swarm"], type: withTasks ? [...TYPES, "task"] : TYPES });
    stop = stream(`/events${query({ since: 1, filters: wanted })}`, { open, data, end });
  };

  connect(true);
  return () => {
    stop();
    clearTimeout(timer);
    clearTimeout(flushTimer);
  };
}
