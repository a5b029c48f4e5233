// The stored queue of writes, which all tabs share as one device, and this tab's copy of it.
//
//   state 0       the `State`
//   writes ID     each `StoredWrite` after `state.pruned`
//   chains ID     the chain of each pending write, which outlasts the write (see quota.ts)
//   refused ID    each refused `StoredWrite`, until it is dismissed
//
// Every operation is one transaction, which also reads what other tabs have changed.

import { hasCode, QuorateError } from "../error.js";
import { parse } from "../json.js";
import { nonce } from "../nonce.js";
import { type Cursor, isAfter, latest } from "./cursor.js";
import type { Database, Tables } from "./database.js";
import { QUEUE_BYTES, QUEUE_WRITES, RETAINED_BYTES, RETAINED_WRITES } from "./limits.js";
import { applyDeletions, applyUnsaved, recount, type Unsaved, withoutPuts } from "./quota.js";
import type { QueuedWrite, RefusedWrite } from "./types.js";
import { freeze, sizeOf } from "./values.js";

export type Stop = "other_history" | "outbox_diverged";

/** The ids satisfy `offset`, `pruned` <= `decided` <= `last`. */
export interface State {
  /** Empty until the first write. */
  device: string;
  /** Null until a peer has named it. No write is sent before that. */
  history: string | null;
  /** The id of the last write of earlier devices. The group numbers each device's from 1. */
  offset: number;
  last: number;
  /** The id of the last write with a receipt. `chain` and `decidedAt` are that write's. */
  decided: number;
  chain: string;
  decidedAt?: Cursor;
  /** The id of the last deleted write. `prunedAt` is that write's cursor. */
  pruned: number;
  prunedAt?: Cursor;
  withdrawn: number[];
  refused: number[];
  /** The size of the pending and the refused writes. */
  queuedBytes: number;
  /** The size of the decided writes. */
  retainedBytes: number;
  /** Whether `queuedBytes` is too high. */
  needsRecount?: boolean;
  /** The last write that a peer has found too large. It is sent like a withdrawn one. */
  oversized?: { id: number; reason: string };
  stop?: Stop;
}

export interface Receipt {
  /** `unknown` if the write was discarded, or was pruned before this tab read its receipt. */
  state: "applied" | "refused" | "unknown";
  cursor?: Cursor;
  reason?: string | null;
  results?: unknown[] | null;
}

export type Content = Omit<QueuedWrite, "id">;

interface StoredWrite {
  id: number;
  /** The JSON members `transaction` and `call` of the request, without braces. */
  members: string;
  bytes: number;
  chain: string;
  receipt?: Receipt;
}

interface NewWrite {
  members: string;
  bytes: number;
  content: Content;
  /** Set by each attempt to store the write, unless the outbox has no room. */
  stored?: StoredWrite;
}

export interface OutboxWrite extends StoredWrite {
  content: QueuedWrite;
}

interface Listeners {
  /** This tab's copy has changed. */
  onChange(): void;
  /** A write has been added to `unstored`. */
  onPush(content: Content): void;
  /** Some writes have been stored, or have left `unstored` with this error. */
  onStored(error?: QuorateError): void;
  /** This tab has changed the stored queue. */
  onCommit(): void;
  /** Frees space in the database. */
  onFull(error: QuorateError): Promise<void> | undefined;
}

type Edit = (state: State, tables: Tables) => void | Promise<void>;

const FIRST_CHAIN = "0".repeat(32);

export class Outbox {
  state = initialState();
  /** In order: the stored writes, after the pruned ones that the shown state still lacks. */
  readonly writes = new Map<number, OutboxWrite>();
  refused: readonly RefusedWrite[] = [];
  /** No earlier state may be shown, because this tab cannot predict what that state lacks. */
  floor?: Cursor;
  readonly #database: Database;
  readonly #listeners: Listeners;
  #queue: Promise<unknown> = Promise.resolve();
  /** The writes whose `push` has not ended, and those of them whose turn has not come. */
  readonly #pushed = new Set<NewWrite>();
  readonly #waiting: NewWrite[] = [];
  #storing?: Promise<void>;
  #unsaved?: Unsaved;
  /** The ids of the refused writes that only this tab knows, because the storage was full. */
  readonly #unsavedRefusals = new Set<number>();

  constructor(database: Database, listeners: Listeners) {
    this.#database = database;
    this.#listeners = listeners;
  }

  get pending(): OutboxWrite[] {
    return [...this.writes.values()].filter((write) => !write.receipt);
  }

  /** The writes that are shown before they are stored. They follow all stored ones. */
  get unstored(): Content[] {
    return [...this.#pushed].filter((write) => !this.#has(write)).map((write) => write.content);
  }

  refresh(): Promise<void> {
    return this.#inTurn(() => this.#transact());
  }

  /** Stores a write durably, and returns its id. Concurrent calls keep their order. */
  async push(members: string, bytes: number): Promise<number> {
    const write: NewWrite = { members, bytes, content: freeze(parse<Content>(`{${members}}`)) };
    this.#pushed.add(write);
    // Concurrent writes share one flush of the disk.
    if (this.#waiting.push(write) === 1) {
      this.#storing = this.#inTurn(() => this.#storeOrRollBack(this.#waiting.splice(0)));
    }
    const storing = this.#storing;
    this.#listeners.onPush(write.content);
    await storing;
    if (!write.stored) throw outboxFull(this.state);
    return write.stored.id;
  }

  /** Stores the response to a batch that began at `sent`, except what another tab has stored. */
  record(sent: State, history: string, receipts: Receipt[]): Promise<void> {
    return this.#edit(async (state, tables) => {
      if (state.device !== sent.device) return;
      state.history ??= history;
      await decide(state, tables, receipts.slice(state.decided - sent.decided));
    });
  }

  /** Handles the 409 for a batch that began at `sent`, unless another tab may have caused it. */
  async stop(sent: State, stop: Stop): Promise<void> {
    const device = randomId();
    await this.#edit((state) => {
      if (state.device !== sent.device || state.history !== sent.history) return;
      if (state.decided !== sent.decided) return;
      // Without a pending write, no outcome is in doubt.
      if (state.last === state.decided) replaceDevice(state, device);
      // The group also refuses a batch without writes that a write has overtaken.
      else if (sent.last > sent.decided) state.stop = stop;
    });
  }

  async restart(pending: "resend" | "discard"): Promise<void> {
    const device = randomId();
    await this.#edit(async (state, tables) => {
      // Another tab may have restarted the outbox, and a second restart would repeat writes.
      if (!state.stop) return;
      const count = pending === "discard" ? state.last - state.decided : 0;
      await decide(state, tables, Array<Receipt>(count).fill({ state: "unknown" }));
      replaceDevice(state, device);
    });
  }

  withdraw(id: number): Promise<void> {
    return this.#edit((state) => {
      const isPending = id > state.decided && id <= state.last;
      if (isPending && !state.withdrawn.includes(id)) state.withdrawn.push(id);
    });
  }

  /** Gives up the first pending write. The group decides, because another attempt may arrive. */
  markOversized(id: number, reason: string): Promise<void> {
    return this.#edit((state) => {
      if (id === state.decided + 1) state.oversized = { id, reason };
    });
  }

  async dismiss(id: number): Promise<void> {
    if (this.#unsavedRefusals.delete(id)) {
      this.refused = this.refused.filter((write) => write.id !== id);
      this.#listeners.onChange();
    }
    await this.#edit(async (state, tables) => {
      const [write] = await tables.read<StoredWrite>("refused", id, id);
      tables.delete("refused", id, id);
      state.queuedBytes -= write?.bytes ?? 0;
      state.refused = state.refused.filter((other) => other !== id);
    });
  }

  /** Forgets the pruned writes that the state at `shown` includes. */
  trim(shown: Cursor | undefined): void {
    for (const { id, receipt } of this.writes.values()) {
      if (id > this.state.pruned || isAfter(receipt?.cursor, shown)) break;
      this.writes.delete(id);
      this.floor = latest([this.floor, receipt?.cursor]);
    }
  }

  /** Another tab's write can take the id of a failed attempt, so the chain is compared too. */
  #has({ stored }: NewWrite): boolean {
    return !!stored && this.writes.get(stored.id)?.chain === stored.chain;
  }

  async #storeOrRollBack(writes: NewWrite[]): Promise<void> {
    let failure: QuorateError | undefined;
    try {
      await this.#store(writes);
      if (writes.some((write) => !write.stored)) failure = outboxFull(this.state);
    } catch (error) {
      failure = error as QuorateError;
      throw error;
    } finally {
      writes.forEach((write) => this.#pushed.delete(write));
      this.#listeners.onStored(failure);
    }
  }

  async #store(writes: NewWrite[]): Promise<void> {
    const chained = writes.map((write) => ({ write, chain: randomId() }));
    const device = randomId();
    const edit: Edit = async (state, tables) => {
      if (state.needsRecount) await recount(state, tables);
      state.device ||= device;
      for (const { write, chain } of chained) {
        const { members, bytes } = write;
        const fits = queued(state) < QUEUE_WRITES && state.queuedBytes + bytes <= QUEUE_BYTES;
        write.stored = fits ? { id: state.last + 1, members, bytes, chain } : undefined;
        if (!write.stored) continue;
        state.last += 1;
        state.queuedBytes += bytes;
        tables.put("writes", state.last, write.stored);
        tables.put("chains", state.last, chain);
      }
    };
    await this.#commit(edit, async (full) => {
      // An empty edit deletes the decided writes.
      await this.#transact(() => {}, full);
      await this.#transact(edit);
    });
  }

  #inTurn<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#queue.then(work);
    this.#queue = result.catch(() => {});
    return result;
  }

  #edit(edit: Edit): Promise<void> {
    return this.#inTurn(() => this.#commit(edit, (full) => this.#transact(edit, full)));
  }

  /** Runs `atQuota` if the edit does not fit even without the stored copies. */
  async #commit(edit: Edit, atQuota: (full: QuorateError) => Promise<void>): Promise<void> {
    const ifFull = (handle: typeof atQuota) => (error: unknown) => {
      if (!hasCode(error, "storage_full")) throw error;
      return handle(error);
    };
    const retry = async (full: QuorateError) => {
      await this.#listeners.onFull(full);
      await this.#transact(edit);
    };
    await this.#transact(edit).catch(ifFull(retry)).catch(ifFull(atQuota));
    this.#listeners.onCommit();
  }

  /** With `full`, only deletes records, and throws that error if the edit needs more. */
  async #transact(edit?: Edit, full?: QuorateError): Promise<void> {
    const known = this.state;
    const mode = edit ? "readwrite" : "readonly";
    const found = await this.#database.transact("outbox", mode, async (stored) => {
      const tables = full ? withoutPuts(stored) : stored;
      const [state = initialState()] = await tables.read<State>("state");
      // An edit of the initial state would overwrite the queue of all tabs, and reuse its ids.
      if (state.last === 0 && known.last > 0) throw outboxMissing();
      const storedDevice = state.device;
      await applyDeletions(state, tables);
      if (this.#unsaved) applyUnsaved(state, this.#unsaved);
      const before = state.decided;
      await edit?.(state, tables);
      if (full) {
        // A device that a reload forgets must not send, or its writes would apply twice.
        if (state.device !== storedDevice && state.last > state.decided) throw full;
        const chains = await tables.read("chains", before + 1, state.decided);
        if (chains.length < state.decided - before) throw full;
      } else if (edit) {
        tables.put("state", 0, state);
        tables.delete("chains", 0, state.decided);
      }
      const [decided, added, refused] = await Promise.all([
        tables.read<StoredWrite>("writes", known.decided + 1, Math.min(state.decided, known.last)),
        tables.read<StoredWrite>("writes", known.last + 1, state.last),
        tables.read<StoredWrite>("refused", known.decided + 1, state.refused.at(-1) ?? 0),
      ]);
      if (full) tables.delete("writes", 0, state.decided);
      return { state, storedDevice, before, writes: [...decided, ...added], refused };
    });
    if (edit) this.#unsaved = full && { state: found.state, storedDevice: found.storedDevice };
    for (const { id } of found.refused) {
      if (full && id > found.before) this.#unsavedRefusals.add(id);
    }
    if (JSON.stringify(found.state) === JSON.stringify(known)) return;
    this.#merge(found.state, found.writes, found.refused);
    this.#listeners.onChange();
  }

  #merge(state: State, writes: StoredWrite[], refused: StoredWrite[]): void {
    for (const write of [...refused.filter(({ id }) => this.writes.has(id)), ...writes]) {
      const content = this.writes.get(write.id)?.content ?? contentOf(write);
      this.writes.set(write.id, { ...write, content });
    }
    if (state.pruned > this.state.decided) {
      this.floor = latest([this.floor, state.prunedAt]);
      for (const write of this.pending) {
        if (write.id <= state.pruned) write.receipt = { state: "unknown", cursor: state.prunedAt };
      }
    }
    const remaining = new Set([...state.refused, ...this.#unsavedRefusals]);
    this.refused = [
      ...this.refused.filter(({ id }) => remaining.has(id)),
      ...refused.map((write) => ({ ...contentOf(write), reason: write.receipt?.reason ?? "" })),
    ];
    this.state = state;
  }
}

function initialState(): State {
  return {
    device: "",
    history: null,
    offset: 0,
    last: 0,
    decided: 0,
    chain: FIRST_CHAIN,
    pruned: 0,
    withdrawn: [],
    refused: [],
    queuedBytes: 0,
    retainedBytes: 0,
  };
}

function replaceDevice(state: State, device: string): void {
  state.device = device;
  state.history = null;
  state.offset = state.decided;
  state.chain = FIRST_CHAIN;
  state.stop = undefined;
}

function queued(state: State): number {
  return state.last - state.decided + state.refused.length;
}

function outboxFull(state: State): QuorateError {
  const count = queued(state);
  const message =
    `the outbox has ${count} pending or refused writes of ${state.queuedBytes} bytes, and holds ` +
    `${QUEUE_WRITES} or ${QUEUE_BYTES >> 20} MiB; wait for a connection, or dismiss refused writes`;
  return new QuorateError("unavailable", message, "outbox_full");
}

function outboxMissing(): QuorateError {
  const message = "the browser did not return the stored outbox; reload the page if this lasts";
  return new QuorateError("other", message, "storage_failed");
}

/** Gives the first pending writes their receipts. */
async function decide(state: State, tables: Tables, receipts: Receipt[]): Promise<void> {
  if (receipts.length === 0) return;
  // Pruning comes first, so that this tab reads the new receipts however large they are.
  await prune(state, tables);
  const { decided } = state;
  const writes = await tables.read<StoredWrite>("writes", decided + 1, decided + receipts.length);
  for (const [at, write] of writes.entries()) {
    write.receipt = receipts[at];
    // An earlier attempt may have been applied, or refused for a reason of its own.
    if (write.id === state.oversized?.id && write.receipt?.reason?.includes("withdrawn")) {
      write.receipt = { ...write.receipt, reason: state.oversized.reason };
    }
    tables.put("writes", write.id, write);
    if (write.receipt?.state === "refused" && !state.withdrawn.includes(write.id)) {
      tables.put("refused", write.id, write);
      state.refused.push(write.id);
    } else {
      state.queuedBytes -= write.bytes;
    }
    state.retainedBytes += sizeOf(write);
    state.decided = write.id;
    state.chain = write.chain;
    state.decidedAt = write.receipt?.cursor ?? state.decidedAt;
  }
  state.withdrawn = state.withdrawn.filter((id) => id > state.decided);
}

async function prune(state: State, tables: Tables): Promise<void> {
  while (state.decided - state.pruned > RETAINED_WRITES || state.retainedBytes > RETAINED_BYTES) {
    const first = state.pruned + 1;
    state.pruned = Math.max(first, state.decided - RETAINED_WRITES);
    for (const write of await tables.read<StoredWrite>("writes", first, state.pruned)) {
      state.retainedBytes -= sizeOf(write);
      state.prunedAt = write.receipt?.cursor ?? state.prunedAt;
    }
    tables.delete("writes", first, state.pruned);
  }
}

function contentOf({ id, members }: StoredWrite): QueuedWrite {
  return freeze(parse<QueuedWrite>(`{"id":${id},${members}}`));
}

function randomId(): string {
  const id = nonce();
  if (id) return id;
  throw new QuorateError("other", "this platform lacks `crypto.getRandomValues`: add a polyfill");
}
