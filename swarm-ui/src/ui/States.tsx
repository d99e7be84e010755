// What a view shows instead of data: each state says what it is.

import type { ComponentChildren, JSX } from "preact";
import type { ApiError } from "../api/client.ts";
import type { Loaded } from "../data/poll.ts";
import { sentence } from "../model/format.ts";
import type { Tone } from "../model/tone.ts";
import { Icon, type IconName } from "./Icon.tsx";
import { StatusIcon } from "./Status.tsx";

interface EmptyProps {
  icon: IconName;
  title: string;
  children?: ComponentChildren;
}

export function Empty({ icon, title, children }: EmptyProps): JSX.Element {
  return (
    <div class="empty">
      <span class="empty-icon">
        <Icon name={icon} />
      </span>
      <p class="empty-title">{title}</p>
      {children && <div class="empty-text">{children}</div>}
    </div>
  );
}

export function Loading({ what }: { what: string }): JSX.Element {
  return (
    <div class="loading" role="status" aria-busy="true">
      <span class="spinner" />
      Loading {what}…
    </div>
  );
}

export function Forbidden({ reason }: { reason: string }): JSX.Element {
  return (
    <Empty icon="lock" title="Not permitted">
      {reason}
    </Empty>
  );
}

export function Failed({ error, what }: { error: ApiError; what: string }): JSX.Element {
  if (error.status === 403) return <Forbidden reason={sentence(error.message)} />;
  return (
    <Empty icon={error.status === 0 ? "offline" : "alert"} title={`Cannot load ${what}`}>
      {sentence(error.message)}
    </Empty>
  );
}

export function Notice({ tone, children }: { tone: Tone; children: ComponentChildren }): JSX.Element {
  return (
    <div class={`notice tone-${tone}`}>
      {tone === "idle" ? <Icon name="info" /> : <StatusIcon tone={tone} />}
      <div>{children}</div>
    </div>
  );
}

interface AwaitProps<T> {
  loaded: Loaded<T>;
  what: string;
  children: (data: T) => ComponentChildren;
}

export function Await<T>({ loaded: { data, error }, what, children }: AwaitProps<T>): JSX.Element {
  if (data !== undefined) return <>{children(data)}</>;
  return error ? <Failed error={error} what={what} /> : <Loading what={what} />;
}
