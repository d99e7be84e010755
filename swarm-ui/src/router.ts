// Where the user is. The route is in the URL's fragment, so that no path of the page collides with the API's.

import { query } from "./api/client.ts";
import { Cell, useCell } from "./data/cell.ts";

export interface Route {
  path: string[];
  query: URLSearchParams;
}

function decode(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

function current(): Route {
  const [, path = "", search = ""] = /^#\/([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  return { path: path.split("/").filter(Boolean).map(decode), query: new URLSearchParams(search) };
}

const route = new Cell(current());
addEventListener("hashchange", () => route.set(current()));

export function useRoute(): Route {
  return useCell(route);
}

export function navigate(to: string): void {
  location.hash = to;
}

function to(...path: (string | undefined)[]): string {
  const segments = path.filter((it) => it !== undefined);
  return `#/${segments.map(encodeURIComponent).join("/")}`;
}

/** Changes parameters of the present route without a new entry in the history. An empty value removes one. */
export function setQuery(changes: Record<string, string | undefined>): void {
  const { path, query: before } = current();
  const entries = Object.entries({ ...Object.fromEntries(before), ...changes }).filter(([, value]) => value);
  history.replaceState(null, "", to(...path) + query(Object.fromEntries(entries)));
  route.set(current());
}

export const href = {
  service: (name: string, tab?: string): string => to("services", name, tab),
  stack: (name: string): string => to("stacks", name),
  deploy: (stack?: string): string => to("deploy", stack),
  task: (id: string, tab?: string): string => to("tasks", id, tab),
  node: (idOrHostname: string): string => to("nodes", idOrHostname),
  network: (name: string): string => to("networks", name),
  volume: (name: string): string => to("volumes", name),
  file: (kind: "secret" | "config", name: string): string => to(`${kind}s`, name),
  map: (parameters: Record<string, string | undefined> = {}): string => to("map") + query(parameters),
};
