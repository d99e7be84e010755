// Light and dark: as the system has it, until the user chooses.

import { Cell, useCell } from "./cell.ts";

export type Theme = "light" | "dark";

const KEY = "swarm.theme";
const system = matchMedia("(prefers-color-scheme: dark)");
const theme = new Cell<Theme>("light");

function ofSystem(): Theme {
  return system.matches ? "dark" : "light";
}

function apply(): void {
  const chosen = localStorage.getItem(KEY);
  const now = chosen === "light" || chosen === "dark" ? chosen : ofSystem();
  document.documentElement.dataset.theme = now;
  theme.set(now);
}

export function startTheme(): void {
  system.addEventListener("change", apply);
  apply();
}

/** Switching back to the system's theme follows the system again. */
export function toggleTheme(): void {
  const next = theme.value === "dark" ? "light" : "dark";
  if (next === ofSystem()) localStorage.removeItem(KEY);
  else localStorage.setItem(KEY, next);
  apply();
}

export function useTheme(): Theme {
  return useCell(theme);
}
