// Names and values as the user edits them: variables, environments and labels.

export interface Row {
  /** Identifies the row while its name is edited. */
  key: number;
  name: string;
  /** Absent differs from empty: `FOO` is not `FOO=`. */
  value?: string;
  isEdited?: boolean;
}

export function rowsOf(entries: readonly (readonly [name: string, value?: string])[]): Row[] {
  return entries.map(([name, value], key) => ({ key, name, value }));
}

export function appended(rows: readonly Row[], more: readonly Omit<Row, "key">[]): Row[] {
  const next = rows.reduce((last, it) => Math.max(last, it.key), -1) + 1;
  return [...rows, ...more.map((row, at) => ({ ...row, key: next + at }))];
}

/** The rows that have a value, by name. */
export function recordOf(rows: readonly Row[]): Record<string, string> {
  return Object.fromEntries(rows.flatMap(({ name, value }) => (value === undefined ? [] : [[name, value]])));
}

/** The fault of each row that has one, by key. Unedited rows pass, because the swarm has accepted them. */
export function faultsOf(rows: readonly Row[]): Map<number, string> {
  const uses = new Map<string, number>();
  for (const { name } of rows) uses.set(name, (uses.get(name) ?? 0) + 1);
  const faults = new Map<number, string>();
  for (const { key, name } of rows.filter((it) => it.isEdited)) {
    if (name.trim() === "") faults.set(key, "Enter a name, or remove the row.");
    else if (name !== name.trim()) faults.set(key, "A name cannot begin or end with a space.");
    else if (name.includes("=")) faults.set(key, "A name cannot contain “=”.");
    else if (uses.get(name) !== 1) faults.set(key, `The name ${name} is used more than once.`);
  }
  return faults;
}

export function environmentRows(entries: readonly string[]): Row[] {
  return rowsOf(
    entries.map((entry) => {
      const at = entry.indexOf("=");
      return at < 0 ? [entry] : [entry.slice(0, at), entry.slice(at + 1)];
    }),
  );
}

export function environmentOf(rows: readonly Row[]): string[] {
  return rows.map(({ name, value }) => (value === undefined ? name : `${name}=${value}`));
}

/** The flags that turn one list into another, such as `--env-add` and `--env-rm` for the prefix `env`. */
export function flagsOf(prefix: string, before: readonly Row[], after: readonly Row[]): string[] {
  const [names, entries] = [new Set(after.map((it) => it.name)), new Set(environmentOf(before))];
  const removed = new Set(before.map((it) => it.name).filter((name) => !names.has(name)));
  const added = environmentOf(after.filter((it) => it.name)).filter((entry) => !entries.has(entry));
  return [
    ...[...removed].flatMap((name) => [`--${prefix}-rm`, name]),
    ...added.flatMap((entry) => [`--${prefix}-add`, entry]),
  ];
}
