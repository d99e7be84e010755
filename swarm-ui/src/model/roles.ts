// What a role may do. The API decides; this only lets the page say so before it is refused.

import type { Session } from "../api/types.ts";

const ROLES = ["discover", "view", "release", "admin"] as const;

const NEEDS = {
  traffic: ["view", "see traffic"],
  problems: ["view", "see problems"],
  usage: ["view", "see CPU and memory"],
  containers: ["view", "see the nodes' containers"],
  history: ["view", "see releases"],
  release: ["release", "change services"],
  scaleJob: ["admin", "scale jobs"],
  files: ["admin", "see secrets and configs"],
  logs: ["admin", "read logs"],
  terminal: ["admin", "open a terminal"],
  volumes: ["view", "see volumes"],
  drain: ["admin", "change nodes"],
  rebalance: ["admin", "rebalance services"],
  deploy: ["admin", "deploy stacks"],
  rollback: ["admin", "roll stacks back"],
  environment: ["admin", "edit environments"],
  label: ["admin", "edit the labels of nodes"],
  test: ["admin", "test the network"],
} as const;

export type Ability = keyof typeof NEEDS;

/** Why the session may not do something, or nothing if it may. */
export function refusal(session: Session, ability: Ability, serviceId?: string): string | undefined {
  const [role, what] = NEEDS[ability];
  if (ability === "logs" && session.AllowsLogs && seesWhole(session, serviceId)) return undefined;
  if (ROLES.indexOf(session.Role) < ROLES.indexOf(role)) {
    return `The role ${session.Role} may not ${what}. That needs the role ${role}.`;
  }
  if (ability === "release" && !seesWhole(session, serviceId)) {
    return `${session.Name} may change only the services that were granted, and this is not one of them.`;
  }
  return undefined;
}

export function may(session: Session, ability: Ability, serviceId?: string): boolean {
  return refusal(session, ability, serviceId) === undefined;
}

/** Whether a service and its tasks arrive unredacted. A redacted specification must never be posted back. */
export function seesWhole(session: Session, serviceId: string | undefined): boolean {
  return session.Role === "admin" || (session.Role === "release" && session.Services.includes(serviceId ?? ""));
}
