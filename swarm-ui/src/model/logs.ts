// The lines of a log: reading, ordering, searching and saving them.

import type { Frame } from "../api/lines.ts";

export const KEPT_LINES = 5000;

export interface LogLine {
  key: number;
  /** RFC 3339 with nine digits after the point, so the order of the texts is that of the times. */
  time: string;
  taskId: string;
  isError: boolean;
  text: string;
}

// biome-ignore lint/suspicious/noControlCharactersInRegex: these are a terminal's escape sequences
const ESCAPES = /\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(?:\x07|\x1b\\))/g;

/** Reads a line of a request with `timestamps` and `details`. An error of the agent has neither. */
export function parseLine({ stream, text }: Frame, key: number): LogLine {
  const [head = "", time = "", details = ""] = /^(\d{4}-\S+Z) (\S*) /.exec(text) ?? [];
  const taskId = /(?:^|,)com\.docker\.swarm\.task\.id=(\w+)/.exec(details)?.[1] ?? "";
  const plain = text.slice(head.length).replace(ESCAPES, "");
  return { key, time, taskId, isError: stream !== 1, text: plain.replace(/\r?\n?$/, "") };
}

/** The newest lines of both, by their time. Nodes send theirs independently. */
export function merged(lines: readonly LogLine[], added: readonly LogLine[]): readonly LogLine[] {
  const all = [...lines];
  for (const line of added) all.push(line.time ? line : { ...line, time: all.at(-1)?.time ?? "" });
  all.sort((one, other) => Number(one.time > other.time) - Number(one.time < other.time));
  return all.slice(-KEPT_LINES);
}

/** Finds the text itself, in any case. Splitting by it leaves the matches at the odd places. */
export function pattern(search: string): RegExp {
  return new RegExp(`(${search.replace(/[.*+?^${}()|[\]\\]/g, "\\$&")})`, "i");
}

export function asFile(lines: readonly LogLine[], taskName: (id: string) => string): string {
  return lines.map((line) => `${line.time} ${taskName(line.taskId)} | ${line.text}\n`).join("");
}
