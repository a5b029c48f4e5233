// Renews one token for as long as its session lasts.

import { hasCode, type QuorateError } from "../error.js";
import { PAUSE_MOST, RENEWAL_PAUSE_MOST } from "../limits.js";
import type { Session } from "../session.js";
import { sleep, Stopwatch, within } from "../time.js";
import { renew } from "./requests.js";

export interface Owner {
  onValid(): void;
  onNewGrants(): void;
  /** Runs when the peers refuse the token. If it rejects, it runs again later. */
  onEnded(error: QuorateError): Promise<void>;
}

export class Renewer {
  readonly #stopped = new AbortController();
  readonly #session: Session;
  readonly #token: string;
  readonly #owner: Owner;
  #wake = () => {};
  /** Whether a request has been refused, and so waits for `setToken`. */
  #wasRefused = false;

  constructor(session: Session, token: string, owner: Owner) {
    this.#session = session;
    this.#token = token;
    this.#owner = owner;
    session.onInvalidToken = () => {
      this.#wasRefused = true;
      this.wake();
    };
    // The loop rejects only when it is stopped.
    this.#run().catch(() => {});
  }

  /** Renews soon, unless the last renewal has failed. */
  wake(): void {
    this.#wake();
  }

  stop(): void {
    this.#stopped.abort();
  }

  async #run(): Promise<void> {
    const { signal } = this.#stopped;
    for (let pauseMs = PAUSE_MOST; !this.#session.closed.aborted; ) {
      try {
        const afterMs = await this.#renew();
        if (afterMs === undefined) return;
        pauseMs = PAUSE_MOST;
        await this.#wait(afterMs);
      } catch {
        await sleep(pauseMs * (0.5 + Math.random() / 2), signal);
        pauseMs = Math.min(2 * pauseMs, RENEWAL_PAUSE_MOST);
      }
    }
  }

  /** Returns the time until the next renewal, or `undefined` if the session has ended. */
  async #renew(): Promise<number | undefined> {
    const { signal } = this.#stopped;
    try {
      const renewal = await renew(this.#session);
      signal.throwIfAborted();
      // The same token makes the page retry what the peers have refused.
      if (renewal.grants_changed || this.#wasRefused) this.#session.setToken(this.#token);
      if (renewal.grants_changed) this.#owner.onNewGrants();
      this.#wasRefused = false;
      this.#owner.onValid();
      return renewal.renew_after_ms;
    } catch (error) {
      if (signal.aborted || !hasCode(error, "unauthorized")) throw error;
      await this.#owner.onEnded(error);
      return undefined;
    }
  }

  async #wait(ms: number): Promise<void> {
    const { signal } = this.#stopped;
    const since = new Stopwatch();
    const woken = new Promise<boolean>((resolve) => (this.#wake = () => resolve(true)));
    // A peer that refuses every request must not cause a loop without a pause.
    await sleep(Math.min(ms, PAUSE_MOST), signal);
    // A timer stops while the machine sleeps, so the wait has several steps.
    while (since.elapsed < ms) {
      if (await within(Math.min(ms - since.elapsed, RENEWAL_PAUSE_MOST), woken, signal)) return;
    }
  }
}
