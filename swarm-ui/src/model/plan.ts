// How a plan is presented.

import type { Plan, PlanStep } from "../api/types.ts";
import { plural } from "./format.ts";

/** The steps to list. Those that keep an object and have no remark are only counted. */
export function listedSteps({ Steps }: Plan): PlanStep[] {
  return Steps.filter((it) => it.Action !== "keep" || it.Details.length > 0 || it.Warnings.length > 0);
}

/** Such as "2 changes, 1 warning, 3 unchanged". */
export function tally(plan: Plan): string {
  const changes = plan.Steps.filter((it) => it.Action !== "keep").length;
  const warnings = plan.Steps.flatMap((it) => it.Warnings).length;
  const unchanged = plan.Steps.length - changes;
  return [
    changes > 0 ? plural(changes, "change") : "No changes",
    warnings > 0 && plural(warnings, "warning"),
    unchanged > 0 && `${unchanged} unchanged`,
  ]
    .filter(Boolean)
    .join(", ");
}

/** Whether a detail names what is added, changed or removed, with the marks `+`, `~` and `-`. */
export function hasMarks(details: readonly string[]): boolean {
  return details.some((line) => /^[a-z ]+: [+~-]\S/.test(line));
}

/** The names of the services that a plan creates or updates. */
export function rolledOut({ Steps }: Plan): string[] {
  return Steps.filter((it) => it.Kind === "service" && ["create", "update"].includes(it.Action)).map((it) => it.Name);
}
