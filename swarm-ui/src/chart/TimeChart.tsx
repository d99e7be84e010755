// Figures over time, drawn by uPlot. The caption is the legend: it has the values under the cursor, or the last ones.

import type { JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import uPlot from "uplot";
import { useTheme } from "../data/theme.ts";
import { clock } from "../model/format.ts";
import "uplot/dist/uPlot.min.css";
import "./chart.css";

const COLOURS = { first: "--series-1", second: "--series-2", bad: "--bad", warn: "--warn" } as const;

/** The seconds between two labels of the time axis. */
const TIME_STEPS = [5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600];

export interface Series {
  label: string;
  values: readonly (number | null)[];
  tone?: keyof typeof COLOURS;
}

interface Props {
  title: string;
  /** Unix seconds. */
  times: readonly number[];
  series: readonly Series[];
  format: (value: number) => string;
  height?: number;
  /** The most that there can be, which is then the top of the scale. */
  capacity?: number;
}

const colourOf = ({ tone }: Series, index: number): string => COLOURS[tone ?? (index === 0 ? "first" : "second")];

/** The top of the scale: the next round number that has a round half. */
function ceiling(highest: number | null): number {
  if (!highest) return 1;
  const power = 10 ** Math.floor(Math.log10(highest));
  return power * ([1, 2, 3, 4, 6, 8].find((step) => step * power >= highest) ?? 10);
}

/** A figure too small to differ from the one below it has no label, nor has the scale of a chart of zeros. */
function scaleLabels(values: readonly number[], { series, format }: Props): string[] {
  const isFlat = !series.some((it) => it.values.some(Boolean));
  return values.map((value, index) => {
    if (value === 0) return "0";
    return isFlat || format(value) === format(values[index - 1] ?? 0) ? "" : format(value);
  });
}

function options(props: () => Props, width: number, onCursor: (index: number | undefined) => void): uPlot.Options {
  const style = getComputedStyle(document.documentElement);
  const token = (name: string): string => style.getPropertyValue(name);
  const axis = { stroke: token("--text-3"), font: `11px ${token("--font")}`, ticks: { show: false }, gap: 6 };
  const line = (series: Series, index: number): uPlot.Series => ({
    stroke: token(colourOf(series, index)),
    fill: `${token(colourOf(series, index))}1a`,
    width: 1.5,
    // The series of a chart differ by more than their colours.
    dash: index === 0 ? undefined : [4 * devicePixelRatio, 2 * devicePixelRatio],
    points: { show: false },
  });
  const timeLabels: uPlot.Axis.Values = (_plot, times, _axis, _space, step) =>
    times.map((time) => clock(time * 1000).slice(0, step < 60 ? 8 : 5));
  return {
    width,
    height: props().height ?? 96,
    padding: [8, 4, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, points: { size: 6 } },
    scales: { y: { range: (_plot, _lowest, highest) => [0, props().capacity || ceiling(highest)] } },
    axes: [
      { ...axis, size: 20, space: 60, incrs: TIME_STEPS, grid: { show: false }, values: timeLabels },
      {
        ...axis,
        size: 58,
        grid: { stroke: token("--border"), width: 1 },
        splits: (_plot, _axis, _bottom, top) => [0, top / 2, top],
        values: (_plot, values) => scaleLabels(values, props()),
      },
    ],
    series: [{}, ...props().series.map(line)],
    hooks: { setCursor: [(plot) => onCursor(plot.cursor.idx ?? undefined)] },
  };
}

const columns = ({ times, series }: Props): uPlot.AlignedData => [[...times], ...series.map((it) => [...it.values])];

export function TimeChart(props: Props): JSX.Element {
  const { title, times, series, format, height = 96 } = props;
  const host = useRef<HTMLDivElement>(null);
  const plot = useRef<uPlot>(null);
  const latest = useRef(props);
  latest.current = props;
  const [cursor, setCursor] = useState<number>();
  const look = `${useTheme()} ${height} ${series.map(colourOf)}`;
  useEffect(() => {
    const element = host.current;
    if (!element) return undefined;
    const settings = options(() => latest.current, element.clientWidth, setCursor);
    const made = new uPlot(settings, columns(latest.current), element);
    const observer = new ResizeObserver(() => made.setSize({ width: element.clientWidth, height }));
    observer.observe(element);
    plot.current = made;
    return () => {
      observer.disconnect();
      made.destroy();
    };
  }, [look]);
  useEffect(() => plot.current?.setData(columns(props)), [times, series]);
  const time = cursor === undefined ? undefined : times[cursor];
  const shown = ({ values }: Series): string => {
    const value = cursor === undefined ? values.findLast((it) => it !== null) : values[cursor];
    return typeof value === "number" ? format(value) : "–";
  };
  return (
    <figure class="chart">
      <figcaption>
        <span class="chart-title">{time === undefined ? title : clock(time * 1000)}</span>
        {series.map((it, index) => (
          <span key={it.label} class="chart-key">
            <i
              style={{ borderColor: `var(${colourOf(it, index)})`, borderTopStyle: index === 0 ? "solid" : "dashed" }}
            />
            {it.label} <b>{shown(it)}</b>
          </span>
        ))}
      </figcaption>
      <div ref={host} class="chart-plot" style={{ height: `${height}px` }} aria-hidden="true" />
    </figure>
  );
}
