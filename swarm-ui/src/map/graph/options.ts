// What the map shows. All of it is in the link.

/** Seconds, each with its name. */
export const WINDOWS = [
  [60, "1 min"],
  [300, "5 min"],
  [900, "15 min"],
  [3600, "1 h"],
] as const;
export const DEFAULT_WINDOW = 300;

/** The options that decide which cards there are. */
export interface Scope {
  stack: string | undefined;
  problems: boolean;
  /** The IDs of parties. */
  hide: string[];
  /** The IDs of the groups that the user has opened, and of those that the user has folded. */
  open: string[];
  fold: string[];
}

export type Selection = { kind: "edge"; from: string; to: string } | { kind: "party"; id: string };

export interface Options {
  scope: Scope;
  since: number;
  table: boolean;
  selection: Selection | undefined;
}

export function parseOptions(query: URLSearchParams): Options {
  const list = (name: string): string[] => (query.get(name) ?? "").split(",").filter(Boolean);
  const since = Number(query.get("since"));
  return {
    scope: {
      stack: query.get("stack") || undefined,
      problems: query.has("problems"),
      hide: list("hide"),
      open: list("open"),
      fold: list("fold"),
    },
    since: WINDOWS.some(([seconds]) => seconds === since) ? since : DEFAULT_WINDOW,
    table: query.get("view") === "table",
    selection: parseSelection(query),
  };
}

function parseSelection(query: URLSearchParams): Selection | undefined {
  const [from, to, service] = [query.get("from"), query.get("to"), query.get("service")];
  if (from && to) return { kind: "edge", from, to };
  const id = query.get("party") || (service && `service:${service}`);
  return id ? { kind: "party", id } : undefined;
}

/** The changes of the link that select something, or nothing. */
export function selecting(selection: Selection | undefined): Record<string, string | undefined> {
  const edge = selection?.kind === "edge" ? selection : undefined;
  const party = selection?.kind === "party" ? selection.id : undefined;
  return { from: edge?.from, to: edge?.to, party, service: undefined };
}

/** A list of the link, with or without an ID. */
export function listing(list: readonly string[], id: string, has: boolean): string | undefined {
  return [...list.filter((it) => it !== id), ...(has ? [id] : [])].join(",") || undefined;
}
