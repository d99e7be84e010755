// The navigation: a column on a desktop, and two rows at the top on a phone.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { ApiError } from "../api/client.ts";
import { useCell } from "../data/cell.ts";
import { connection } from "../data/events.ts";
import { isSilent } from "../data/poll.ts";
import { logOut, useSession } from "../data/session.ts";
import { useInfo, useProblems } from "../data/swarm.ts";
import { toggleTheme, useTheme } from "../data/theme.ts";
import { byCause } from "../model/problems.ts";
import { useRoute } from "../router.ts";
import { Icon, type IconName } from "../ui/Icon.tsx";
import { Logo } from "./Login.tsx";
import { SECTIONS } from "./sections.ts";

const LINKS = {
  connecting: ["idle", "Connecting"],
  live: ["ok", "Live"],
  silent: ["warn", "No reply"],
  lost: ["bad", "Offline"],
} as const;

function Tool({ icon, label, onClick }: { icon: IconName; label: string; onClick: () => void }): JSX.Element {
  return (
    <button
      type="button"
      class={`button quiet icon-only tool-${icon}`}
      aria-label={label}
      title={label}
      onClick={onClick}
    >
      <Icon name={icon} />
    </button>
  );
}

function ProblemCount(): JSX.Element | null {
  const problems = byCause(useProblems().data?.Problems ?? []);
  const tone = problems.some((it) => it.Severity === "error") ? "bad" : "warn";
  if (problems.length === 0) return null;
  return (
    <span class={`badge tone-${tone}`} title="Problems" aria-hidden="true">
      {problems.length}
    </span>
  );
}

export function Sidebar({ onOpen }: { onOpen: (overlay: "search" | "help") => void }): JSX.Element {
  const section = useRoute().path[0] ?? "";
  const session = useSession();
  const info = useInfo().data;
  const { state } = useCell(connection);
  const [tone, link] = LINKS[useCell(isSilent) && state === "live" ? "silent" : state];
  const isDark = useTheme() === "dark";
  const [failure, setFailure] = useState<string>();
  const leave = (): Promise<void> => logOut().catch((error) => setFailure(ApiError.from(error).message));
  return (
    <header class="sidebar">
      <div class="brand">
        <Logo />
        <div>
          <strong>Swarm</strong>
          <span class={`link-state tone-${tone}`}>{info ? `${link} · ${info.Name}` : link}</span>
        </div>
      </div>
      <button type="button" class="search-button" aria-label="Search" onClick={() => onOpen("search")}>
        <Icon name="search" />
        <span>Search</span>
        <kbd>/</kbd>
      </button>
      <nav aria-label="Main">
        {SECTIONS.map(({ name, to, icon, routes }) => (
          <a key={to} href={to} aria-current={routes.includes(section) ? "page" : undefined}>
            <Icon name={icon} />
            {name}
            {to === "#/" && <ProblemCount />}
          </a>
        ))}
      </nav>
      {failure && (
        <p class="sidebar-failure" role="alert">
          Cannot log out: {failure}.
        </p>
      )}
      <div class="account">
        <div class="account-name" title={`The session ends at ${new Date(session.ExpiresAt).toLocaleString()}`}>
          <strong>{session.Name}</strong>
          <span class="muted">{session.Role}</span>
        </div>
        <Tool icon="keyboard" label="Keyboard shortcuts" onClick={() => onOpen("help")} />
        <Tool icon={isDark ? "sun" : "moon"} label={isDark ? "Light theme" : "Dark theme"} onClick={toggleTheme} />
        <Tool icon="exit" label="Log out" onClick={leave} />
      </div>
    </header>
  );
}
