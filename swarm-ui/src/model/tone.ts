// How a state is shown. Each tone has a shape as well as a colour.

export type Tone = "ok" | "warn" | "bad" | "busy" | "idle";

export interface State {
  tone: Tone;
  label: string;
}

export function isTroubled({ tone }: State): boolean {
  return tone === "bad" || tone === "warn";
}

/** The worst is first. */
export function rank(tone: Tone): number {
  return ["bad", "warn", "busy", "ok", "idle"].indexOf(tone);
}
