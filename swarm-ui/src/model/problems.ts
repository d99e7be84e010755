// The leader's problems, as the page lists them.

import type { Problem } from "../api/types.ts";

/** Joins the problems of an object that have one cause, such as a paused update and the replica that it has cost. */
export function byCause(problems: readonly Problem[]): Problem[] {
  const joined = new Map<string, Problem>();
  for (const problem of problems) {
    const key = `${problem.ID} ${problem.Cause || problem.Summary}`;
    // The worst comes first, so its severity holds.
    const first = joined.get(key);
    const { Kind, Remedy } = first && problem.Kind !== "update-paused" ? first : problem;
    joined.set(key, first ? { ...first, Kind, Remedy, Summary: `${first.Summary}, and ${problem.Summary}` } : problem);
  }
  return [...joined.values()];
}
