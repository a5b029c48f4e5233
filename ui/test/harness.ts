// Starts `quorate` processes in a private directory, and pages in headless Chromium.

import assert from "node:assert/strict";
import { type ChildProcess, spawnSync } from "node:child_process";
import { mkdirSync } from "node:fs";
import { resolve } from "node:path";
import { test } from "node:test";
import { type Browser, chromium, type Locator, type Page } from "playwright-core";
import {
  CHROMIUM,
  Home,
  needsChromium,
  PATIENCE_MS,
  printedUrl,
  stop,
} from "../../clients/typescript/test/browser/processes.ts";

export { CHROMIUM, stop };

const QUORATE = resolve(process.env.QUORATE_BINARY ?? "../target/debug/quorate");
export const EXAMPLES = resolve(process.env.QUORATE_EXAMPLES ?? "../target/debug/all-examples");

export interface Started {
  process: ChildProcess;
  /** The dashboard's address. */
  ui: string;
  /** The same address without `/ui`. */
  http: string;
}

export class World {
  private readonly home = new Home();
  readonly directory = this.home.path;
  /** Console errors, uncaught exceptions and alerts of all pages. */
  errors: string[] = [];
  /** The URL of every request of all pages. */
  readonly requests: string[] = [];
  private browser?: Browser;

  /** Runs a command to its end, and returns its stdout. */
  run(args: string[], status = 0, input = ""): string {
    const done = spawnSync(QUORATE, args, { ...this.home.options, input, encoding: "utf8" });
    assert.equal(done.status, status, done.stderr);
    return done.stdout;
  }

  spawn(args: string[]): ChildProcess {
    return this.home.spawn(QUORATE, args, { stdio: ["pipe", "pipe", "ignore"] });
  }

  /** Starts an example. Their common executable runs the one that it is named after. */
  spawnExample(name: string, args: string[]): ChildProcess {
    return this.home.spawn(EXAMPLES, args, { argv0: name, stdio: ["ignore", "pipe", "inherit"] });
  }

  /** Starts any program, with the caller's `PATH`. */
  spawnProgram([program = "", ...args]: string[]): ChildProcess {
    const env = { ...this.home.options.env, PATH: process.env.PATH };
    return this.home.spawn(program, args, { env, stdio: ["ignore", "pipe", "pipe"] });
  }

  /** Starts a command, and waits until it prints the address of its page. */
  async start(args: string[]): Promise<Started> {
    const child = this.spawn(args);
    const http = await printedUrl(child);
    return { process: child, ui: `${http}/ui`, http };
  }

  /** Starts the browser that `open` uses. */
  async launch(executablePath = CHROMIUM): Promise<Browser> {
    this.browser ??= await chromium.launch({ executablePath, args: ["--disable-quic"] });
    return this.browser;
  }

  async open(url: string, colorScheme: "light" | "dark" = "light", width = 1280): Promise<Page> {
    const browser = await this.launch();
    const page = await browser.newPage({ viewport: { width, height: 800 }, colorScheme });
    page.setDefaultTimeout(PATIENCE_MS);
    page.on("console", (it) => it.type() === "error" && this.errors.push(it.text()));
    page.on("pageerror", (error) => this.errors.push(error.message));
    page.on("dialog", (dialog) => this.errors.push(`alert: ${dialog.message()}`));
    page.on("request", (request) => this.requests.push(request.url()));
    await page.goto(url);
    return page;
  }

  /** Removes the errors that Chromium itself logs for a request that was meant to fail. */
  expectFailedRequests(cause: RegExp): void {
    const expected = (text: string) => text.startsWith("Failed to load") && cause.test(text);
    assert(this.errors.some(expected), `no request failed with ${cause}`);
    this.errors = this.errors.filter((text) => !expected(text));
  }

  async close(): Promise<void> {
    await this.browser?.close();
    await this.home.remove();
  }
}

/** Sends a write below /v1, which must succeed. */
export async function post(peer: Started, path: string, body: string): Promise<void> {
  const url = `${peer.http}/v1/${path}?timeout_ms=${PATIENCE_MS / 2}`;
  const response = await fetch(url, { method: "POST", body });
  assert.equal(response.status, 200, await response.text());
}

/** Defines a test that also fails on any console error. */
export function browserTest(name: string, body: (world: World) => Promise<void>): void {
  test(name, needsChromium(), async (context) => {
    const world = new World();
    context.after(() => world.close());
    await body(world);
    assert.deepEqual(world.errors, []);
  });
}

export function button(within: Page | Locator, name: string): Locator {
  return within.getByRole("button", { name, exact: true });
}

export function member(page: Page, attributes: string): Locator {
  return page.locator(`[data-testid=member]${attributes}`);
}

export async function assertFitsWindow(page: Page): Promise<void> {
  await page.setViewportSize({ width: 380, height: 800 });
  await page.waitForFunction(() => document.documentElement.scrollWidth <= innerWidth);
}

export async function screenshot(page: Page, name: string): Promise<void> {
  mkdirSync("screenshots", { recursive: true });
  await page.screenshot({ path: `screenshots/${name}.png`, fullPage: true });
}
