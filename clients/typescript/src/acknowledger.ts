// Tells the group which results a registration has received.
//
// The group keeps each result until then, and holds back further large results meanwhile. A write
// names only the lowest open number, which frees nothing after a slow write or the last one.

import { ACKNOWLEDGE_BYTES, ACKNOWLEDGE_PAUSE } from "./limits.js";
import { sleep } from "./time.js";

export class Acknowledger {
  readonly #send: () => Promise<unknown>;
  /** The bytes of responses since the last acknowledgement, unless no write has ended. */
  #bytes?: number;
  #isDue = false;
  #isRunning = false;

  /** `send` acknowledges the numbers that are closed at the time of its call. */
  constructor(send: () => Promise<unknown>) {
    this.#send = send;
  }

  /** Counts a write whose number has been closed, and whose response had `bytes`. */
  count(bytes: number): void {
    this.#bytes = (this.#bytes ?? 0) + bytes;
    if (this.#bytes >= ACKNOWLEDGE_BYTES) this.request();
  }

  /** Acknowledges the closed numbers soon, unless the group knows them. */
  request(): void {
    this.#isDue = this.#bytes !== undefined;
    if (!this.#isRunning) void this.#run();
  }

  async #run(): Promise<void> {
    this.#isRunning = true;
    while (this.#isDue) {
      this.#isDue = false;
      this.#bytes = undefined;
      // After a failure, a write that is held back asks again.
      await this.#send().catch(() => (this.#bytes ??= 0));
      await sleep(ACKNOWLEDGE_PAUSE);
    }
    this.#isRunning = false;
  }
}
