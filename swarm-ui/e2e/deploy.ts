// An admin deploys a stack, and edits an environment and a node's labels. Each step builds on the last.

import assert from "node:assert/strict";
import type { Locator } from "playwright-core";
import { shows, type Tab, untilCount } from "./browser.ts";
import { examine } from "./examine.ts";
import { swarm, untilPrints } from "./swarm.ts";

const MARKUP = "<img src=x onerror=alert(4)>";
const GREETING = "hello $USER=1";
const SERVICES = "service ls --filter name=blog_ --format {{.Name}}={{.Replicas}}";

/** As in shop.yml, nothing runs on the manager. The network exists, so no interface changes under the browser. */
const NETWORKS = "networks: { default: { external: true, name: shop_default } }\n";
const WEB = `services:
  web:
    image: app:\${TAG:-1}
    command: [sh, -c, "echo $$VERSION; sleep 999"]
    stop_signal: SIGKILL
    environment:
      GREETING: \${GREETING}
      OLD: \${OLD-unused}
      NODE: "{{.Node.Hostname}}"
    deploy:
      replicas: 2
      labels:
        note: ${MARKUP}
      placement:
        constraints: [node.role == worker]
      update_config: { parallelism: 0, monitor: 1s }
`;
const FILE = `${WEB}  idle:\n    image: app:1\n    deploy: { replicas: 0 }\n${NETWORKS}`;

const planOf = (tab: Tab): Locator => tab.get("region", "Plan");
const steps = (tab: Tab): Locator => tab.get("list", "Steps").getByRole("listitem");
const rolloutOfWeb = (tab: Tab): Locator =>
  tab.get("region", "Rollout").getByRole("listitem").filter({ hasText: "blog_web" });
const untilLocked = (tab: Tab, name: string): Promise<void> =>
  tab.page.getByRole("button", { name, exact: true, disabled: true }).waitFor();

async function hasNoMarkup(tab: Tab): Promise<void> {
  assert.equal(await tab.get("main").locator("img, script").count(), 0);
}

async function environmentOfWeb(): Promise<string[]> {
  return JSON.parse(await swarm("service inspect blog_web"))[0].Spec.TaskTemplate.ContainerSpec.Env;
}

async function addRow(tab: Tab, noun: string, name: string, value: string): Promise<void> {
  await tab.get("button", `Add a ${noun}`).click();
  const row = tab.get("listitem").filter({ has: tab.get("textbox", "Value of the new row") });
  await row.getByRole("textbox", { name: "Value of the new row" }).fill(value);
  await row.getByRole("textbox", { name: "Name", exact: true }).fill(name);
}

export async function readsWhyAFileIsRefused(tab: Tab): Promise<void> {
  tab.tolerate(/^console: Failed to load resource: .* 400 .*\/swarm\.v1\/stacks\/plan$/);
  await tab.untilTitle("Overview");
  await tab.visit("/services", "Services");
  await tab.get("link", "Deploy a stack").click();
  await tab.get("textbox", "Stack name").fill("blog");
  const refusal = planOf(tab).getByRole("alert");
  const refuses = async (line: string, message: RegExp): Promise<void> => {
    await tab.get("textbox", "Stack file").fill(`services:\n  web:\n    image: app:1\n    ${line}\n`);
    await tab.get("button", "Show plan").click();
    await shows(refusal, message);
    await untilLocked(tab, "Deploy");
  };
  await refuses("env_file: /etc/hostname", /stack\.yml:4:.*env_file/);
  await refuses(`hostname: \${HOME}`, /variable HOME is not given/);
  await refuses(`stop_grace_period: ${MARKUP}`, /stack\.yml:4:.*stop_grace_period/);
  await shows(refusal, MARKUP);
  await hasNoMarkup(tab);
  await examine(tab, "deploy-refused");
}

export async function plansDeploysAndWatchesTheRollout(tab: Tab): Promise<void> {
  await tab.get("textbox", "Stack file").fill(FILE);
  await tab.get("textbox", "Value of GREETING").fill("a draft");
  await untilCount(tab.get("list", "Variables").getByRole("listitem"), 3);
  // OLD is empty on purpose, and TAG keeps its default.
  await tab.get("checkbox", "Set OLD").check();
  await tab.get("button", "Show plan").click();
  await shows(steps(tab), /create service blog_web.*starts 2 tasks/);
  await examine(tab, "deploy-plan");
  assert.equal(await swarm(SERVICES), "");

  await tab.get("textbox", "Value of GREETING").fill(GREETING);
  await untilLocked(tab, "Deploy");
  await untilCount(steps(tab), 0);
  await tab.get("button", "Show plan").click();
  await tab.get("button", "Deploy").click();
  await shows(tab.get("region", "Output"), "Creating service blog_web");
  await shows(rolloutOfWeb(tab), /2 of 2 running\s*2 up to date/);
  await untilLocked(tab, "Deploy");
  await examine(tab, "deploy-rollout");
  assert.deepEqual((await environmentOfWeb()).sort(), [`GREETING=${GREETING}`, "NODE={{.Node.Hostname}}", "OLD="]);
  const kept = await tab.page.evaluate(() => JSON.stringify([localStorage, sessionStorage, location.href]));
  assert.doesNotMatch(kept, /hello|GREETING|SIGKILL/);

  await rolloutOfWeb(tab).getByRole("link").click();
  await tab.untilTitle("blog_web");
  await tab.visit("/services/blog_web", "blog_web");
  await shows(tab.get("region", "Labels"), MARKUP);
  await hasNoMarkup(tab);
}

export async function uploadsAChangedFile(tab: Tab): Promise<void> {
  await tab.visit("/stacks/blog", "blog");
  await tab.get("link", "Deploy a new version").click();
  assert.equal(await tab.get("textbox", "Stack name").inputValue(), "blog");
  const upload = (name: string, buffer: Buffer): Promise<void> =>
    tab.page.getByLabel("Upload a file").setInputFiles({ name, mimeType: "application/yaml", buffer });
  await upload("latin.yml", Buffer.from("# café\n", "latin1"));
  await shows(tab.get("alert"), "latin.yml is not text in UTF-8 or UTF-16");
  await upload("large.yml", Buffer.alloc(4 * 1024 * 1024 + 1, "#"));
  await shows(tab.get("alert"), "large.yml is larger than 4 MiB");

  // As Windows PowerShell writes it.
  await upload("blog.yml", Buffer.from(`\ufeff${WEB}${NETWORKS}`.replaceAll("\n", "\r\n"), "utf16le"));
  await tab.get("textbox", "Value of TAG").fill("2");
  await tab.get("textbox", "Value of GREETING").fill(GREETING);
  assert.equal(await tab.get("textbox", "Stack file").inputValue(), WEB + NETWORKS);
  await tab.get("checkbox", "Remove the stack's services that the file lacks").check();
  await tab.get("button", "Show plan").click();
  await shows(steps(tab), /update service blog_web.*replaces 2 tasks/);
  await shows(steps(tab), /remove service blog_idle/);
  await examine(tab, "deploy-update");
  await tab.get("button", "Deploy").click();
  await shows(tab.get("region", "Output"), "blog_web");
  await untilPrints("service inspect --format {{.UpdateStatus.State}} blog_web", "completed");
  await shows(rolloutOfWeb(tab), /2 of 2 running\s*2 up to date/);
  await untilPrints(SERVICES, "blog_web=2/2");
  assert.equal(await swarm("service ls --filter name=blog_web --format {{.Image}}"), "app:2");
}

export async function editsAnEnvironment(tab: Tab): Promise<void> {
  const before = await environmentOfWeb();
  await tab.visit("/services/blog_web", "blog_web");
  await tab.get("button", "Edit environment").click();
  const dialog = tab.get("dialog");
  await shows(dialog, "The next deployment of its file undoes this change");
  await tab.get("textbox", "Value of GREETING").fill("a=b\nc");
  await tab.get("button", "Remove OLD").click();
  await addRow(tab, "variable", "NEW", MARKUP);
  await untilLocked(tab, "Update");
  await tab.get("button", "Show plan").click();
  await shows(steps(tab), /update service blog_web.*replaces 2 tasks/);
  for (const part of ["environment:", "+NEW", "~GREETING", "-OLD"]) await shows(steps(tab), part);
  await shows(dialog, "~ is changed");
  await hasNoMarkup(tab);
  await examine(tab, "dialog-environment");
  assert.deepEqual(await environmentOfWeb(), before);

  await tab.get("button", "Update").click();
  await dialog.waitFor({ state: "detached" });
  const kept = before.filter((it) => !it.startsWith("OLD=")).map((it) => it.replace(GREETING, "a=b\nc"));
  assert.deepEqual(await environmentOfWeb(), [...kept, `NEW=${MARKUP}`]);
  await shows(tab.get("region", "Difference"), "NEW=");
  await untilPrints("service inspect --format {{.UpdateStatus.State}} blog_web", "completed");
  await shows(tab.get("region", "Rollout"), /Update completed\s*2 up to date/);
}

export async function editsTheLabelsOfANode(tab: Tab): Promise<void> {
  const dialog = tab.get("dialog");
  await swarm("node update --label-add zone=a --label-add rack=1 host2");
  await tab.visit("/nodes/host2", "host2");
  await shows(tab.get("region", "Labels"), "zone=a");
  await tab.get("button", "Edit labels").click();
  await addRow(tab, "label", "", MARKUP);
  await shows(dialog, "Enter a name, or remove the row");
  const name = tab.get("textbox", "Name").last();
  await name.fill("zone");
  await shows(dialog, "The name zone is used more than once");
  await untilLocked(tab, "Save");
  await examine(tab, "dialog-labels");

  await name.fill("note");
  await tab.get("textbox", "Value of zone").fill("b");
  await tab.get("button", "Remove rack").click();
  await shows(dialog.getByRole("code"), "swarm-manager node update --label-rm rack --label-add zone=b");
  await tab.get("button", "Save").click();
  await dialog.waitFor({ state: "detached" });
  await shows(tab.get("region", "Labels"), `note=${MARKUP}`);
  await hasNoMarkup(tab);
  assert.deepEqual(JSON.parse(await swarm("node inspect host2"))[0].Spec.Labels, { note: MARKUP, zone: "b" });
}

export async function aLowerRoleIsOfferedNoneOfIt(tab: Tab): Promise<void> {
  const offers = tab.get("link", /^Deploy/).or(tab.get("button", /^(Deploy|Edit|Show plan)/));
  await tab.untilTitle("Overview");
  for (const [route, title, text] of [
    ["/services", "Services", "blog_web"],
    ["/stacks/blog", "blog", "blog_web"],
    ["/services/blog_web", "blog_web", "Change image"],
    ["/nodes/host2", "host2", "Drain"],
    ["/deploy/blog", "Deploy a stack", "may not deploy stacks"],
  ] as const) {
    await tab.visit(route, title);
    await shows(tab.get("main"), text);
    assert.equal(await offers.count(), 0, route);
  }
  await tab.page.keyboard.press("/");
  await tab.get("combobox", "Search").fill("deploy a stack");
  await shows(tab.get("dialog"), "Nothing has this name");
  assert.deepEqual(tab.faults(), []);

  tab.tolerate(/^console: Failed to load resource: .* 403 /);
  const stack = { Name: "other", FileName: "stack.yml", Content: FILE, Variables: { GREETING }, Prune: false };
  for (const path of ["/swarm.v1/stacks/plan", "/swarm.v1/stacks/deploy"]) {
    assert.equal(await tab.send("POST", path, stack), 403, path);
  }
}

export async function removeTheStack(): Promise<void> {
  await swarm("stack rm blog");
  await untilPrints(SERVICES, "");
}
