// The tasks that fill the feeds of the parts: two load them, and one fetches their changes.

import { is, type QuorateError } from "../error.js";
import type { Session } from "../session.js";
import { sleep } from "../time.js";
import { type Cursor, earliest, hasReached, isAfter, latest } from "./cursor.js";
import { LOADS, OVERDUE, PART_BYTES, RETRY_MOST, TICK } from "./limits.js";
import { isRefusal, load, readCursor, readPage } from "./load.js";
import { fail, type Feed, type Part, STORED, within } from "./part.js";
import { APPLICABLE } from "./rows.js";
import { openStream, readStream, type StreamEntry } from "./stream.js";
import { type Owner, Task } from "./task.js";
import { Windows } from "./windows.js";

interface Consumer {
  readonly parts: ReadonlySet<Part>;
  /** Returns a cursor that the feeds should reach soon, even if no part changes. */
  awaited(): Cursor | undefined;
  /** Whether the stream is worth a connection. */
  isWanted(): boolean;
  /** A feed has grown, or a part has failed. */
  onProgress(): void;
}

/** A part, with the feed that it had when the stream opened. */
interface Watched {
  part: Part;
  feed: Feed;
}

export class Follower {
  readonly loader: Task;
  /** Loads the parts that no store shows, one at a time and after the others. */
  readonly prefetcher: Task;
  readonly streamer: Task;
  /** The peer of the stream. */
  peer?: string;
  /** The wall time at which the stream was last heard. */
  heardAt?: number;
  /** The history that a peer has served. The client refuses every other from then on. */
  history?: string;
  readonly #owner: Owner;
  readonly #session: Session;
  readonly #consumer: Consumer;
  readonly #reopener: Task;
  readonly #windows: Windows;
  /** The loads under way. A store can open a part that the prefetcher is loading. */
  readonly #loads = new Map<Part, Promise<void>>();
  #watched: Watched[] = [];
  #until?: Cursor;
  #overdue?: ReturnType<typeof setTimeout>;
  #isLoading = false;
  #isReading = false;
  /** When a peer last named the representations of the parts. */
  #comparedAt = -Infinity;
  /** When loads may start after the last change of a representation, and the pause before that. */
  #reload = { at: -Infinity, pauseMs: 0 };

  constructor(owner: Owner, session: Session, consumer: Consumer) {
    this.#owner = owner;
    this.#session = session;
    this.#consumer = consumer;
    this.loader = new Task(owner, (signal) => this.#loadAll(signal));
    this.prefetcher = new Task(owner, (signal) => this.#prefetch(signal));
    this.streamer = new Task(owner, (signal) => this.#stream(signal));
    this.#reopener = new Task(owner, (signal) => this.#reopenIfIdle(signal));
    this.#windows = new Windows(session, owner.closed, () => this.streamer.restart());
  }

  /** Adapts the loads and the stream to the parts. */
  update(): void {
    const unloaded = this.#unloaded();
    const needsLoad = unloaded.some((part) => part.isOpen);
    if (!needsLoad && unloaded.length > 0) this.prefetcher.wake();
    if (needsLoad && !this.#isLoading) this.loader.wake();
    // Parts that load together open one stream. A failing load must not hold up the other parts.
    if (needsLoad && !this.loader.error) return;
    const wanted = this.#wanted();
    const isSame = wanted.every(({ feed }, at) => feed === this.#watched[at]?.feed);
    if (!isSame || wanted.length !== this.#watched.length) {
      this.#watched = wanted;
      this.streamer.restart();
    } else if (this.#lacksAwaited()) {
      (this.#windows.pollMs > 0 ? this.streamer : this.#reopener).wake();
    }
  }

  #unloaded(): Part[] {
    return [...this.#consumer.parts].filter((part) => part.isRestored && !part.feed && !part.error);
  }

  #wanted(): Watched[] {
    const parts = this.#consumer.isWanted() ? [...this.#consumer.parts] : [];
    return parts.flatMap((part) => (part.feed ? [{ part, feed: part.feed }] : []));
  }

  #position(): Cursor | undefined {
    return earliest(this.#watched.map(({ feed }) => feed.head));
  }

  #lacksAwaited(): boolean {
    const awaited = this.#consumer.awaited();
    return isAfter(awaited, this.#position()) && !hasReached(this.#until, awaited);
  }

  /** A write that changes no part has no echo, and an idle stream is silent for 10 s. */
  async #reopenIfIdle(signal: AbortSignal): Promise<void> {
    if (!this.#lacksAwaited()) return;
    const { heardAt } = this;
    await sleep(2 * OVERDUE, signal);
    const isIdle = this.#isReading && heardAt === this.heardAt;
    if (isIdle && this.#lacksAwaited()) this.streamer.restart();
  }

  async #loadAll(signal: AbortSignal): Promise<void> {
    const queue = this.#unloaded().filter((part) => part.isOpen);
    const failures: unknown[] = [];
    const work = async () => {
      for (let part = queue.shift(); part; part = queue.shift()) {
        await this.#load(part, signal).catch((error: unknown) => {
          part.hasFailedToLoad = true;
          failures.push(error);
        });
        if (failures.length >= LOADS) return;
      }
    };
    this.#isLoading = true;
    await Promise.all(Array.from({ length: LOADS }, work));
    this.#isLoading = false;
    this.#consumer.onProgress();
    if (failures.length > 0) throw failures[0];
  }

  async #prefetch(signal: AbortSignal): Promise<void> {
    for (const part of this.#unloaded()) {
      if (this.#isLoading) break;
      await this.#load(part, signal);
      this.#consumer.onProgress();
    }
  }

  #load(part: Part, signal: AbortSignal): Promise<void> {
    const start = () => this.#startFeed(part, signal).finally(() => this.#loads.delete(part));
    const loading = this.#loads.get(part) ?? start();
    this.#loads.set(part, loading);
    return loading;
  }

  async #startFeed(part: Part, signal: AbortSignal): Promise<void> {
    const pauseMs = this.#reload.at - performance.now();
    if (pauseMs > 0) await sleep(pauseMs, signal);
    if (part.error || part.feed) return;
    const feed = await failIfRefused(part, load(this.#session, part, signal));
    if (!feed || part.error) return;
    part.feed = feed;
    this.history = feed.head.history;
    for (const other of this.#consumer.parts) {
      if (other.feed?.head.history !== feed.head.history) other.feed = undefined;
    }
  }

  async #stream(signal: AbortSignal): Promise<void> {
    const watched = this.#wanted();
    this.#watched = watched;
    this.#windows.compete(watched.length > 0);
    if (watched.length === 0) return this.#setPeer(undefined);
    // Reopening the stream for another part does not count as a lost connection.
    this.#overdue = setTimeout(() => this.#setPeer(undefined), 2 * OVERDUE);
    let free: (() => void) | undefined;
    try {
      if (this.#windows.pollMs > 0) return await this.#poll(watched, signal);
      free = this.#session.reserveConnection();
      await this.#read(watched, signal);
    } catch (error) {
      signal.throwIfAborted();
      this.#setPeer(undefined);
      await this.#repair(error, watched, signal);
      // One part's missing right must not ask the application for a new token.
      if (!isRefusal(error) || !watched.some(({ part }) => part.error)) throw error;
      this.streamer.wake();
    } finally {
      this.#isReading = false;
      clearTimeout(this.#overdue);
      free?.();
    }
  }

  /** Fetches the changes up to now, and leaves the connection to other windows afterwards. */
  async #poll(watched: Watched[], signal: AbortSignal): Promise<void> {
    const scopes = watched.map(({ part }) => part.scope);
    const { cursor, peer } = await readCursor(this.#session, scopes, signal);
    this.#until = cursor;
    // Only a stream names the representations of all parts, and a deployment need not write.
    const isRecent = peer === this.peer && performance.now() - this.#comparedAt < TICK;
    const isConfirmed = isRecent && watched.every(({ feed }) => feed.isConfirmed);
    if (isConfirmed && hasReached(this.#position(), cursor)) this.#hear(peer, cursor.history);
    else await this.#read(watched, signal, cursor);
    this.streamer.wakeAfter(this.#windows.pollMs);
  }

  /** Fills the feeds until the stream fails, or until they have reached `end`. */
  async #read(watched: Watched[], signal: AbortSignal, end?: Cursor): Promise<void> {
    const from = this.#position();
    if (!from) return;
    const cursors = watched.flatMap(({ feed }) => [feed.exactFrom, feed.head]);
    this.#until = latest([this.#consumer.awaited(), ...cursors, end]);
    const until = isAfter(this.#until, from) ? this.#until : undefined;
    const scopes = watched.map(({ part }) => part.scope);
    const reply = await openStream(this.#session, { scopes, from, until }, signal);
    this.#compare(watched, reply.representation?.split(", "));
    await readStream(this.#session, reply, signal, (entries) => {
      this.#isReading = true;
      entries.forEach((entry) => distribute(entry, watched));
      this.#hear(reply.peer, from.history);
      this.#consumer.onProgress();
      return hasReached(entries.at(-1)?.cursor, end);
    });
  }

  /** Ends the feeds whose rows have another representation than the peer's changes. */
  #compare(watched: Watched[], representations: string[] = []): void {
    const now = (this.#comparedAt = performance.now());
    let hasChanged = false;
    for (const [at, { part, feed }] of watched.entries()) {
      if (feed.base.representation === (representations[at] ?? STORED)) {
        feed.isConfirmed = true;
        feed.isHeld = false;
      } else if (part.feed === feed) {
        part.feed = undefined;
        hasChanged = true;
      }
    }
    if (!hasChanged) return;
    // During a deployment, a proxy may alternate between peers of two versions.
    const { at, pauseMs: last } = this.#reload;
    const pauseMs = now - at > 2 * TICK ? 0 : Math.min(2 * last || OVERDUE, RETRY_MOST);
    this.#reload = { at: now + pauseMs, pauseMs };
    this.#consumer.onProgress();
  }

  #hear(peer: string, history: string): void {
    clearTimeout(this.#overdue);
    this.heardAt = Date.now();
    this.history = history;
    this.streamer.markHealthy();
    this.#setPeer(peer);
  }

  /** Takes the parts that have made the stream fail out of the next one. */
  async #repair(error: unknown, watched: Watched[], signal: AbortSignal): Promise<void> {
    const position = this.#position();
    for (const { part, feed } of watched) {
      if (is(error, "cursor_expired") && part.feed === feed && !isAfter(feed.head, position)) {
        part.feed = undefined;
      } else if (isRefusal(error)) {
        await failIfRefused(part, readPage(this.#session, part.scope, { limit: "1" }, signal));
      }
    }
    this.#consumer.onProgress();
  }

  #setPeer(peer: string | undefined): void {
    if (peer === this.peer) return;
    this.peer = peer;
    this.#owner.onStatus();
  }
}

async function failIfRefused<T>(part: Part, request: Promise<T>): Promise<T | undefined> {
  try {
    return await request;
  } catch (error) {
    if (!isRefusal(error)) throw error;
    fail(part, error as QuorateError);
    return undefined;
  }
}

function distribute(entry: StreamEntry, watched: Watched[]): void {
  const { cursor } = entry;
  for (const [at, { part, feed }] of watched.entries()) {
    if (part.feed !== feed || !isAfter(cursor, feed.head)) continue;
    const changes = entry.changes.get(at) ?? [];
    if (feed.bytes > PART_BYTES || changes.some(({ type }) => !APPLICABLE.includes(type))) {
      part.feed = undefined;
    } else {
      feed.push({ cursor, changes: within(part.scope, changes) });
    }
  }
}
