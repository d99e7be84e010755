// One step of a run: its result, and what the tab showed if it has failed.

import assert from "node:assert/strict";
import type { Tab } from "./browser.ts";
import { screenshot } from "./examine.ts";

export async function step(action: (tab: Tab, admin: Tab) => Promise<void>, tab: Tab, admin = tab): Promise<void> {
  const start = performance.now();
  try {
    await action(tab, admin);
    assert.deepEqual(tab.faults(), []);
  } catch (failure) {
    console.log(`failed: ${action.name}`, tab.faults());
    console.log(`${tab.page.url()} shows:\n${await tab.page.locator("body").ariaSnapshot().catch(String)}`);
    await screenshot(tab.page, "failure");
    throw failure;
  }
  console.log(`ok: ${action.name}, ${Math.round(performance.now() - start)} ms`);
}
