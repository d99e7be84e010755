// One timer for all the times that are shown as "2 min ago".

import { Cell, useCell } from "./cell.ts";

const tick = new Cell(0);
setInterval(() => document.hidden || tick.set(tick.value + 1), 5000);

export function useNow(): number {
  useCell(tick);
  return Date.now();
}
