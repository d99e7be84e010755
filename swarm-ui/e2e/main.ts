// The page in Chromium, against a real swarm of three hosts. The first failure ends the run.

import assert from "node:assert/strict";
import { fileURLToPath } from "node:url";
import { launch, Tab } from "./browser.ts";
import * as decisions from "./decisions.ts";
import { screenshot } from "./examine.ts";
import * as operator from "./operator.ts";
import { aUsedLinkGivesNoSession, aViewerChangesNothing } from "./refusals.ts";
import { swarm, untilPrints } from "./swarm.ts";

async function step(action: (tab: Tab, admin: Tab) => Promise<void>, tab: Tab, admin = tab): Promise<void> {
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

// It adds interfaces for a moment, which the browser must not see. The page shows a failed result too.
await swarm("network test").catch(console.log);
await swarm("stack deploy --detach shop --compose-file", fileURLToPath(new URL("shop.yml", import.meta.url)));
await untilPrints("stack services --format {{.Name}}={{.Replicas}} shop", "shop_db=1/1\nshop_report=0/1\nshop_web=1/1");

const browser = await launch();
try {
  const link = await swarm("ui --role admin --name jo");
  const admin = await Tab.open(browser, link);
  await step(operator.findsABrokenServiceAndItsCause, admin);

  const latecomer = await Tab.open(browser, link);
  await step(aUsedLinkGivesNoSession, latecomer);
  await latecomer.close();
  const viewer = await Tab.open(browser, await swarm("ui"));
  await step(aViewerChangesNothing, viewer, admin);
  await viewer.close();

  await step(operator.seesAnEdgeAppearAndAPolicyDropIt, admin);
  await step(operator.searchesByKeyboardAndSeesUsage, admin);
  await step(operator.seesMarkupAsTextAndSearchesTheLog, admin);
  await step(operator.scalesChangesTheImageAndRollsBack, admin);
  await step(operator.typesInATerminalOnAnotherNode, admin);
  await step(operator.opensEveryOtherViewByItsLink, admin);
  await step(decisions.runsACronJobAndSeesItFail, admin);
  await step(decisions.seesWhatARolloutWaitsFor, admin);
  await step(operator.drainsANode, admin);
  await step(decisions.rebalancesAService, admin);
  await step(operator.seesWhoDidIt, admin);
  await step(operator.isToldThatTheAgentIsGone, admin);
} finally {
  await browser.close();
}
