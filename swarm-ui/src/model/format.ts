// Numbers and times as people read them.

function scaled(value: number, step: number, units: readonly string[]): string {
  let rest = value;
  let unit = 0;
  while (Math.abs(rest) >= 999.5 && unit < units.length - 1) {
    rest /= step;
    unit += 1;
  }
  return `${Number(rest.toFixed(Math.abs(rest) < 10 ? 1 : 0))}${units[unit]}`;
}

/** In powers of 1000, as Docker shows traffic and disks. */
export function bytes(value: number): string {
  return scaled(value, 1000, [" B", " kB", " MB", " GB", " TB", " PB"]);
}

/** In powers of 1024, as Docker shows memory. */
export function memory(value: number): string {
  return scaled(value, 1024, [" B", " KiB", " MiB", " GiB", " TiB", " PiB"]);
}

export function count(value: number): string {
  return scaled(value, 1000, ["", "k", "M", "G", "T"]);
}

export function percent(fraction: number): string {
  const value = fraction * 100;
  return `${value.toFixed(value >= 0.05 && value < 9.95 ? 1 : 0)}%`;
}

export function plural(value: number, noun: string, nouns = `${noun}s`): string {
  return `${value.toLocaleString("en")} ${value === 1 ? noun : nouns}`;
}

export function duration(ms: number): string {
  if (ms < 1) return `${Math.round(ms * 1000)} µs`;
  if (ms < 1000) return `${Number(ms.toFixed(ms < 10 ? 1 : 0))} ms`;
  const seconds = Math.floor(ms / 1000);
  if (seconds < 60) return `${seconds} s`;
  if (seconds < 3600) return `${Math.floor(seconds / 60)} min`;
  return seconds < 2 * 86_400 ? `${Math.floor(seconds / 3600)} h` : `${Math.floor(seconds / 86_400)} days`;
}

export function ago(ms: number, now: number): string {
  return now - ms < 5000 ? "just now" : `${duration(now - ms)} ago`;
}

/** A time that is to come. The page learns a moment late that it has. */
export function due(ms: number, now: number): string {
  return ms - now < 5000 ? "in a moment" : `in ${duration(ms - now)}`;
}

/** The local time of day. */
export function clock(ms: number): string {
  return new Date(ms).toTimeString().slice(0, 8);
}

export function sentence(text: string): string {
  return text.charAt(0).toUpperCase() + text.slice(1);
}

/** Orders `web.2` before `web.10`. */
export const natural: (one: string, other: string) => number = new Intl.Collator("en", { numeric: true }).compare;
