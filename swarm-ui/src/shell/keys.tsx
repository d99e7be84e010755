// The keys that work in every view, and the dialog that lists them.

import type { JSX } from "preact";
import { useEffect } from "preact/hooks";
import { navigate } from "../router.ts";
import { Dialog } from "../ui/Dialog.tsx";
import { SECTIONS } from "./sections.ts";

/** How long `g` waits for its second key. */
const CHORD_MS = 1500;

const KEYS: readonly (readonly [string, string[]])[] = [
  ["Search", ["/"]],
  ["Next row", ["j"]],
  ["Previous row", ["k"]],
  ["Open the row", ["Enter"]],
  ["Close a dialog", ["Esc"]],
  ["Leave the terminal", ["Shift", "Tab"]],
  ["This list", ["?"]],
  ["Map: move the focus", ["←", "→"]],
  ["Map: pan", ["Shift", "→"]],
  ["Map: zoom, fit", ["+", "-", "0"]],
  ...SECTIONS.map(({ name, key }) => [`Go to ${name}`, ["g", key]] as [string, string[]]),
];

/** Moves the focus to the first link of another row. */
function moveRow(step: 1 | -1): void {
  const rows = [...document.querySelectorAll("main [data-row]:has(a)")];
  const at = rows.findIndex((row) => row.contains(document.activeElement));
  rows[at < 0 ? 0 : at + step]?.querySelector("a")?.focus();
}

export function useKeys(open: (overlay: "search" | "help") => void): void {
  useEffect(() => {
    let chordAt = Number.NEGATIVE_INFINITY;
    const act = (event: KeyboardEvent): (() => void) | undefined => {
      const within = (selector: string): boolean => event.target instanceof Element && !!event.target.closest(selector);
      if (event.defaultPrevented || event.altKey || within("dialog, .xterm")) return undefined;
      if (event.ctrlKey || event.metaKey) return event.key === "k" ? () => open("search") : undefined;
      if (within("input, select, textarea")) return undefined;
      const section = event.timeStamp - chordAt < CHORD_MS && SECTIONS.find((it) => it.key === event.key);
      chordAt = event.key === "g" ? event.timeStamp : Number.NEGATIVE_INFINITY;
      if (section) return () => navigate(section.to);
      const actions: Record<string, () => void> = {
        "/": () => open("search"),
        "?": () => open("help"),
        j: () => moveRow(1),
        k: () => moveRow(-1),
      };
      return actions[event.key];
    };
    const listener = (event: KeyboardEvent): void => {
      const action = act(event);
      if (action) event.preventDefault();
      action?.();
    };
    addEventListener("keydown", listener);
    return () => removeEventListener("keydown", listener);
  }, [open]);
}

export function Help({ onClose }: { onClose: () => void }): JSX.Element {
  return (
    <Dialog label="Keyboard shortcuts" onClose={onClose}>
      <div class="dialog-body">
        <h2>Keyboard shortcuts</h2>
        <dl class="keys">
          {KEYS.map(([what, keys]) => (
            <div key={what}>
              <dt>{what}</dt>
              <dd>
                {keys.map((key) => (
                  <kbd key={key}>{key}</kbd>
                ))}
              </dd>
            </div>
          ))}
        </dl>
      </div>
      <div class="dialog-footer">
        <button type="button" class="button" onClick={onClose}>
          Close
        </button>
      </div>
    </Dialog>
  );
}
