// The part of the world that the map shows: filtered, grouped, and with large swarms folded.

import { plural } from "../../model/format.ts";
import type { Scope } from "./options.ts";
import { type Card, type Link, merge, type World } from "./parties.ts";
import { isProblem } from "./traffic.ts";

/** With more parties than this, groups are folded until the user opens them. */
const MOST_OPEN = 40;
/** So many nodes, containers or services without a stack stand alone, and more become a group. */
const MOST_ALONE = 8;
const OTHER_GROUPS: Record<string, [title: string, noun: string]> = {
  "all:services": ["no stack", "service"],
  "all:containers": ["containers", "container"],
  "all:nodes": ["nodes", "node"],
};

export interface Group {
  id: string;
  title: string;
  members: Card[];
}

export interface Graph {
  cards: Card[];
  links: Link[];
  /** The open groups. A folded one is a card. */
  groups: Group[];
  /** The links before folding. */
  pairs: Link[];
}

export const titleOf = (group: string): string => OTHER_GROUPS[group]?.[0] ?? group.replace(/^stack:/, "");
const isUnwell = (card: Card): boolean => card.tone === "bad" || card.tone === "warn";

function filter(world: World, scope: Scope): [Card[], Link[]] {
  const isShown = (card: Card): boolean => !scope.hide.includes(card.id);
  const isInStack = (card: Card): boolean => !scope.stack || card.stack === scope.stack;
  const pairs = world.pairs.filter(
    ({ from, to, traffic }) =>
      isShown(from) &&
      isShown(to) &&
      (isInStack(from) || isInStack(to)) &&
      (!scope.problems || isProblem(traffic.state)),
  );
  const ends = new Set(pairs.flatMap(({ from, to }) => [from, to]));
  const isWanted = (card: Card): boolean =>
    card.tone !== undefined && isShown(card) && isInStack(card) && (!scope.problems || isUnwell(card));
  const parties = [...world.parties.values()].filter((card) => ends.has(card) || isWanted(card));
  return [parties.sort((a, b) => (a.id < b.id ? -1 : 1)), pairs];
}

function groupsOf(parties: readonly Card[]): Group[] {
  const groups = new Map<string, Group>();
  for (const party of parties) {
    if (!party.group) continue;
    const group = groups.get(party.group) ?? { id: party.group, title: titleOf(party.group), members: [] };
    group.members.push(party);
    groups.set(group.id, group);
  }
  return [...groups.values()].filter((it) => !(it.id in OTHER_GROUPS) || it.members.length > MOST_ALONE);
}

/** The card of a folded group. The edges within it are not drawn, so it reports their problems. */
function folded({ id, title, members }: Group, inner: readonly Link[]): Card {
  const problems = members.filter(isUnwell).length + inner.filter((it) => isProblem(it.traffic.state)).length;
  const card: Card = { id, kind: "group", name: title, title, detail: "" };
  if (problems > 0) return { ...card, detail: plural(problems, "problem"), tone: "bad" };
  return { ...card, detail: plural(members.length, OTHER_GROUPS[id]?.[1] ?? "service") };
}

export function graphOf(world: World, scope: Scope): Graph {
  const [parties, pairs] = filter(world, scope);
  const isOpen = ({ id }: Group): boolean =>
    !scope.fold.includes(id) &&
    (parties.length <= MOST_OPEN || scope.open.includes(id) || id === `stack:${scope.stack}`);
  const groups = groupsOf(parties);
  const standIns = new Map<Card, Card>();
  for (const group of groups.filter((it) => !isOpen(it))) {
    const inner = pairs.filter(({ from, to }) => from.group === group.id && to.group === group.id);
    const card = folded(group, inner);
    for (const member of group.members) standIns.set(member, card);
  }
  const shown = (party: Card): Card => standIns.get(party) ?? party;
  const parts = pairs
    .map(({ from, to, edges }) => ({ from: shown(from), to: shown(to), edges }))
    .filter(({ from, to }) => from !== to || from.kind !== "group");
  return { cards: [...new Set(parties.map(shown))], links: merge(parts), groups: groups.filter(isOpen), pairs };
}
