// An admin meets a stale plan, tries releases on a canary, and rolls the stack of deploy.ts back.

import assert from "node:assert/strict";
import type { Locator } from "playwright-core";
import { shows, type Tab, untilCount } from "./browser.ts";
import { examine } from "./examine.ts";
import { act } from "./operator.ts";
import { swarm, untilPrints } from "./swarm.ts";

const IMAGE = "service ls --filter name=blog_web --format {{.Image}}";
const UPDATE = "service inspect --format {{.UpdateStatus.State}} blog_web";
const MEMBER = "--label com.docker.stack.namespace=blog --replicas 0 --detach";

const trial = (tab: Tab): Locator => tab.get("region", "Trial of blog_web");

export async function isRefusedADeploymentThatWouldExceedItsPlan(tab: Tab): Promise<void> {
  tab.tolerate(/^console: Failed to load resource: .* 4\d\d .*\/swarm\.v1\/stacks\/(plan|deploy)$/);
  await tab.visit("/deploy/blog", "Deploy a stack");
  const networks = "networks: { default: { external: true, name: shop_default } }";
  await tab.get("textbox", "Stack file").fill(`services:\n  other: { image: "app:1" }\n${networks}\n`);
  await tab.get("checkbox", "Remove the stack's services that the file lacks").check();
  await tab.get("button", "Show plan").click();
  await shows(tab.get("list", "Steps"), /remove service blog_web/);

  await swarm(`service create --name blog_late ${MEMBER} app:1`);
  await tab.get("button", "Deploy").click();
  await shows(tab.get("region", "Plan").getByRole("alert"), "the plan is out of date");
  assert.equal(await swarm("stack services --format {{.Name}} blog"), "blog_late\nblog_web");
}

export async function endsOneTrialAndPromotesAnother(tab: Tab): Promise<void> {
  const release = "service update --label-add swarm.update.canary=1 --image app:1 blog_web";
  await tab.visit("/stacks/blog", "blog");
  await swarm(release);
  await shows(trial(tab), "On trial");
  await untilCount(tab.get("list", "Old tasks").getByRole("listitem").filter({ hasText: "app:2" }), 2);
  await shows(tab.get("list", /^Canaries/), /Running\s*app:1/);
  await examine(tab, "trial");
  await act(tab, "End trial", "service rollback blog_web");
  await trial(tab).waitFor({ state: "detached" });
  await untilPrints(UPDATE, "rollback_completed");
  assert.equal(await swarm(IMAGE), "app:2");

  await swarm(release);
  await shows(trial(tab), "On trial");
  await act(tab, "Promote", "service promote blog_web");
  await untilPrints(UPDATE, "completed");
  assert.equal(await swarm(IMAGE), "app:1");
}

export async function readsTheReleasesAndRollsBackAfterAPlan(tab: Tab): Promise<void> {
  const releases = tab.get("region", "Releases");
  await shows(releases, /Completed\s*web: app:1/);
  await shows(releases, "kim");
  await examine(tab, "releases");

  await releases.getByRole("button", { name: "Roll back" }).click();
  const dialog = tab.get("dialog");
  await shows(dialog.getByRole("list", { name: "Steps" }), /update service blog_web.*app:1\S* -> app:2/s);
  await examine(tab, "dialog-stack-rollback");
  assert.equal(await swarm(IMAGE), "app:1");
  await dialog.getByRole("button", { name: "Roll back" }).click();
  await dialog.waitFor({ state: "detached" });
  await untilPrints(UPDATE, "rollback_completed");
  assert.equal(await swarm(IMAGE), "app:2");
  await shows(releases, /rollback to \d/);
}
