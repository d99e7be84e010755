// The parts that every view is made of.

import type { ComponentChildren, JSX } from "preact";
import { useEffect, useId } from "preact/hooks";
import { Icon } from "./Icon.tsx";

interface HeaderProps {
  title: string;
  /** The views above this one, as text and link. */
  crumbs?: readonly (readonly [string, string])[];
  /** Stands beside the title. */
  status?: ComponentChildren;
  /** Stands below it. */
  meta?: ComponentChildren;
  children?: ComponentChildren;
}

export function PageHeader({ title, crumbs, status, meta, children }: HeaderProps): JSX.Element {
  useEffect(() => {
    document.title = `${title} · Swarm`;
  }, [title]);
  return (
    <header class="page-header">
      <div class="page-heading">
        {crumbs && (
          <nav class="crumbs" aria-label="Breadcrumbs">
            {crumbs.map(([text, to]) => (
              <span key={to}>
                <a href={to}>{text}</a>
                <Icon name="right" />
              </span>
            ))}
          </nav>
        )}
        <div class="page-title">
          <h1>{title}</h1>
          {status}
        </div>
        {meta && <div class="page-meta">{meta}</div>}
      </div>
      {children && <div class="page-actions">{children}</div>}
    </header>
  );
}

interface CardProps {
  title?: string;
  /** Stands beside the title, quietly. */
  note?: ComponentChildren;
  actions?: ComponentChildren;
  /** Without padding, for tables and lists. */
  flush?: boolean;
  children: ComponentChildren;
}

export function Card({ title, note, actions, flush, children }: CardProps): JSX.Element {
  const id = useId();
  return (
    <section class="card" aria-labelledby={title && id}>
      {title && (
        <div class="card-header">
          <h2 id={id}>{title}</h2>
          {note !== undefined && <span class="muted">{note}</span>}
          {actions && <div class="card-actions">{actions}</div>}
        </div>
      )}
      <div class={flush ? "card-flush" : "card-body"}>{children}</div>
    </section>
  );
}

/** Names and values. Those without a value are left out. */
export function Facts({ items }: { items: readonly (readonly [string, ComponentChildren])[] }): JSX.Element {
  const given = items.filter(([, value]) => (Array.isArray(value) ? value.length > 0 : value || value === 0));
  return (
    <dl class="facts">
      {given.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

interface TabsProps {
  label: string;
  current: string;
  tabs: readonly { id: string; text: string; to: string; isLocked?: boolean }[];
}

export function Tabs({ label, current, tabs }: TabsProps): JSX.Element {
  return (
    <nav class="tabs" aria-label={label}>
      {tabs.map(({ id, text, to, isLocked }) => (
        <a key={id} href={to} aria-current={id === current ? "page" : undefined}>
          {text}
          {isLocked && <Icon name="lock" />}
        </a>
      ))}
    </nav>
  );
}

export function LabelList({ labels }: { labels: Record<string, string> | null | undefined }): JSX.Element {
  const entries = Object.entries(labels ?? {});
  if (entries.length === 0) return <p class="muted">There are no labels.</p>;
  return (
    <ul class="labels">
      {entries.map(([name, value]) => (
        <li key={name}>
          <span class="muted">{value ? `${name}=` : name}</span>
          {value}
        </li>
      ))}
    </ul>
  );
}
