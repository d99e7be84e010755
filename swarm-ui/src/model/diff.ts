// The difference between two specifications, member by member.

import { stringifyExact } from "../api/json.ts";

export interface Difference {
  /** Such as `TaskTemplate.ContainerSpec.Env`. */
  path: string;
  removed: string[];
  added: string[];
}

function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

function shown(value: unknown): string {
  return typeof value === "string" && value !== "" ? value : stringifyExact(value);
}

function lines(value: unknown): string[] {
  if (value === undefined || value === null) return [];
  return Array.isArray(value) ? value.map(shown) : [shown(value)];
}

/** The items of a list that the other does not have as often. */
function surplus(items: readonly string[], others: readonly string[]): string[] {
  const left = [...others];
  return items.filter((item) => {
    const at = left.indexOf(item);
    if (at >= 0) left.splice(at, 1);
    return at < 0;
  });
}

export function differences(before: unknown, after: unknown, path = ""): Difference[] {
  const [one, other] = [before ?? {}, after ?? {}];
  if (isObject(one) && isObject(other)) {
    const names = new Set([...Object.keys(one), ...Object.keys(other)]);
    // A label may be called "constructor".
    const member = (of: Record<string, unknown>, name: string): unknown =>
      Object.hasOwn(of, name) ? of[name] : undefined;
    return [...names].flatMap((it) => differences(member(one, it), member(other, it), path ? `${path}.${it}` : it));
  }
  const [old, now] = [lines(before), lines(after)];
  if (stringifyExact(old) === stringifyExact(now)) return [];
  const [removed, added] = [surplus(old, now), surplus(now, old)];
  // The words of a command mean something only together, and a new order shows only in the whole lists.
  if (/\.(Args|Command|Test)$/.test(path) || removed.length + added.length === 0) {
    const whole = (value: unknown): string[] => (lines(value).length > 0 ? [shown(value)] : []);
    return [{ path, removed: whole(before), added: whole(after) }];
  }
  return [{ path, removed, added }];
}
