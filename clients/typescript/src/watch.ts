// A stream of changes that outlives its peer.
//
// Changes are held back until an event has an id, and a new connection starts from that id. A lost
// connection therefore neither splits a transaction nor repeats its beginning.

import { foreign, is, QuorateError, refusal } from "./error.js";
import { type Reply, withQuery } from "./http.js";
import { PAUSE, WATCH_BATCH, WATCH_SILENCE } from "./limits.js";
import type { WatchOptions } from "./options.js";
import type { Call, Session } from "./session.js";
import { EventParser } from "./sse.js";
import { onAbort, sleep } from "./time.js";

interface Source<T> {
  path: string;
  headers?: Record<string, string>;
  /** Returns `undefined` for an event that is not a change. */
  decode: (event: string, data: string) => T | undefined;
}

/**
 * Changes in the order of the log, without a gap or a duplicate. The watch holds one connection
 * until `break`, `close`, an abort or an error. It outlasts any outage, and fails as
 * `cursor_expired` if no peer has the next changes, or if it resumes at a peer with other types.
 */
export class Watch<T> implements AsyncIterableIterator<T> {
  readonly #session: Session;
  readonly #source: Source<T>;
  readonly #closed = new AbortController();
  readonly #changes: AsyncGenerator<T, undefined>;
  #cursor?: string;
  #representation?: string;
  #reply?: Reply;
  /** When the last bytes arrived. */
  #heard = 0;

  private constructor(session: Session, source: Source<T>, { after, signal }: WatchOptions) {
    [this.#session, this.#source, this.#cursor] = [session, source, after];
    this.#changes = this.#run(signal);
    const free = session.reserveConnection();
    // A peer that lets another request time out has probably stopped sending changes too. On a thin
    // link, a large change may instead have delayed that request, and must not start again.
    const leave = (peer: string, sent: number) => {
      if (peer === this.#reply?.peer && this.#heard < (sent + performance.now()) / 2) {
        this.#disconnect();
      }
    };
    session.onTimeout.add(leave);
    const unsubscribe = onAbort(signal, () => this.#closed.abort(signal?.reason));
    const forget = onAbort(session.closed, () => this.#closed.abort(session.closed.reason));
    onAbort(this.#closed.signal, () => {
      this.#disconnect();
      session.onTimeout.delete(leave);
      unsubscribe();
      forget();
      free();
    });
  }

  /** @internal */
  static async open<T>(session: Session, source: Source<T>, options: WatchOptions) {
    const watch = new Watch(session, source, options);
    try {
      await watch.#connect();
      return watch;
    } catch (error) {
      watch.close();
      throw error;
    }
  }

  /** The cursor up to which every change has been returned. Pass it as `after` to continue. */
  get cursor(): string {
    return this.#cursor ?? "";
  }

  /**
   * Identifies the JSON of a collection's types. Save it with `cursor`, and read the items again if
   * a later watch has another. Absent for `kv`, and at a peer of release 0.1.5 or earlier.
   */
  get representation(): string | undefined {
    return this.#representation;
  }

  /** Waits for the next change. After an abort, rejects with the signal's reason. */
  next(): Promise<IteratorResult<T, undefined>> {
    return this.#changes.next();
  }

  /** Closes the connection. A waiting `next` reports the end. */
  close(): void {
    this.#closed.abort();
  }

  return(): Promise<IteratorResult<T, undefined>> {
    this.close();
    return this.#changes.return(undefined);
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return();
  }

  async *#run(signal?: AbortSignal): AsyncGenerator<T, undefined> {
    const closed = this.#closed.signal;
    try {
      for (;;) {
        const end = yield* this.#read();
        closed.throwIfAborted();
        this.#disconnect();
        if (end?.code === "foreign_data") throw end;
        if (this.#reply && end?.code !== "too_slow") this.#session.fail(this.#reply.peer);
        await sleep(PAUSE, closed);
        await this.#resume();
      }
    } catch (error) {
      signal?.throwIfAborted();
      if (!closed.aborted) throw error;
    } finally {
      this.close();
    }
  }

  async #resume(): Promise<void> {
    for (;;) {
      try {
        return await this.#connect();
      } catch (error) {
        if (this.#closed.signal.aborted || !is(error, "unavailable")) throw error;
      }
    }
  }

  /** Yields the changes of one connection. Returns the peer's reason for ending it, if any. */
  async *#read(): AsyncGenerator<T, QuorateError | undefined> {
    const parser = new EventParser();
    let [held, size] = [[] as T[], 0];
    for (let chunk = await this.#receive(); chunk; chunk = await this.#receive()) {
      for (const { event, data, id } of parser.feed(chunk)) {
        if (event === "end") return refusal(500, data);
        const isReset = event === "reset";
        const change = isReset ? ({ type: "reset" } as T) : this.#source.decode(event, data);
        if (change) held.push(change);
        size += data.length;
        if (size > WATCH_BATCH) {
          const message = `one batch of changes is larger than ${WATCH_BATCH >> 20} MiB`;
          throw new QuorateError("cursor_expired", `${message}; read the items again`);
        }
        if (!id) continue;
        if (held.length === 0) this.#cursor = id;
        for (const [at, change] of held.entries()) {
          this.#closed.signal.throwIfAborted();
          if (at === held.length - 1) this.#cursor = id;
          yield change;
        }
        [held, size] = [[], 0];
      }
    }
  }

  /** Returns the next bytes, or `undefined` once the connection has ended or gone silent. */
  async #receive(): Promise<Uint8Array | undefined> {
    const timer = setTimeout(() => this.#disconnect(), WATCH_SILENCE);
    const read = await this.#reply?.stream?.read().catch(() => undefined);
    clearTimeout(timer);
    this.#heard = performance.now();
    return read?.value;
  }

  #disconnect(): void {
    this.#reply?.stream?.cancel().catch(() => {});
  }

  async #connect(): Promise<void> {
    const { signal } = this.#closed;
    const { headers } = this.#source;
    const path = withQuery(this.#source.path, { from: this.#cursor });
    const call: Call = { method: "GET", path, headers, signal, isStream: true };
    this.#reply = await this.#session.send(call).catch(async (error: unknown) => {
      const deadline = performance.now() + this.#session.timeoutMs;
      // A peer that has installed a snapshot lacks changes that another peer may still have.
      for (const peer of is(error, "cursor_expired") ? this.#session.peers : []) {
        const attempt = this.#session.sendTo(peer, call, deadline);
        const reply = await attempt.catch(() => signal.throwIfAborted());
        if (reply) return reply;
      }
      throw error;
    });
    if (signal.aborted) this.#disconnect();
    signal.throwIfAborted();
    if (!this.#reply.cursor) throw foreign("it has no header Quorate-Cursor");
    const { peer, representation } = this.#reply;
    if (representation && representation !== (this.#representation ??= representation)) {
      const message = `${peer} has other types for the collection, as after a deployment`;
      throw new QuorateError("cursor_expired", `${message}; read the items again`, "gone");
    }
    // The connection may break before the first event has given a position.
    this.#cursor ??= this.#reply.cursor;
  }
}
