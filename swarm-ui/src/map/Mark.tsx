// The signs of parties and of edges. Each state has a shape of its own, beside its colour.

import type { JSX } from "preact";
import type { Tone } from "../model/tone.ts";
import { Icon, type IconName } from "../ui/Icon.tsx";
import { Status } from "../ui/Status.tsx";
import type { Card } from "./graph/parties.ts";
import { STATE_TEXT, type State, type Traffic } from "./graph/traffic.ts";

const ICONS: Record<Card["kind"], IconName> = {
  service: "service",
  container: "task",
  node: "node",
  outside: "globe",
  multicast: "network",
  unknown: "info",
  group: "stack",
};

export const TONES: Record<State, Tone> = { idle: "idle", ok: "ok", audited: "warn", dropped: "bad", denied: "bad" };

export function PartyIcon({ card }: { card: Card }): JSX.Element {
  return (
    <span class="map-icon" data-kind={card.kind}>
      <Icon name={ICONS[card.kind]} />
    </span>
  );
}

export function StateText({ traffic: { state, past } }: { traffic: Traffic }): JSX.Element {
  return (
    <Status tone={TONES[state]}>
      {STATE_TEXT[state]}
      {past && " earlier"}
    </Status>
  );
}
