// The browser's part of `cargo xtask bench page`. It logs in by the link in its argument, loads each
// view with an empty cache, and prints the figures as JSON.

import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { type Browser, type BrowserContext, chromium, type Page } from "playwright-core";
import { madeUpMatrix } from "./matrix.ts";

interface View {
  name: string;
  route: string;
  /** A selector of what the view shows once it has its data. */
  content: string;
}

const VIEWS: View[] = [
  { name: "overview", route: "#/", content: "main section" },
  { name: "services", route: "#/services", content: "main tr[data-row]" },
  { name: "map", route: "#/map", content: ".map-label" },
  { name: "map of one stack", route: "#/map?stack=app07", content: ".map-label" },
];

type Login = Awaited<ReturnType<BrowserContext["storageState"]>>;

/** Runs in the page. A view can be used when its content is painted, nothing loads, and the next task runs. */
function markUsable(content: string): void {
  const observer = new MutationObserver(() => {
    if (!document.querySelector(content) || document.querySelector('[aria-busy="true"]')) return;
    observer.disconnect();
    requestAnimationFrame(() => setTimeout(() => performance.mark("usable")));
  });
  observer.observe(document, { subtree: true, childList: true, attributes: true });
}

/** Runs in the page. */
function readFigures(): { ms: number; kB: number } | undefined {
  const [usable] = performance.getEntriesByName("usable");
  const files = performance
    .getEntries()
    .filter((it) => it instanceof PerformanceResourceTiming)
    .filter((it) => it.initiatorType !== "fetch");
  return usable && { ms: usable.startTime, kB: files.reduce((sum, it) => sum + it.encodedBodySize, 0) / 1000 };
}

/** The agent's own reply is awaited, so that its time counts. */
async function replaceMatrix(page: Page): Promise<void> {
  const body = Buffer.from(JSON.stringify(madeUpMatrix())).toString("base64");
  const session = await page.context().newCDPSession(page);
  session.on("Fetch.requestPaused", ({ requestId, responseStatusCode = 502 }) => {
    // The page may have been closed meanwhile.
    session.send("Fetch.fulfillRequest", { requestId, responseCode: responseStatusCode, body }).catch(() => {});
  });
  await session.send("Fetch.enable", { patterns: [{ urlPattern: "*/traffic/matrix\\?*", requestStage: "Response" }] });
}

async function logIn(browser: Browser, link: string): Promise<Login> {
  const page = await browser.newPage();
  await page.goto(link);
  await page.getByRole("heading", { name: "Overview" }).waitFor();
  const login = await page.context().storageState();
  await page.close();
  return login;
}

async function load(browser: Browser, login: Login, link: string, view: View): Promise<{ ms: number; kB: number }> {
  const page = await browser.newPage({ storageState: login, viewport: { width: 1440, height: 900 } });
  await replaceMatrix(page);
  await page.addInitScript(markUsable, view.content);
  await page.goto(new URL(view.route, link).href);
  const figures = await (await page.waitForFunction(readFigures, undefined, { polling: 250 })).jsonValue();
  const failure = await page.locator("main .empty-title", { hasText: "Cannot load" }).allTextContents();
  await page.close();
  if (!figures || failure.length > 0) throw new Error(`${view.name}: ${failure}`);
  return figures;
}

const link = process.argv[2];
if (!link) throw new Error("the argument is the link that `swarm-manager ui` prints");
const executablePath = process.env.PATH?.split(delimiter)
  .map((directory) => join(directory, "chromium"))
  .find(existsSync);
if (!executablePath) throw new Error("chromium is not on the PATH");
const browser = await chromium.launch({ executablePath });
try {
  const login = await logIn(browser, link);
  const figures: Record<string, number> = {};
  let most = 0;
  for (const view of VIEWS) {
    const { ms, kB } = await load(browser, login, link, view);
    figures[view.name] = ms;
    most = Math.max(most, kB);
  }
  console.log(JSON.stringify({ ...figures, "most files of a view": most }));
} finally {
  await browser.close();
}
