// Chromium, and tabs that record what must never happen in them.

import assert from "node:assert/strict";
import { type Browser, chromium, type Locator, type Page } from "playwright-core";
import { TIMEOUT_MS, until, variable } from "./swarm.ts";

export const DESKTOP = { width: 1440, height: 900 };

export function launch(): Promise<Browser> {
  return chromium.launch({ executablePath: variable("CHROMIUM"), args: ["--disable-gpu"], timeout: TIMEOUT_MS });
}

/** A tab with cookies and storage of its own. */
export class Tab {
  readonly page: Page;
  readonly #origin: string;
  readonly #faults: string[] = [];
  #tolerated: RegExp | undefined;

  private constructor(page: Page, link: string) {
    this.page = page;
    this.#origin = new URL(link).origin;
    const requested = (url: string): void => {
      if (new URL(url.replace(/^ws/, "http")).origin !== this.#origin) this.#faults.push(`a request to ${url}`);
    };
    page.context().on("request", (request) => requested(request.url()));
    page.on("websocket", (socket) => requested(socket.url()));
    page.on("pageerror", (error) => this.#faults.push(`uncaught: ${error.stack}`));
    page.on("console", (message) => {
      if (message.type() === "error") this.#faults.push(`console: ${message.text()} at ${message.location().url}`);
    });
    page.on("dialog", (dialog) => {
      this.#faults.push(`a script has opened a dialog: ${dialog.message()}`);
      void dialog.dismiss();
    });
  }

  static async open(browser: Browser, link: string): Promise<Tab> {
    const context = await browser.newContext({ viewport: DESKTOP, reducedMotion: "reduce" });
    context.setDefaultTimeout(TIMEOUT_MS);
    await context.addInitScript(() =>
      addEventListener("securitypolicyviolation", (it) => console.error(`CSP: ${it.violatedDirective} ${it.sample}`)),
    );
    const tab = new Tab(await context.newPage(), link);
    await tab.page.goto(link);
    return tab;
  }

  /** From now on, these errors in the console are the expected result of a step. */
  tolerate(errors: RegExp): void {
    this.#tolerated = errors;
  }

  faults(): string[] {
    return this.#faults.filter((it) => !this.#tolerated?.test(it));
  }

  /** Finds by role and accessible name. */
  get(role: Role, name?: string | RegExp): Locator {
    return this.page.getByRole(role, { name, exact: true });
  }

  untilTitle(title: string): Promise<void> {
    return this.page.getByRole("heading", { name: title, exact: true, level: 1 }).waitFor();
  }

  /** Opens the link to a view. */
  async visit(route: string, title: string): Promise<void> {
    await this.page.goto(`${this.#origin}/#${route}`);
    await this.untilTitle(title);
  }

  /** Sends a request with all the credentials of the tab, but past the page's buttons. Gives the status. */
  send(method: string, path: string, json?: unknown): Promise<number> {
    return this.page.evaluate(
      async ({ path, ...request }) => {
        const headers = { "X-Swarm-Key": localStorage.getItem("swarm.key") ?? "", "Content-Type": "application/json" };
        return (await fetch(path, { ...request, headers })).status;
      },
      { method, path, body: JSON.stringify(json) },
    );
  }

  async close(): Promise<void> {
    assert.deepEqual(this.faults(), []);
    await this.page.context().close();
  }
}

type Role = Parameters<Page["getByRole"]>[0];

/** Waits until an element is visible and has a text. */
export function shows(element: Locator, text: string | RegExp): Promise<void> {
  return element.filter({ hasText: text }).first().waitFor();
}

export function untilCount(elements: Locator, count: number): Promise<void> {
  return until(async () => assert.equal(await elements.count(), count, String(elements)));
}
