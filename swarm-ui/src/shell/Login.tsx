// What a visitor without a session sees.

import type { JSX } from "preact";
import { useEffect } from "preact/hooks";
import { sessionKey } from "../api/client.ts";
import type { Login } from "../data/session.ts";
import { sentence } from "../model/format.ts";
import { Command } from "../ui/Command.tsx";
import { Loading } from "../ui/States.tsx";

const TEXTS = {
  none: ["Log in to the swarm", "There are no passwords here."],
  used: ["This link no longer works", "A link works once, and for five minutes."],
  ended: ["Your session has ended", "It has expired, its user was removed, or the page was turned off or restarted."],
  left: ["You have logged out", "The session has ended in all tabs."],
} as const;

export function Logo(): JSX.Element {
  return (
    <svg class="logo" viewBox="0 0 32 32" aria-hidden="true">
      <rect width="32" height="32" rx="8" fill="#3a5bd9" />
      <path d="M16 9.5 9 21.5h14z" fill="none" stroke="#fff" stroke-opacity=".6" stroke-width="1.6" />
      <g fill="#fff">
        <circle cx="16" cy="9.5" r="3.4" />
        <circle cx="9" cy="21.5" r="3.4" />
        <circle cx="23" cy="21.5" r="3.4" />
      </g>
    </svg>
  );
}

function Content({ login }: { login: Exclude<Login, { state: "in" }> }): JSX.Element {
  if (login.state === "checking") return <Loading what="the session" />;
  if (login.state === "failed") {
    const { status, message } = login.error;
    return (
      <div class="login-card">
        <Logo />
        <h1>{status === 0 ? "Disconnected" : "Cannot log in"}</h1>
        <p role="status">
          {sentence(message)}. {status !== 403 && "Trying again…"}
        </p>
      </div>
    );
  }
  const [title, text] = TEXTS[login.state];
  return (
    <div class="login-card">
      <Logo />
      <h1>{title}</h1>
      <p>{text} Run this on a manager or with your user's context, and open the link that it prints:</p>
      <Command text="swarm-manager ui" />
      <p class="muted">
        A user gets its own role. An admin can only look, unless it adds <code>--role admin</code>.
      </p>
      {login.state === "used" && sessionKey.get() && (
        <button type="button" class="button" onClick={() => location.reload()}>
          Go on with the earlier session
        </button>
      )}
    </div>
  );
}

export function LoginView({ login }: { login: Exclude<Login, { state: "in" }> }): JSX.Element {
  useEffect(() => {
    document.title = "Swarm";
  }, []);
  return (
    <main class="login">
      <Content login={login} />
    </main>
  );
}
