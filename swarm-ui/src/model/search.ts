// Finding objects by a few letters.

import { natural } from "./format.ts";

export interface Findable {
  name: string;
  /** Found by its beginning. */
  id?: string;
  /** Other text to find it by, such as an image. */
  detail?: string;
}

/** Whether each word of the search is in one of the texts, in any case. */
export function matches(search: string, ...texts: (string | undefined)[]): boolean {
  const all = texts.join("\n").toLowerCase();
  const words = search.toLowerCase().split(/\s+/);
  return words.every((word) => all.includes(word));
}

function distance({ name, id, detail }: Findable, search: string): number {
  const lower = name.toLowerCase();
  const tests = [
    lower === search,
    lower.startsWith(search) || lower.split(/[_.-]/).some((word) => word.startsWith(search)),
    matches(search, name),
    search.length >= 4 && Boolean(id?.startsWith(search)),
    matches(search, name, detail),
  ];
  return tests.indexOf(true);
}

/** What matches, the closest first. */
export function ranked<T extends Findable>(items: readonly T[], search: string): T[] {
  const wanted = search.trim().toLowerCase();
  const found = items.map((item) => ({ item, far: distance(item, wanted) })).filter(({ far }) => far >= 0);
  if (wanted) found.sort((one, other) => one.far - other.far || natural(one.item.name, other.item.name));
  return found.map(({ item }) => item);
}

/** The filter that finds the tasks that a search may mean: `web.2`, or the beginning of an ID. */
export function taskFilter(search: string): Record<string, string[]> | null {
  const text = search.trim();
  if (/^[\w-]+\.\w+$/.test(text)) return { name: [text], "desired-state": ["running"] };
  return /^[a-z0-9]{6,25}$/.test(text) ? { id: [text] } : null;
}
