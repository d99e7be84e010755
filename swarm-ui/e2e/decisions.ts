// How the page, the events and the command line explain what the controllers decide.

import assert from "node:assert/strict";
import { shows, type Tab, untilCount } from "./browser.ts";
import { examine } from "./examine.ts";
import { act, rows } from "./operator.ts";
import { outputs, swarm, untilPrints } from "./swarm.ts";

const CREATE = "service create --detach --constraint node.role==worker";

export async function runsACronJobAndSeesItFail(tab: Tab): Promise<void> {
  const job = `${CREATE} --name dump --mode replicated-job --restart-condition none`;
  const suspended = "--label swarm.cron.suspend=true --label swarm.cron.timezone=Europe/Berlin";
  await swarm(`${job} ${suspended} --label`, "swarm.cron.schedule=0 3 29 2 *", "app:1", "sh", "-c", "exit 3");
  await tab.visit("/services/dump", "dump");
  const schedule = tab.get("region", "Schedule");
  await shows(schedule, /0 3 29 2 \*.*Europe\/Berlin.*suspended.*None yet/);
  await swarm("service update --detach --label-rm swarm.cron.suspend dump");
  await shows(schedule, /Next run\s*in /);

  await act(tab, "Run now", "service update --force dump");
  await shows(schedule, /Last run\s*Failed/);
  await shows(tab.get("region", "Decisions"), /has failed.*cron: fail.*Started.*cron: run/);
  await shows(tab.get("main"), "The last run has failed. Task: non-zero exit (3)");
  await swarm("service update --detach --force dump");
  await tab.get("button", "With history").click();
  await untilCount(rows(tab, "Tasks").filter({ hasText: "Failed" }), 2);
  await tab.get("button", "Current").click();
  await untilCount(rows(tab, "Tasks").filter({ hasText: "Failed" }), 1);
  await shows(schedule, /Last run\s*Failed/);
  await examine(tab, "cron-job");

  const { stdout, stderr } = await outputs("service ps dump");
  assert.doesNotMatch(stdout, /cron:/);
  assert.match(stderr, /Decisions about dump:.* ago +cron: fail +.*has failed \(task \w{12}\)/s);
  assert.equal((await outputs("service ps --quiet dump")).stderr, "");
  assert.match(await swarm("service inspect --pretty dump"), /\nDecisions:\n.* ago +cron: run +started/s);
  await tab.visit("/events?q=cron", "Events");
  await shows(tab.get("table", "Events").getByRole("row"), /dump.*has failed.*the swarm/);
}

export async function seesWhatARolloutWaitsFor(tab: Tab): Promise<void> {
  await swarm(`${CREATE} --name late --label swarm.start.after=shop_report:healthy app:1`);
  await tab.visit("/services/late", "late");
  await shows(tab.get("main"), "The rollout has not begun. Waiting for shop_report to be healthy");
  await examine(tab, "waiting-rollout");
}

/** Both tasks of shop_web have left host3, which is drained. */
export async function rebalancesAService(tab: Tab): Promise<void> {
  await swarm("node update --availability active host3");
  await untilPrints("service ls --filter name=shop_web --format {{.Replicas}}", "2/2");
  await tab.visit("/services/shop_web", "shop_web");
  await act(tab, "Rebalance", "service rebalance shop_web");
  await shows(tab.get("region", "Decisions"), /Moved replica \d from host2 to host3/);
}
