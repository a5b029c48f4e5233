// The pauses between the attempts of one call, so that a client in trouble sends fewer requests.

import { HOLD_MOST, PAUSE, PAUSE_MOST, TRANSFER_PAUSE_MOST } from "./limits.js";

/** Calls that have failed together must not return together. */
const withJitter = (ms: number) => ms * (1 + Math.random() / 4);

export class Backoff {
  #pause = PAUSE;
  #transferPause = PAUSE;
  /** When each peer that has sent `Retry-After` may be asked again. */
  #holds?: Map<string, number>;
  #hasHurried = false;

  /** Returns the pause after an attempt that has failed after `tookMs`. */
  next(tookMs: number, leftMs: number): number {
    // A call near its deadline still gets another attempt.
    const interval = Math.min(withJitter(this.#pause), Math.max(leftMs / 2, PAUSE));
    this.#pause = Math.min(this.#pause * 1.5, PAUSE_MOST);
    return interval - tookMs;
  }

  /** The same after a transfer, which is expensive to repeat on a thin link. */
  nextTransfer(leftMs: number): number {
    const pause = Math.min(withJitter(this.#transferPause), leftMs);
    this.#transferPause = Math.min(this.#transferPause * 2, TRANSFER_PAUSE_MOST);
    return pause;
  }

  /** Returns true once: the first retry after a peer has stopped goes to another at once. */
  skipsPause(): boolean {
    const isFirst = !this.#hasHurried;
    this.#hasHurried = true;
    return isFirst;
  }

  /** Takes a `Retry-After`. A date is ignored, because the clocks may differ. */
  hold(peer: string, header = "", mostMs = HOLD_MOST): void {
    // Proxies send fractions too, and two of them can each add the header.
    const seconds = /^\s*(\d+(\.\d+)?)\s*(,|$)/.exec(header)?.[1];
    if (!seconds) return;
    this.#holds ??= new Map();
    this.#holds.set(peer, performance.now() + withJitter(Math.min(Number(seconds) * 1000, mostMs)));
  }

  heldUntil(peer: string): number {
    return this.#holds?.get(peer) ?? 0;
  }
}
