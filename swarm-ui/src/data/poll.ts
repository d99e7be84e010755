// Responses that are kept fresh while a component shows them. All that show a path share its requests.

import { useLayoutEffect } from "preact/hooks";
import { ApiError, request } from "../api/client.ts";
import { Cell, useCell } from "./cell.ts";

/** Neither member is set while the first request is under way. After a failure the last data stays. */
export interface Loaded<T> {
  data?: T;
  error?: ApiError;
}

/** How long a response that nothing shows is kept, so that going back is immediate. */
const KEEP_MS = 30_000;
/** However many events arrive, a path rests this long, and for four times as long as its last request took. */
const MIN_PAUSE_MS = 600;
const RETRY_MS = 3000;

/** Whether the agent has left the last request without a reply. Its streams stay open and quiet when it hangs. */
export const isSilent = new Cell(false);

type Parse = (text: string) => unknown;

class Poll {
  readonly cell = new Cell<Loaded<unknown>>({});
  #users = 0;
  #text = "";
  #timer: ReturnType<typeof setTimeout> | undefined;
  #isBusy = false;
  #isStale = true;
  #endedAt = Number.NEGATIVE_INFINITY;
  #tookMs = 0;
  readonly #intervals: number[] = [];

  constructor(
    readonly path: string,
    readonly parse: Parse,
  ) {}

  join(everyMs: number): () => void {
    this.#users += 1;
    this.#intervals.push(everyMs);
    this.schedule();
    return () => {
      this.#users -= 1;
      this.#intervals.splice(this.#intervals.indexOf(everyMs), 1);
      this.schedule();
    };
  }

  invalidate(): void {
    this.#isStale = true;
    if (this.#users > 0) this.schedule();
  }

  schedule(): void {
    clearTimeout(this.#timer);
    if (this.#users === 0) {
      this.#timer = setTimeout(() => polls.delete(this.path), KEEP_MS);
      return;
    }
    const { error } = this.cell.value;
    // A session keeps its role, and each refusal is a line in the audit log.
    if (this.#isBusy || document.hidden || error?.status === 403) return;
    const wanted = this.#isStale ? 0 : Math.min(...this.#intervals, error ? RETRY_MS : Number.POSITIVE_INFINITY);
    const pause = Math.max(wanted, MIN_PAUSE_MS, Math.min(4 * this.#tookMs, RETRY_MS));
    const left = this.#endedAt + pause - performance.now();
    if (left <= 0) void this.#load();
    else this.#timer = setTimeout(() => this.schedule(), left);
  }

  async #load(): Promise<void> {
    const began = performance.now();
    this.#isBusy = true;
    this.#isStale = false;
    try {
      const text = await request("GET", this.path);
      if (text !== this.#text || this.cell.value.error) this.cell.set({ data: this.parse(text) });
      this.#text = text;
    } catch (failure) {
      const error = ApiError.from(failure);
      this.cell.set({ data: error.status === 404 ? undefined : this.cell.value.data, error });
    }
    const hasNoReply = this.cell.value.error?.status === 0;
    if (hasNoReply !== isSilent.value) isSilent.set(hasNoReply);
    this.#isBusy = false;
    this.#endedAt = performance.now();
    this.#tookMs = this.#endedAt - began;
    this.schedule();
  }
}

const polls = new Map<string, Poll>();
const NOTHING = new Cell<Loaded<unknown>>({});

/** Loads a path, and again after each interval. `null` loads nothing. */
export function usePoll<T>(path: string | null, everyMs: number, parse: Parse = JSON.parse): Loaded<T> {
  if (path !== null && !polls.has(path)) polls.set(path, new Poll(path, parse));
  const poll = path === null ? undefined : polls.get(path);
  useLayoutEffect(() => poll?.join(everyMs), [poll, everyMs]);
  return useCell(poll?.cell ?? NOTHING) as Loaded<T>;
}

/** Reloads the paths that begin with one of the prefixes. */
export function invalidate(...prefixes: string[]): void {
  for (const poll of polls.values()) {
    if (prefixes.some((prefix) => poll.path.startsWith(prefix))) poll.invalidate();
  }
}

document.addEventListener("visibilitychange", () => {
  for (const poll of polls.values()) poll.schedule();
});
