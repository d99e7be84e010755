// States, badges and bars.

import type { ComponentChildren, JSX } from "preact";
import type { State, Tone } from "../model/tone.ts";

const DISC = "M8 1a7 7 0 1 0 0 14A7 7 0 0 0 8 1z";

/** An outline and a mark for each tone, so that none depends on its colour. */
const SHAPES: Record<Tone, [outline: string, mark: string]> = {
  ok: [DISC, "M5 8.2l2.1 2.1L11 6"],
  warn: ["M6.7 2a1.5 1.5 0 0 1 2.6 0l6 10.5a1.5 1.5 0 0 1-1.3 2.2H2a1.5 1.5 0 0 1-1.3-2.2z", "M8 5.8v3.4M8 11.9v.1"],
  bad: ["M5.1 1h5.8L15 5.1v5.8L10.9 15H5.1L1 10.9V5.1z", "M5.7 5.7l4.6 4.6M10.3 5.7l-4.6 4.6"],
  busy: [DISC, "M8 4.5V8l2.3 1.5"],
  idle: [DISC, "M5.2 8h5.6"],
};

export function StatusIcon({ tone }: { tone: Tone }): JSX.Element {
  const [outline, mark] = SHAPES[tone];
  return (
    <svg class={`status-icon tone-${tone}`} viewBox="0 0 16 16" aria-hidden="true">
      <path d={outline} />
      <path d={mark} />
    </svg>
  );
}

export function Status({ tone, children }: { tone: Tone; children: ComponentChildren }): JSX.Element {
  return (
    <span class="status">
      <StatusIcon tone={tone} />
      {children}
    </span>
  );
}

export function Badge({ tone, children }: { tone?: Tone; children: ComponentChildren }): JSX.Element {
  return <span class={tone ? `badge tone-${tone}` : "badge"}>{children}</span>;
}

export function StateBadge({ state: { tone, label } }: { state: State }): JSX.Element {
  return (
    <Badge tone={tone}>
      <StatusIcon tone={tone} />
      {label}
    </Badge>
  );
}

/** A share as a bar. The figure must stand beside it. */
export function Bar({ share, tone }: { share: number; tone?: Tone }): JSX.Element {
  const width = share > 0 ? `max(2px, ${Math.min(share, 1) * 100}%)` : "0";
  return (
    <span class={tone ? `bar tone-${tone}` : "bar"} aria-hidden="true">
      <span style={{ width }} />
    </span>
  );
}
