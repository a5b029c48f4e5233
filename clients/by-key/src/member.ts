// One member, and the connection that its requests share.

import { Connection, type Exchange } from "./dialer.js";
import { DIAL_PAUSE, DIAL_PAUSE_MOST, DIAL_TIME } from "./limits.js";

/** The message of a wait that was cancelled in the module. */
const CANCELLED = "cancelled";

/** A member is dialed on demand. A dial outlives the request that began it, and serves the next. */
export class Member {
  readonly #key: string;
  #connection?: Connection;
  #dial?: { done: Promise<void>; cancel: () => void };
  #isClosed = false;
  #pauseMs = DIAL_PAUSE;
  #nextDial = 0;
  /** Why the last dial or connection has ended. */
  #problem = "the connection has closed";
  /** The calls that borrow a connection, which must not be freed meanwhile. */
  readonly #opening = new Set<Promise<Exchange>>();
  #released?: Promise<unknown>;

  constructor(
    key: string,
    /** The relays of the next dial. */
    public relays: string[],
  ) {
    this.#key = key;
  }

  /** Opens a stream that lives until `ended` resolves. After a rejection, nothing was sent. */
  async open(ended: Promise<void>): Promise<Exchange> {
    if (!this.#connection?.isOpen) {
      if (!this.#dial && !this.#isClosed && performance.now() >= this.#nextDial) this.#startDial();
      await Promise.race([this.#dial?.done, ended]);
    }
    if (!this.#connection) throw new Error(this.#dial ? this.#silence : this.#problem);
    const opening = this.#connection.open(ended);
    this.#opening.add(opening);
    return opening.finally(() => this.#opening.delete(opening));
  }

  /** Ends the backoff. A handshake does not, because a member may close every new connection. */
  onResponse(): void {
    this.#pauseMs = DIAL_PAUSE;
  }

  /** Fails all requests, and waits up to a few seconds until the member knows. */
  async close(): Promise<void> {
    this.#isClosed = true;
    this.#dial?.cancel();
    await this.#dial?.done;
    this.#connection?.close();
    await this.#released;
  }

  get #silence(): string {
    return `check that the member and its relay ${this.relays.join(", ")} are running`;
  }

  #startDial(): void {
    this.#nextDial = performance.now() + this.#pauseMs;
    this.#pauseMs = Math.min(this.#pauseMs * 2, DIAL_PAUSE_MOST);
    let cancel = () => {};
    const cancelled = new Promise<void>((resolve) => (cancel = resolve));
    const timer = setTimeout(cancel, DIAL_TIME);
    const done = Connection.dial(this.#key, this.relays, cancelled)
      .then((connection) => {
        this.#connection = connection;
        this.#released = this.#run(connection);
      })
      .catch((error: Error) => {
        this.#problem = error.message === CANCELLED ? this.#silence : error.message;
      })
      .finally(() => {
        clearTimeout(timer);
        // The module frees its callbacks only once the promise has settled.
        cancel();
        this.#dial = undefined;
      });
    this.#dial = { done, cancel };
  }

  async #run(connection: Connection): Promise<void> {
    this.#problem = await connection.run();
    if (this.#connection === connection) this.#connection = undefined;
    await Promise.allSettled(this.#opening);
    connection.free();
  }
}
