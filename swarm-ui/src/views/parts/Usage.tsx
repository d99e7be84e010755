// CPU, memory and disks: as figures, bars and charts.

import type { JSX } from "preact";
import type { NodeUsage, Resources, Stats, Usage } from "../../api/types.ts";
import type { Loaded } from "../../data/poll.ts";
import { useUsageHistory } from "../../data/usage.ts";
import { memory, percent, sentence } from "../../model/format.ts";
import { lazy } from "../../ui/lazy.tsx";
import { Card } from "../../ui/Page.tsx";
import { Await } from "../../ui/States.tsx";
import { Bar } from "../../ui/Status.tsx";
import type { Column } from "../../ui/Table.tsx";
import { Nothing } from "./links.tsx";

const TimeChart = lazy("the chart", async () => (await import("../../chart/TimeChart.tsx")).TimeChart);

/** As `docker stats` has it: 100% is one CPU. */
function cpu(nanoCpus: number): string {
  return percent(nanoCpus / 1e9);
}

export function shareTone(share: number): "bad" | "warn" | undefined {
  if (share >= 0.95) return "bad";
  return share >= 0.85 ? "warn" : undefined;
}

export function usageColumns<T>(of: (row: T) => Usage | undefined): Column<T>[] {
  const column = (title: string, member: keyof Usage, format: (value: number) => string): Column<T> => ({
    title,
    numeric: true,
    wide: true,
    sort: (row) => of(row)?.[member] ?? -1,
    cell: (row) => {
      const usage = of(row);
      return <span class="figure">{usage ? format(usage[member]) : <Nothing />}</span>;
    },
  });
  return [column("CPU", "NanoCPUs", cpu), column("Memory", "MemoryBytes", memory)];
}

export function nodeUsageColumns<T>(of: (row: T) => NodeUsage | undefined): Column<T>[] {
  const column = (title: string, used: keyof Usage | "DiskBytes"): Column<T> => {
    const shareOf = (row: T): number | undefined => {
      const usage = of(row);
      return usage?.[`Total${used}`] ? usage[used] / usage[`Total${used}`] : undefined;
    };
    const cell = (row: T): JSX.Element => {
      const share = shareOf(row);
      return (
        <span class="meter">
          <Bar share={share ?? 0} tone={shareTone(share ?? 0)} />
          <span class="num">{share === undefined ? <Nothing /> : percent(share)}</span>
        </span>
      );
    };
    return { title, cell, sort: (row) => shareOf(row) ?? -1 };
  };
  return [column("CPU", "NanoCPUs"), column("Memory", "MemoryBytes"), { ...column("Disk", "DiskBytes"), wide: true }];
}

/** Names the nodes whose figures are missing. */
export function StatsWarning({ stats: { data, error } }: { stats: Loaded<Stats> }): JSX.Element | null {
  const text = error && error.status !== 403 ? `Cannot load CPU and memory: ${error.message}` : data?.Warning;
  return text ? <p class="card-note">{sentence(text)}</p> : null;
}

interface Props {
  id: string;
  stats: Loaded<Stats>;
  usage: Usage | undefined;
  /** A host's charts end at what it has, and its CPU is shown as a share of all its CPUs. */
  capacity?: Resources;
}

export function UsageCard({ id, stats, usage, capacity }: Props): JSX.Element {
  const cpus = (capacity?.NanoCPUs || 1e9) / 1e9;
  const samples = useUsageHistory(id, stats.error ? undefined : usage);
  // An axis has round numbers in the unit that it is given.
  const isLarge = samples.some((it) => (it.usage?.MemoryBytes ?? 0) > 500 * 2 ** 20);
  const chart = (title: string, member: keyof Usage, unit: number, format: (value: number) => string): JSX.Element => {
    const values = samples.map((it) => (it.usage ? it.usage[member] / unit : null));
    const series = [{ label: "used", values, tone: member === "NanoCPUs" ? "first" : "second" } as const];
    return (
      <TimeChart
        title={title}
        times={samples.map((it) => it.time)}
        series={series}
        format={(it) => format(it * unit)}
        height={120}
        capacity={(capacity?.[member] ?? 0) / unit}
      />
    );
  };
  return (
    <Card title="Usage" note={samples.length > 0 ? "since you opened it" : undefined} flush>
      <Await loaded={stats} what="CPU and memory">
        {() =>
          usage || samples.length > 0 ? (
            <div class="usage-charts">
              {chart("CPU", "NanoCPUs", 1e9 * cpus, (it) => cpu(it / cpus))}
              {chart("Memory", "MemoryBytes", isLarge ? 2 ** 30 : 2 ** 20, memory)}
            </div>
          ) : (
            <p class="card-note">There is nothing to measure: no task runs, or its node does not reply.</p>
          )
        }
      </Await>
      {stats.data && <StatsWarning stats={stats} />}
    </Card>
  );
}
