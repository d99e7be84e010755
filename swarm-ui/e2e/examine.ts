// What every view must pass: axe in both themes, and a phone's width.

import assert from "node:assert/strict";
import axe from "axe-core";
import type { Page } from "playwright-core";
import { DESKTOP, type Tab, untilCount } from "./browser.ts";
import { until } from "./swarm.ts";

const PHONE = { width: 360, height: 740 };
/** The theme changes only colours, so the second pass has only the rules about them. */
const OF_COLOURS: axe.RunOptions = { runOnly: ["color-contrast", "link-in-text-block"] };

async function seriousFaults(page: Page, options: axe.RunOptions): Promise<string[]> {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  // To preload style sheets, axe would send requests of its own.
  const all: axe.RunOptions = { ...options, preload: false, resultTypes: ["violations"] };
  const violations = await page.evaluate(async (it) => (await axe.run(it)).violations, all);
  return violations
    .filter(({ impact }) => impact === "serious" || impact === "critical")
    .flatMap(({ id, nodes }) => nodes.map((node) => `${id}: ${node.html} ${node.failureSummary}`));
}

/** Runs in the page. Only a matrix of nodes may scroll sideways, within its own frame. */
function tooWide(): string[] {
  const scrolls = (it: Element): boolean => /auto|scroll/.test(getComputedStyle(it).overflowX);
  return [...document.querySelectorAll("*")]
    .filter((it) => it.scrollWidth > it.clientWidth + 1 && (it.matches("html, main") || scrolls(it)))
    .filter((it) => !it.closest(".matrices"))
    .map((it) => `${it.tagName}.${it.className} needs ${it.scrollWidth} px and has ${it.clientWidth}`);
}

/** With SCREENSHOTS in the environment, that directory gets a picture of every view. */
export async function screenshot(page: Page, name: string): Promise<void> {
  const directory = process.env.SCREENSHOTS;
  if (directory) await page.screenshot({ path: `${directory}/${name}.png` });
}

export async function examine({ page }: Tab, view: string): Promise<void> {
  await untilCount(page.locator("[aria-busy=true]"), 0);
  // What is under the pointer has other colours, and would differ from run to run.
  await page.mouse.move(0, 0);
  for (const colorScheme of ["dark", "light"] as const) {
    await page.emulateMedia({ colorScheme });
    await page.locator(`html[data-theme=${colorScheme}]`).waitFor();
    await page.evaluate(() => Promise.allSettled(document.getAnimations().map((it) => it.finished)));
    const faults = await seriousFaults(page, colorScheme === "dark" ? OF_COLOURS : {});
    assert.deepEqual(faults, [], `axe, in ${view}, ${colorScheme}:\n${faults.join("\n")}`);
    await screenshot(page, `${view}-${colorScheme}`);
  }
  await page.setViewportSize(PHONE);
  // Charts and the terminal follow their frames a moment later.
  await until(async () => assert.deepEqual(await page.evaluate(tooWide), []));
  await screenshot(page, `${view}-phone`);
  await page.setViewportSize(DESKTOP);
}
