// The swarm under test, through its command line. tests/netns/tests/page.rs sets the environment.

import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { setTimeout as pause } from "node:timers/promises";
import { promisify } from "node:util";

/** The deadline of every wait. It is reached only on failure, so it suits a busy machine. */
export const TIMEOUT_MS = 90_000;

export function variable(name: string): string {
  const value = process.env[name];
  assert.ok(value, `${name} is not set; run this through \`cargo xtask test netns -- page::\``);
  return value;
}

/** Runs swarm-manager with the words of `line`, followed by words that may have spaces. */
export function outputs(line: string, ...more: string[]): Promise<{ stdout: string; stderr: string }> {
  const words = [...line.split(" "), ...more];
  return promisify(execFile)(variable("SWARM_MANAGER"), words, { timeout: TIMEOUT_MS });
}

/** The same, for its standard output. */
export async function swarm(line: string, ...more: string[]): Promise<string> {
  return (await outputs(line, ...more)).stdout.trim();
}

/** Waits until `condition` gives a value; an exception from it is "not yet". */
export async function until<T>(condition: () => Promise<T>): Promise<T> {
  const deadline = performance.now() + TIMEOUT_MS;
  for (;;) {
    try {
      return await condition();
    } catch (reason) {
      if (performance.now() > deadline) throw reason;
    }
    await pause(250);
  }
}

/** Waits until a command prints exactly this. */
export function untilPrints(line: string, expected: string): Promise<void> {
  return until(async () => assert.equal(await swarm(line), expected, line));
}
