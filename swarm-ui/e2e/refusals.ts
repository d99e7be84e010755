// What must do nothing.

import assert from "node:assert/strict";
import { shows, type Tab } from "./browser.ts";
import { examine } from "./examine.ts";
import { swarm } from "./swarm.ts";

export async function aUsedLinkGivesNoSession(tab: Tab): Promise<void> {
  tab.tolerate(/^console: Failed to load resource: .* 401 /);
  await tab.untilTitle("This link no longer works");
  assert.deepEqual(await tab.page.context().cookies(), []);
  assert.equal(await tab.send("GET", "/services"), 401);
  await examine(tab, "used-link");
}

export async function aViewerChangesNothing(viewer: Tab, admin: Tab): Promise<void> {
  const replicas = (): Promise<string> => swarm("service ls --filter name=shop_report --format {{.Replicas}}");
  await viewer.untilTitle("Overview");
  await viewer.visit("/networks/vault", "vault");
  await shows(viewer.page.locator(".page-title"), "encrypted");
  await viewer.visit("/secrets", "Secrets");
  await shows(viewer.get("main"), "The role view may not see secrets");
  await viewer.visit("/services/shop_report/logs", "shop_report");
  await shows(viewer.get("main"), "The role view may not read logs");
  await examine(viewer, "viewer");
  for (const name of ["Scale", "Change image", "Roll back"]) {
    assert.ok(await viewer.get("button", name).isDisabled(), name);
  }
  await viewer.get("button", "Scale").press("Enter");
  await shows(viewer.get("dialog"), "The role view may not change services");
  assert.deepEqual(viewer.faults(), []);

  viewer.tolerate(/^console: Failed to load resource: .* 403 /);
  const [{ ID, Version, Spec }] = JSON.parse(await swarm("service inspect shop_report"));
  const scale = (tab: Tab): Promise<number> =>
    tab.send("POST", `/services/${ID}/update?version=${Version.Index}`, {
      ...Spec,
      Mode: { Replicated: { Replicas: 2 } },
    });
  assert.equal(await scale(viewer), 403);
  assert.equal(await replicas(), "0/1");
  // Only the role was wrong with that request.
  assert.equal(await scale(admin), 200);
  assert.equal(await replicas(), "0/2");
}
