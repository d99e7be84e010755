// A time as its distance from now, with the exact one in a tooltip.

import type { JSX } from "preact";
import { useNow } from "../data/clock.ts";
import { ago } from "../model/format.ts";

export function Ago({ time }: { time: string | number }): JSX.Element {
  const date = new Date(time);
  return (
    <time class="num" dateTime={date.toISOString()} title={date.toString()}>
      {ago(date.getTime(), useNow())}
    </time>
  );
}
