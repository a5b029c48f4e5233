// Replaces a page's clock, randomness, storage and channels, so that a seed decides a whole run.

import assert from "node:assert/strict";
import { webcrypto } from "node:crypto";
import { setMaxListeners } from "node:events";
import { setImmediate } from "node:timers/promises";
import { IDBFactory, IDBKeyRange, IDBObjectStore } from "fake-indexeddb";

interface Timer {
  due: number;
  callback: () => void;
  period?: number;
}

export class Simulation {
  now = 0;
  /** The share of messages between tabs that is lost. */
  channelLoss = 0;
  /** The simulated milliseconds per turn of the event loop, and so per step of IndexedDB. */
  turnMs = 2;
  readonly timers = new Set<Timer>();
  readonly document = Object.assign(new EventTarget(), { hidden: false });
  readonly #restores: (() => void)[] = [];
  #state: number;

  constructor(seed: number) {
    this.#state = Math.imul(seed + 1, 0x9e3779b1);
    // All tabs listen to this one document.
    setMaxListeners(0, this.document);
    const schedule = (callback: () => void, ms: number, period?: number) => {
      const timer = { due: this.now + ms, callback, period };
      this.timers.add(timer);
      return timer;
    };
    this.replace(globalThis, {
      setTimeout: (callback: () => void, ms: number) => schedule(callback, ms),
      setInterval: (callback: () => void, ms: number) => schedule(callback, ms, ms),
      clearTimeout: (timer: Timer) => this.timers.delete(timer),
      clearInterval: (timer: Timer) => this.timers.delete(timer),
      crypto: webcrypto,
      document: this.document,
      navigator: { userAgent: "Mozilla" },
      indexedDB: new IDBFactory(),
      IDBKeyRange,
      BroadcastChannel: channelClass(this),
    });
    this.replace(performance, { now: () => this.now });
    this.replace(Date, { now: () => 1e12 + this.now });
    this.replace(Math, { random: () => this.random() });
  }

  /** Sets properties until the run ends. */
  replace(target: object, properties: Record<string, unknown>): void {
    for (const [name, value] of Object.entries(properties)) {
      const old = Object.getOwnPropertyDescriptor(target, name);
      Object.defineProperty(target, name, { value, configurable: true, writable: true });
      this.#restores.unshift(() => {
        if (old) Object.defineProperty(target, name, old);
        else Reflect.deleteProperty(target, name);
      });
    }
  }

  /** An xorshift generator. */
  random(): number {
    this.#state ^= this.#state << 13;
    this.#state ^= this.#state >>> 17;
    this.#state ^= this.#state << 5;
    return (this.#state >>> 0) / 2 ** 32;
  }

  chance(share: number): boolean {
    return this.random() < share;
  }

  below(limit: number): number {
    return Math.floor(this.random() * limit);
  }

  pick<T>(choices: readonly T[]): T {
    return choices[this.below(choices.length)]!;
  }

  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => setTimeout(resolve, ms));
  }

  async until(what: string, holds: () => unknown, limitMs = 120_000): Promise<void> {
    const deadline = this.now + limitMs;
    while (!holds()) {
      assert(this.now < deadline, `no progress: ${what}`);
      await this.sleep(20);
    }
  }

  setHidden(hidden: boolean): void {
    this.document.hidden = hidden;
    this.document.dispatchEvent(new Event("visibilitychange"));
  }

  /** Makes every put fail while `isFull` holds, as at a browser's quota. */
  limitStorage(isFull: () => boolean): void {
    const put = Reflect.get(IDBObjectStore.prototype, "put");
    this.replace(IDBObjectStore.prototype, {
      put(this: IDBObjectStore, record: unknown, key: IDBValidKey) {
        if (isFull()) throw new DOMException("full", "QuotaExceededError");
        return put.call(this, record, key);
      },
    });
  }

  /** Sends the events of a freeze to all tabs. Their timers keep running. */
  async freeze(ms: number): Promise<void> {
    this.document.dispatchEvent(new Event("freeze"));
    await this.sleep(ms);
    this.document.dispatchEvent(new Event("resume"));
  }

  /** Advances the clock until `body` ends, and then restores the platform. */
  async run(body: () => Promise<void>): Promise<void> {
    let hasEnded = false;
    const result = body().finally(() => (hasEnded = true));
    result.catch(() => {});
    while (!hasEnded && this.now < 3_600_000) {
      await setImmediate();
      this.now += this.turnMs;
      for (const timer of [...this.timers]) {
        if (timer.due > this.now || !this.timers.has(timer)) continue;
        if (timer.period) timer.due += timer.period;
        else this.timers.delete(timer);
        timer.callback();
      }
    }
    this.#restores.forEach((restore) => restore());
    assert(hasEnded, "no progress in an hour");
    return result;
  }
}

function channelClass(simulation: Simulation): unknown {
  const open = new Set<Channel>();
  class Channel {
    onmessage?: (event: { data: unknown }) => void;

    constructor(readonly name: string) {
      open.add(this);
    }

    postMessage(data: unknown): void {
      for (const other of open) {
        if (other === this || other.name !== this.name) continue;
        if (simulation.chance(simulation.channelLoss)) continue;
        setTimeout(() => open.has(other) && other.onmessage?.({ data }), simulation.below(200));
      }
    }

    close(): void {
      open.delete(this);
    }
  }
  return Channel;
}
