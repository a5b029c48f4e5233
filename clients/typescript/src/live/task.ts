// Background work that runs when it is woken, never twice at once, and backs off after a failure.

import { QuorateError, reportAs } from "../error.js";
import { PAUSE } from "../limits.js";
import { onAbort } from "../time.js";
import { OVERDUE, RETRY_MOST } from "./limits.js";

/** What the tasks of one `Live` share. */
export interface Owner {
  readonly closed: AbortSignal;
  /** Reports that the status may have changed. */
  readonly onStatus: () => void;
}

export class Task {
  /** The last failure, until the work succeeds. */
  error?: QuorateError;
  readonly #owner: Owner;
  readonly #work: (signal: AbortSignal) => Promise<void>;
  #running?: AbortController;
  #isDue = false;
  #alarm?: ReturnType<typeof setTimeout>;
  #backoff?: ReturnType<typeof setTimeout>;
  #pause = PAUSE;
  #healthySince = Infinity;

  constructor(owner: Owner, work: (signal: AbortSignal) => Promise<void>) {
    this.#owner = owner;
    this.#work = work;
    onAbort(owner.closed, () => {
      this.#running?.abort();
      clearTimeout(this.#alarm);
      clearTimeout(this.#backoff);
    });
  }

  /** Runs the work once more, after any run or backoff in progress. */
  wake(): void {
    this.#isDue = true;
    queueMicrotask(() => void this.#run());
  }

  /** Wakes the task later. Replaces an earlier call. */
  wakeAfter(ms: number): void {
    clearTimeout(this.#alarm);
    if (!this.#owner.closed.aborted) this.#alarm = setTimeout(() => this.wake(), ms);
  }

  /** Like `wake`, but ends a backoff. */
  retry(): void {
    clearTimeout(this.#backoff);
    this.#backoff = undefined;
    this.wake();
  }

  /** Like `retry`, but also aborts the run in progress. */
  restart(): void {
    this.#running?.abort();
    this.retry();
  }

  /** Clears the error. Work that never ends, such as a stream, calls this itself. */
  markHealthy(): void {
    this.#healthySince = Math.min(this.#healthySince, performance.now());
    if (!this.error) return;
    this.error = undefined;
    this.#owner.onStatus();
  }

  async #run(): Promise<void> {
    while (this.#isDue && !this.#running && !this.#backoff && !this.#owner.closed.aborted) {
      this.#isDue = false;
      this.#running = new AbortController();
      const { signal } = this.#running;
      try {
        await this.#work(signal);
        this.markHealthy();
      } catch (error) {
        if (!signal.aborted) this.#backOff(error);
      }
      this.#running = undefined;
    }
  }

  #backOff(error: unknown): void {
    // A stream that fails as soon as it has opened must still back off.
    if (performance.now() - this.#healthySince > OVERDUE) this.#pause = PAUSE;
    this.#healthySince = Infinity;
    // The jitter spreads the pages that have lost the same peer.
    this.#backoff = setTimeout(() => this.retry(), this.#pause * (1 - Math.random() / 2));
    this.#pause = Math.min(2 * this.#pause, RETRY_MOST);
    this.error = error instanceof QuorateError ? error : reportAs("other", "a task failed", error);
    this.#owner.onStatus();
  }
}
