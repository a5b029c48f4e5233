// What all browser tests share: Chromium's path, waits, and processes in a private directory. The
// tests of the dashboard and of `quorate-by-key` use this file too, so it imports only Node.js.

import { type ChildProcess, spawn, type SpawnOptions } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { delimiter, join } from "node:path";
import { createInterface } from "node:readline";
import { setTimeout } from "node:timers/promises";

/** The deadline of every wait. A busy machine may need much of it. */
export const PATIENCE_MS = 120_000;

export const CHROMIUM =
  process.env.CHROMIUM ??
  (process.env.PATH ?? "")
    .split(delimiter)
    .flatMap((directory) => ["chromium", "chromium-browser"].map((name) => join(directory, name)))
    .find(existsSync);

export const NO_CHROMIUM = "Chromium is not installed; install it or set CHROMIUM";

/** Returns the options of a test that needs Chromium. */
export function needsChromium(): { skip: string | false; timeout: number } {
  const skip = CHROMIUM ? false : NO_CHROMIUM;
  if (skip && process.env.QUORATE_REQUIRE?.split(",").includes("chromium")) throw new Error(skip);
  return { skip, timeout: 5 * PATIENCE_MS };
}

export async function until(what: string, holds: () => unknown, pauseMs = 10): Promise<void> {
  const deadline = performance.now() + PATIENCE_MS;
  while (!(await holds())) {
    if (performance.now() > deadline) throw new Error(`timed out waiting for ${what}`);
    await setTimeout(pauseMs);
  }
}

/** Signals a process, and returns its exit code. */
export async function stop(child: ChildProcess, signal: NodeJS.Signals): Promise<number | null> {
  if (child.kill(signal)) await once(child, "exit");
  return child.exitCode;
}

/** Returns the first match in the lines that a process prints, unless it ends before. */
export async function printed(child: ChildProcess, pattern: RegExp): Promise<string | undefined> {
  for await (const line of createInterface(child.stdout!)) {
    const match = pattern.exec(line);
    if (match) return match[0];
  }
  return undefined;
}

/** Waits until a server prints its URL. */
export async function printedUrl(child: ChildProcess): Promise<string> {
  const url = await printed(child, /http:\/\/[\d.:]+/);
  if (!url) throw new Error(`${child.spawnargs.join(" ")} ended without an address`);
  return url;
}

/** A private directory, in which peers find only each other. */
export class Home {
  readonly path = mkdtempSync(join(tmpdir(), "quorate-browser-"));
  readonly options = {
    cwd: this.path,
    env: { HOME: this.path, XDG_RUNTIME_DIR: this.path, TMPDIR: this.path },
  };
  readonly #children: ChildProcess[] = [];

  spawn(program: string, args: string[], options: SpawnOptions): ChildProcess {
    const child = spawn(program, args, { ...this.options, ...options });
    this.#children.push(child);
    return child;
  }

  /** Kills the processes, and removes the directory. */
  async remove(): Promise<void> {
    await Promise.all(this.#children.map((child) => stop(child, "SIGKILL")));
    rmSync(this.path, { recursive: true, force: true, maxRetries: 5 });
  }
}
