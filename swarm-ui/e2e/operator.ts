// What an administrator does on the page. Each step begins with the swarm as the last one left it.

import assert from "node:assert/strict";
import type { Locator } from "playwright-core";
import { shows, type Tab, untilCount } from "./browser.ts";
import { examine } from "./examine.ts";
import { swarm, until, untilPrints, variable } from "./swarm.ts";

const IMAGE_OF_WEB = "service ls --filter name=shop_web --format {{.Image}}";

export const rows = (tab: Tab, table: string): Locator => tab.get("table", table).getByRole("row");

function openTab(tab: Tab, name: string): Promise<void> {
  return tab.get("navigation", "Service").getByRole("link", { name }).click();
}

/** Presses an action's button, fills its field, expects its command, and confirms. */
export async function act(
  tab: Tab,
  name: string,
  command: string,
  field?: [name: string, value: string],
): Promise<void> {
  const dialog = tab.get("dialog");
  await tab.get("button", name).click();
  if (field) await dialog.getByRole("textbox", { name: field[0] }).fill(field[1]);
  await shows(dialog.getByRole("code"), `swarm-manager ${command}`);
  await examine(tab, `dialog-${name.toLowerCase().replace(" ", "-")}`);
  await dialog.getByRole("button", { name, exact: true }).click();
  await dialog.waitFor({ state: "detached" });
}

export async function findsABrokenServiceAndItsCause(tab: Tab): Promise<void> {
  await tab.untilTitle("Overview");
  assert.doesNotMatch(tab.page.url(), /login/);
  const problem = tab.get("region", "Problems").getByRole("listitem").filter({ hasText: "shop_report" });
  await shows(problem, "scheduling constraints not satisfied");
  await shows(problem.getByRole("code"), /^swarm-manager .*shop_report/);
  await examine(tab, "overview");
  await problem.getByRole("link", { name: "shop_report" }).click();
  await tab.untilTitle("shop_report");
  await shows(rows(tab, "Tasks"), "scheduling constraints not satisfied");
  await shows(tab.get("region", "Details"), "node.labels.gpu == true");
  await examine(tab, "broken-service");
}

export async function seesAnEdgeAppearAndAPolicyDropIt(tab: Tab): Promise<void> {
  await tab.get("navigation", "Main").getByRole("link", { name: "Map" }).click();
  const edge = tab.get("button", /^shop_web to shop_db, 5432\/tcp/);
  const parties = tab.get("group", "Traffic map").getByRole("button", { name: /^shop_\w+,/ });
  const places = (): Promise<number[][]> =>
    parties.evaluateAll((all: HTMLElement[]) => all.map((it) => [it.offsetLeft, it.offsetTop]));
  const described = async (): Promise<string> => (await edge.getAttribute("aria-label")) ?? "";
  await untilCount(parties, 3);
  assert.equal(await edge.count(), 0);

  await swarm("service exec shop_web sh -c", ">/tmp/call");
  await until(async () => assert.match(await described(), /B\/s/));
  assert.doesNotMatch(await described(), /denied/);
  const before = await places();

  await swarm("service update --detach --label-add swarm.policy.allow=report:5432/tcp shop_db");
  await until(async () => assert.match(await described(), /denied by policy/));
  const first = await described();
  await until(async () => assert.notEqual(await described(), first));
  assert.deepEqual(await places(), before, "the layout has moved");
  await examine(tab, "map");

  await edge.click();
  const panel = tab.get("complementary", "shop_web to shop_db");
  await shows(panel, "No rule allows 5432/tcp");
  await shows(panel.getByRole("code"), "swarm.policy.allow=report:5432/tcp");
  await shows(panel.getByRole("region", { name: "History" }), "dropped");
  await examine(tab, "edge");
  await tab.page.keyboard.press("Escape");
  await panel.waitFor({ state: "detached" });
  await tab.get("button", "Table").click();
  await shows(rows(tab, "Edges").filter({ hasText: "shop_db" }), /denied/i);
  await examine(tab, "edges");
  await tab.visit("/services/shop_db/traffic", "shop_db");
  await shows(rows(tab, "Inbound"), "5432/tcp");
  await examine(tab, "traffic");
}

export async function searchesByKeyboardAndSeesUsage(tab: Tab): Promise<void> {
  await tab.page.keyboard.press("/");
  await tab.get("combobox", "Search").pressSequentially("shop_web");
  await shows(tab.page.getByRole("option", { selected: true }), /^shop_webapp:1/);
  await examine(tab, "search");
  await tab.page.keyboard.press("Enter");
  await tab.untilTitle("shop_web");
  await shows(rows(tab, "Tasks").getByRole("cell"), /^[1-9][\d.]* [KM]iB$/);
  await shows(tab.get("region", "Usage"), /[KM]iB/);
  await examine(tab, "service");
}

export async function seesMarkupAsTextAndSearchesTheLog(tab: Tab): Promise<void> {
  const elements = tab.get("main").locator("img, script");
  await shows(tab.get("region", "Labels"), '<img src="/from-a-label" onerror="alert(3)">');
  assert.equal(await elements.count(), 0);
  await openTab(tab, "Logs");
  const log = tab.get("log", "Logs");
  await shows(log, '<img src="/from-a-log" onerror="alert(1)"><script>alert(2)</script>');
  await shows(log, "cannot find the needle");
  assert.equal(await elements.count(), 0);
  await examine(tab, "logs");
  await tab.get("searchbox", "Search the logs").fill("needle");
  await log.getByText("started version 1").waitFor({ state: "detached" });
  await shows(log.locator("mark"), "needle");
  await examine(tab, "logs-search");
}

export async function scalesChangesTheImageAndRollsBack(tab: Tab): Promise<void> {
  const running = rows(tab, "Tasks").filter({ hasText: "Running" });
  await openTab(tab, "Tasks");
  await act(tab, "Scale", "service scale shop_web=2", ["Replicas", "2"]);
  await untilCount(running, 2);

  await act(tab, "Change image", "service update --image app:2 shop_web", ["Image", "app:2"]);
  await openTab(tab, "Rollout");
  await shows(tab.get("region", "Difference"), /app:1.*app:2/);
  await untilPrints("service inspect --format {{.UpdateStatus.State}} shop_web", "completed");
  assert.equal(await swarm(IMAGE_OF_WEB), "app:2");
  await shows(tab.get("region", "History"), /update completed/i);
  await examine(tab, "rollout");

  await act(tab, "Roll back", "service rollback --to 1 shop_web");
  await shows(tab.get("region", "History"), /rollback completed/i);
  assert.equal(await swarm(IMAGE_OF_WEB), "app:1");
  await openTab(tab, "Tasks");
  await untilCount(running.filter({ hasText: "app:1" }), 2);
}

export async function typesInATerminalOnAnotherNode(tab: Tab): Promise<void> {
  await openTab(tab, "Terminal");
  const task = tab.get("combobox", "Task");
  const name = (await task.getByRole("option", { name: /^shop_web\.2 on host[23]$/ }).textContent()) ?? "";
  const node = name.split(" ").at(-1);
  await task.selectOption({ label: name });
  await tab.get("button", "Connect").click();
  const screen = tab.page.locator(".xterm-rows");
  await shows(screen, /[~/] #/);
  await tab.page.keyboard.type("echo $NODE-$VERSION-$((6*7))\n");
  await shows(screen, `${node}-1-42`);
  await examine(tab, "terminal");
  await tab.page.keyboard.type("exit 3\n");
  await shows(tab.get("status"), "Exited with code 3");
}

export async function drainsANode(tab: Tab): Promise<void> {
  await tab.visit("/nodes", "Nodes");
  await shows(rows(tab, "Nodes").filter({ hasText: "host3" }), /\d%/);
  await examine(tab, "nodes");
  await tab.get("link", "host3").click();
  await tab.untilTitle("host3");
  await examine(tab, "node");
  await act(tab, "Drain", "node update --availability drain host3");
  await tab.get("button", "Activate").waitFor();
  await untilPrints("service ps --filter desired-state=running --format {{.Node}} shop_web", "host2\nhost2");
}

export async function seesWhoDidIt(tab: Tab): Promise<void> {
  await tab.visit("/events", "Events");
  const own = rows(tab, "Events").filter({ hasText: "ui:jo" });
  await shows(own, /shop_web.*scaled from 1 to 2/i);
  await shows(own, /host3.*drain/);
  await shows(rows(tab, "Events").filter({ hasText: "root@host1" }), /shop_db.*created/i);
  await examine(tab, "events");
}

export async function opensEveryOtherViewByItsLink(tab: Tab): Promise<void> {
  const task = await swarm("service ps --quiet --no-trunc --filter desired-state=running shop_db");
  const views = [
    ["services", "/services", "Services", "report"],
    ["stack", "/stacks/shop", "shop", "report"],
    ["specification", "/services/shop_web/spec", "shop_web", "from-a-label"],
    ["task", `/tasks/${task}`, "shop_db.1", "host2"],
    ["network-test", "/nodes?view=test", "Nodes", "Routing mesh"],
    ["networks", "/networks", "Networks", "shop_default"],
    ["network", "/networks/shop_default", "shop_default", "shop_db"],
    ["volumes", "/volumes", "Volumes", "shop_data"],
    ["volume", "/volumes/shop_data", "shop_data", "host2"],
  ] as const;
  for (const [name, route, title, text] of views) {
    await tab.visit(route, title);
    await shows(tab.get("main"), text);
    await examine(tab, name);
  }
}

export async function isToldThatTheAgentIsGone(tab: Tab): Promise<void> {
  await tab.visit("/", "Overview");
  await examine(tab, "overview-later");
  assert.deepEqual(tab.faults(), []);
  tab.tolerate(/^console: (Failed to load resource: (net::ERR_|.* 503 )|WebSocket connection to)/);
  const agent = Number(variable("AGENT_PID"));
  process.kill(agent, "SIGSTOP");
  try {
    await shows(tab.get("banner"), "No reply");
  } finally {
    process.kill(agent, "SIGKILL");
  }
  await shows(tab.get("status"), "Disconnected");
  await shows(tab.get("region", "Problems"), "shop_report");
  await examine(tab, "disconnected");
}

export async function goesOnWhenTheAgentIsBack(tab: Tab): Promise<void> {
  // tests/netns/tests/page.rs reads this line.
  console.log("start the agent");
  await shows(tab.get("banner"), "Live");
  await tab.visit("/configs", "Configs");
  await shows(tab.get("main"), "The swarm has no configs");
}
