// A time as its distance from now, with the exact one in a tooltip.

import type { JSX } from "preact";
import { useNow } from "../data/clock.ts";
import { ago, due } from "../model/format.ts";

export function Ago({ time }: { time: string | number }): JSX.Element {
  const date = new Date(time);
  return (
    <time class="num" dateTime={date.toISOString()} title={date.toString()}>
      {ago(date.getTime(), useNow())}
    </time>
  );
}

const LOCAL = new Intl.DateTimeFormat("en-GB", { dateStyle: "medium", timeStyle: "long" });

/** A time to come, also in the browser's time zone. */
export function Due({ time }: { time: string }): JSX.Element {
  const date = new Date(time);
  return (
    <>
      <time class="num" dateTime={date.toISOString()}>
        {due(date.getTime(), useNow())}
      </time>
      <span class="muted">{LOCAL.format(date)}</span>
    </>
  );
}
