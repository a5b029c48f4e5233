// Starts peers of `examples/web-chat`, and uses its page.

import assert from "node:assert/strict";
import type { ChildProcess } from "node:child_process";
import { createInterface } from "node:readline";
import type { Locator, Page } from "playwright-core";
import { button, type World } from "./harness.ts";

export interface Peer {
  process: ChildProcess;
  url: string;
  host: string;
  /** Waits for the next line with `text`, and returns the rest of that line. */
  prints: (text: string) => Promise<string>;
}

export async function startPeer(world: World, command: string): Promise<Peer> {
  return follow(world.spawnExample("web-chat", command.split(" ")));
}

/** Waits until a peer has printed its link. */
export async function follow(process: ChildProcess): Promise<Peer> {
  assert(process.stdout);
  const lines = createInterface(process.stdout)[Symbol.asyncIterator]();
  async function prints(text: string): Promise<string> {
    for (;;) {
      const { value, done } = await lines.next();
      assert(!done, `the peer ended without printing "${text}"`);
      if (value.includes(text)) return value.split(text)[1].trim();
    }
  }
  const url = await prints("chat: ");
  return { process, url, host: new URL(url).host, prints };
}

/** Runs the two commands that the first peer prints, and waits until any peer may fail. */
export async function addPeers(world: World, first: Peer): Promise<[Peer, Peer]> {
  const second = await startPeer(world, await first.prints("cargo run -p web-chat --"));
  const third = await startPeer(world, await first.prints("cargo run -p web-chat --"));
  for (const peer of [first, second, third]) await peer.prints("three voters");
  return [second, third];
}

export async function join(page: Page, name: string): Promise<void> {
  await page.getByLabel("Your name").fill(name);
  await button(page, "Join").click();
}

/** Returns once the message is stored in the browser. */
export async function say(page: Page, text: string): Promise<void> {
  await page.getByLabel("Message").fill(text);
  await page.keyboard.press("Enter");
  await page.locator(".message p, .notice q").getByText(text, { exact: true }).waitFor();
}

export function message(page: Page, text: string, state: "sent" | "pending" = "sent"): Locator {
  const selector = state === "sent" ? ".message:not(.pending)" : ".message.pending";
  return page.locator(selector, { has: page.getByText(text, { exact: true }) });
}

export function status(page: Page, text: string): Locator {
  return page.getByRole("status").filter({ hasText: text });
}

/** Headless Chromium never hides a page by itself. */
export async function setHidden(page: Page, isHidden: boolean): Promise<void> {
  await page.evaluate((hidden) => {
    Object.defineProperties(document, {
      hidden: { value: hidden, configurable: true },
      visibilityState: { value: hidden ? "hidden" : "visible", configurable: true },
    });
    document.dispatchEvent(new Event("visibilitychange"));
  }, isHidden);
}
