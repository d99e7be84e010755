// Logging in by a one-time link, and out.

import { ApiError, get, post, request, sessionKey, whenUnauthorized } from "../api/client.ts";
import type { Session } from "../api/types.ts";
import { Cell, useCell } from "./cell.ts";

const PATH = "/swarm.v1/ui/session";
const RETRY_MS = 3000;

export type Login =
  | { state: "checking" | "none" | "used" | "ended" | "left" }
  | { state: "failed"; error: ApiError }
  | { state: "in"; session: Session };

export const login = new Cell<Login>({ state: "checking" });

let retry: ReturnType<typeof setTimeout> | undefined;

/** Takes the token out of the address, so that it stays neither in the history nor in a copied link. */
function takeToken(): string | undefined {
  const token = /^#login=(.*)$/.exec(location.hash)?.[1];
  if (token !== undefined) history.replaceState(null, "", "#/");
  return token;
}

async function enter(token: string | undefined): Promise<void> {
  clearTimeout(retry);
  try {
    if (token !== undefined) {
      const { Key, ...session } = await post<Session & { Key: string }>(PATH, { Token: token });
      sessionKey.set(Key);
      login.set({ state: "in", session });
    } else if (sessionKey.get()) {
      login.set({ state: "in", session: await get<Session>(PATH) });
    } else {
      login.set({ state: "none" });
    }
  } catch (failure) {
    const error = ApiError.from(failure);
    if (error.status === 401) return login.set({ state: token === undefined ? "ended" : "used" });
    login.set({ state: "failed", error });
    if (error.status !== 403) retry = setTimeout(() => void enter(token), RETRY_MS);
  }
}

export function startSession(): void {
  whenUnauthorized(() => {
    if (login.value.state === "in") login.set({ state: "ended" });
  });
  // A new session may have another role, so nothing that was loaded for the last one may stay.
  addEventListener("hashchange", () => location.hash.startsWith("#login=") && location.reload());
  addEventListener("storage", ({ key }) => key === "swarm.key" && location.reload());
  void enter(takeToken());
}

/** Reads the session again: it may have ended, or a service of its grant may have been created. */
export async function refreshSession(): Promise<void> {
  const session = await get<Session>(PATH);
  if (login.value.state === "in") login.set({ state: "in", session });
}

export async function logOut(): Promise<void> {
  await request("DELETE", PATH);
  sessionKey.clear();
  login.set({ state: "left" });
}

const NOBODY: Session = { Name: "", Role: "discover", Services: [], ExpiresAt: "" };

export function useSession(): Session {
  const now = useCell(login);
  return now.state === "in" ? now.session : NOBODY;
}
