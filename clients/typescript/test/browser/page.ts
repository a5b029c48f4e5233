// The page under test. It checks each state that it shows, and throws at a wrong one.

import { Client, type ClientOptions } from "quorate";
import { Live } from "quorate/live";
import { createElement, StrictMode, useLayoutEffect, useSyncExternalStore } from "react";
import { createRoot } from "react-dom/client";

declare global {
  var app: App;
}

function check(holds: boolean, fault: string): void {
  if (!holds) reportError(new Error(fault));
}

function Bank() {
  const { live } = app;
  const [from, to] = [live.counter("from"), live.counter("to")];
  const debit = useSyncExternalStore(from.subscribe, from.get);
  const credit = useSyncExternalStore(to.subscribe, to.get);
  useLayoutEffect(() => {
    const moved = Number(credit.value);
    check(Number(debit.value) + moved === 0, `${debit.value} and ${moved} have a wrong sum`);
    check(moved >= app.moved, `${app.moved} went back to ${moved}`);
    app.moved = moved;
    app.renders += 1;
  });
  return createElement("output", null, `${credit.value}${credit.pending ? " pending" : ""}`);
}

class App {
  client!: Client;
  live!: Live;
  openedAt = 0;
  moved = 0;
  renders = 0;
  /** The values of the appends that are shown, and may not be stored yet. */
  readonly #storing = new Set<string>();

  async open(peers: string[], options: ClientOptions): Promise<void> {
    this.openedAt = performance.now();
    this.client = new Client(peers, options);
    this.live = await Live.open(this.client, { storage: "test" });
  }

  showBank(): void {
    const root = createRoot(document.querySelector("main")!);
    root.render(createElement(StrictMode, null, createElement(Bank)));
  }

  async transfer(): Promise<void> {
    const { client, live } = this;
    const then = [client.counter("from").step.add(-1), client.counter("to").step.add(1)];
    await live.transaction({ then });
  }

  /**
   * Checks that the list `log` only grows at its end, and returns its first length. A write gets
   * its position when it is stored, because another tab may store one first.
   */
  async showLog(): Promise<number> {
    const log = this.live.list<string>("log");
    let before: string[] = [];
    let unplaced = new Set<string>();
    log.subscribe(({ items, loading }) => {
      if (loading) return;
      const values = items.map((item) => item.value);
      const placed = values.filter((value) => !unplaced.has(value));
      const isExtension = before.every((value, at) => value === placed[at]);
      check(isExtension, "a row has vanished or moved");
      check(new Set(values).size === values.length, "a row is doubled");
      unplaced = new Set(this.#storing);
      before = values.filter((value) => !unplaced.has(value));
    });
    return (await log.loaded()).items.length;
  }

  async append(value: string): Promise<number> {
    const then = [this.client.list("log").step.push(value)];
    this.#storing.add(value);
    return (await this.live.transaction({ then }).finally(() => this.#storing.delete(value))).id;
  }
}

globalThis.app = new App();
