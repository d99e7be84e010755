// The history of CPU and memory. The API has only the present, so the tab remembers what it has seen.

import { useEffect, useRef, useState } from "preact/hooks";
import type { Usage } from "../api/types.ts";

const STEP_S = 3;
const KEPT_S = 900;
const KEPT_OBJECTS = 50;

export interface Sample {
  /** In Unix seconds. */
  time: number;
  /** Missing while the usage was not watched or not known. */
  usage?: Usage;
}

const histories = new Map<string, readonly Sample[]>();

function record(id: string, usage: Usage): readonly Sample[] {
  const time = Date.now() / 1000;
  const kept = (histories.get(id) ?? []).filter((it) => it.time > time - KEPT_S);
  const last = kept.at(-1);
  const gap = last && time - last.time > 3 * STEP_S ? [{ time: last.time + STEP_S }] : [];
  // A sample covers at least the second before it, which also gives the first one a line.
  const start = !last || gap.length > 0 ? [{ time: time - 1, usage }] : [];
  const samples = [...kept, ...gap, ...start, { time, usage }];
  histories.delete(id);
  histories.set(id, samples);
  for (const oldest of [...histories.keys()].slice(0, -KEPT_OBJECTS)) histories.delete(oldest);
  return samples;
}

export function useUsageHistory(id: string, usage: Usage | undefined): readonly Sample[] {
  const [, setSamples] = useState<readonly Sample[]>([]);
  const latest = useRef(usage);
  latest.current = usage;
  const isKnown = usage !== undefined;
  useEffect(() => {
    if (!isKnown) return undefined;
    const sample = (): void => {
      if (latest.current && !document.hidden) setSamples(record(id, latest.current));
    };
    sample();
    const timer = setInterval(sample, STEP_S * 1000);
    return () => clearInterval(timer);
  }, [id, isKnown]);
  return histories.get(id) ?? [];
}
