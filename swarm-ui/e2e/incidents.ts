// How the page shows what has gone wrong with a service, and what has not. A run of its own, on two hosts.

import assert from "node:assert/strict";
import { writeFile } from "node:fs/promises";
import { launch, shows, Tab, untilCount } from "./browser.ts";
import { examine } from "./examine.ts";
import { act, rows } from "./operator.ts";
import { step } from "./step.ts";
import { swarm, variable } from "./swarm.ts";

const CREATE = "service create --detach --constraint node.hostname==host2 --stop-signal SIGKILL";

const onHost2 = (line: string): Promise<string> => swarm(`--host ${variable("HOST2")} ${line}`);
const isInState = (tab: Tab, state: string): Promise<void> => shows(tab.page.locator(".page-title"), state);

async function findsAStandaloneContainer(tab: Tab): Promise<void> {
  await onHost2("run --detach --name tool --network tools --volume flags:/flags --stop-signal SIGKILL app:1 sleep 999");
  await tab.visit("/networks/tools", "tools");
  await shows(rows(tab, "Containers"), /tool.*Running.*host2/);
  await examine(tab, "network-containers");
  await tab.page.keyboard.press("/");
  await tab.get("combobox", "Search").pressSequentially("tool");
  await shows(tab.page.getByRole("option", { selected: true }), /^tool.*app:1 on host2container/);
  await tab.page.keyboard.press("Enter");
  await tab.untilTitle("host2");
  await shows(rows(tab, "Containers"), /tool.*app:1.*tools/);
  await shows(tab.get("region", "Capacity"), /Disk in use[\d.]+ [MGT]B of [\d.]+ [GT]B/);
  await examine(tab, "node-containers");
}

async function readsAHealthCheckAndTriesTheServiceAgain(tab: Tab): Promise<void> {
  const check = "--health-interval 200ms --health-retries 1 --restart-max-attempts 1 --restart-delay 0s";
  const probe = "test -e /flags/ok || { echo the database is locked; exit 1; }";
  await swarm(
    `${CREATE} --name sick --mount src=flags,dst=/flags ${check} --health-cmd`,
    probe,
    "app:1",
    "sleep",
    "999",
  );
  await tab.visit("/services/sick?tasks=all", "sick");
  await untilCount(tab.get("cell", "Failed"), 2);
  await isInState(tab, "Unhealthy");
  await examine(tab, "unhealthy");
  await tab.get("link", "sick.1").first().click();
  await shows(tab.get("region", "Health check"), "the database is locked");
  await examine(tab, "health-check");

  await tab.visit("/volumes/flags", "flags");
  await shows(rows(tab, "Containers"), "tool");
  await examine(tab, "volume-containers");
  await onHost2("exec tool sh -c >/flags/ok");
  await tab.visit("/services/sick", "sick");
  await act(tab, "Try again", "service update --force sick");
  await shows(rows(tab, "Tasks"), "Running");
  await tab.get("button", "Restart").waitFor();
}

async function seesARollbackToARetiredSecret(tab: Tab): Promise<void> {
  const file = `${variable("TMPDIR")}/key`;
  await writeFile(file, "good");
  await swarm("secret create key", file);
  const flags = "--secret key --update-failure-action rollback --restart-delay 0s --rollback-monitor 1s";
  await swarm(
    `${CREATE} --name api ${flags} app:1 sh -c`,
    "read key </run/secrets/key; [ $key = good ] || exit 7; sleep 999",
  );
  await tab.visit("/secrets/key", "key");
  await shows(rows(tab, "Used by"), /^apiCurrent\w{25}1$/);
  await writeFile(file, "bad");
  await swarm("secret update --detach key", file);

  await tab.visit("/services/api/rollout", "api");
  await isInState(tab, "Rolled back");
  await shows(tab.get("region", "Rollout"), /Cause.*non-zero exit \(7\)/);
  await shows(tab.get("region", "Difference"), "ContainerSpec.Secrets");
  assert.equal(await tab.get("region", "Rollout").locator(".card-header .tone-warn").count(), 1);
  await examine(tab, "rolled-back");
  await tab.get("navigation", "Main").getByRole("link", { name: "Secrets" }).click();
  await shows(rows(tab, "Secrets"), /key.*1 on a retired version/);
  await examine(tab, "secrets");
  await tab.get("link", "key").click();
  await shows(rows(tab, "Used by"), /^apiRetired\w{25}1$/);
  await examine(tab, "secret");
}

async function seesFinishedWorkAsDoneAndIsWarnedOfAJobsNextRun(tab: Tab): Promise<void> {
  await swarm(`${CREATE} --name seed --restart-condition on-failure app:1 sh -c exit`);
  await swarm(`${CREATE} --name migrate --mode replicated-job app:1 sh -c exit`);
  await swarm("service update --detach --image app:2 migrate");
  await tab.visit("/services/seed", "seed");
  await isInState(tab, "Completed");
  await examine(tab, "one-shot");
  await tab.get("button", "Restart").click();
  await shows(tab.get("dialog"), "runs them again");
  await tab.get("button", "Cancel").click();
  await tab.visit("/services/migrate", "migrate");
  for (const name of ["Change image", "Roll back"]) {
    await tab.get("button", name).click();
    await shows(tab.get("dialog"), "The job will run again, with ");
    if (name === "Roll back") await examine(tab, "dialog-job");
    await tab.get("button", "Cancel").click();
  }
}

await swarm("network create --driver overlay --attachable tools");
const browser = await launch();
try {
  const admin = await Tab.open(browser, await swarm("ui --role admin"));
  await admin.untilTitle("Overview");
  await step(findsAStandaloneContainer, admin);
  await step(readsAHealthCheckAndTriesTheServiceAgain, admin);
  await step(seesARollbackToARetiredSecret, admin);
  await step(seesFinishedWorkAsDoneAndIsWarnedOfAJobsNextRun, admin);
  await admin.visit("/", "Overview");
  await shows(admin.get("region", "Problems"), "api");
  await examine(admin, "overview-incidents");
} finally {
  await browser.close();
}
