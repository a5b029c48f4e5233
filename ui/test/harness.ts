// Starts `quorate` processes in a private directory, and pages in headless Chromium.

import assert from "node:assert/strict";
import { type ChildProcess, spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { test } from "node:test";
import { type Browser, chromium, type Locator, type Page } from "playwright-core";

const QUORATE = resolve(process.env.QUORATE_BINARY ?? "../target/debug/quorate");
export const EXAMPLES = resolve(process.env.QUORATE_EXAMPLES ?? "../target/debug/all-examples");

/** The deadline of every wait. A busy machine may need much of it. */
const PATIENCE_MS = 90_000;

export const CHROMIUM =
  process.env.CHROMIUM ??
  (process.env.PATH ?? "")
    .split(delimiter)
    .flatMap((directory) => ["chromium", "chromium-browser"].map((name) => join(directory, name)))
    .find(existsSync);

export interface Started {
  process: ChildProcess;
  /** The dashboard's address. */
  ui: string;
  /** The same address without `/ui`. */
  http: string;
}

export class World {
  readonly directory = mkdtempSync(join(tmpdir(), "quorate-ui-"));
  /** Console errors, uncaught exceptions and alerts of all pages. */
  errors: string[] = [];
  /** The URL of every request of all pages. */
  readonly requests: string[] = [];
  private readonly children: ChildProcess[] = [];
  private browser?: Browser;
  private readonly options = {
    cwd: this.directory,
    env: { HOME: this.directory, XDG_RUNTIME_DIR: this.directory, TMPDIR: this.directory },
  };

  /** Runs a command to its end, and returns its stdout. */
  run(args: string[], status = 0, input = ""): string {
    const done = spawnSync(QUORATE, args, { ...this.options, input, encoding: "utf8" });
    assert.equal(done.status, status, done.stderr);
    return done.stdout;
  }

  spawn(args: string[]): ChildProcess {
    const child = spawn(QUORATE, args, { ...this.options, stdio: ["pipe", "pipe", "ignore"] });
    this.children.push(child);
    return child;
  }

  /** Starts an example. Their common executable runs the one that it is named after. */
  spawnExample(name: string, args: string[]): ChildProcess {
    const child = spawn(EXAMPLES, args, {
      ...this.options,
      argv0: name,
      stdio: ["ignore", "pipe", "inherit"],
    });
    this.children.push(child);
    return child;
  }

  /** Starts any program, with the caller's `PATH`. */
  spawnProgram([program = "", ...args]: string[]): ChildProcess {
    const env = { ...this.options.env, PATH: process.env.PATH };
    const child = spawn(program, args, { ...this.options, env, stdio: ["ignore", "pipe", "pipe"] });
    this.children.push(child);
    return child;
  }

  /** Starts a command, and waits until it prints the address of its page. */
  async start(args: string[]): Promise<Started> {
    const child = this.spawn(args);
    assert(child.stdout);
    for await (const line of createInterface(child.stdout)) {
      const http = /(http:\/\/[\d.:]+)/.exec(line)?.[1];
      if (http) return { process: child, ui: `${http}/ui`, http };
    }
    throw new Error(`quorate ${args.join(" ")} ended without an address`);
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
    await Promise.all(this.children.map((child) => stop(child, "SIGKILL")));
    rmSync(this.directory, { recursive: true, force: true });
  }
}

/** Sends a write below /v1, which must succeed. */
export async function post(peer: Started, path: string, body: string): Promise<void> {
  const url = `${peer.http}/v1/${path}?timeout_ms=${PATIENCE_MS / 2}`;
  const response = await fetch(url, { method: "POST", body });
  assert.equal(response.status, 200, await response.text());
}

/** Signals a process, and returns its exit code. */
export async function stop(child: ChildProcess, signal: NodeJS.Signals): Promise<number | null> {
  if (child.kill(signal)) await once(child, "exit");
  return child.exitCode;
}

/** Defines a test that also fails on any console error. */
export function browserTest(name: string, body: (world: World) => Promise<void>): void {
  const skip = CHROMIUM ? false : "Chromium is not installed; install it or set CHROMIUM";
  if (skip && process.env.QUORATE_REQUIRE?.split(",").includes("chromium")) throw new Error(skip);
  test(name, { skip, timeout: 4 * PATIENCE_MS }, async (context) => {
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
