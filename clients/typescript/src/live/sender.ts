// The task that sends the outbox to the group, and stores the receipts.
//
// Any tab may send any write, because the group applies each number of a device once.

import { foreign, hasCode, is, needsOtherVersion, type QuorateError } from "../error.js";
import { json } from "../http.js";
import { LEAST_RATE } from "../limits.js";
import type { Session } from "../session.js";
import { parseCursor } from "./cursor.js";
import { ACKNOWLEDGE_DELAY, BATCH_BYTES, BATCH_WRITES, TAKEOVER } from "./limits.js";
import type { Outbox, OutboxWrite, Receipt, State, Stop } from "./outbox.js";
import { type Owner, Task } from "./task.js";
import type { BlockedWrite } from "./types.js";

interface BatchResult {
  history: string;
  receipts: Receipt[];
}

const STOPS: Stop[] = ["other_history", "outbox_diverged"];

export class Sender {
  readonly task: Task;
  readonly #session: Session;
  readonly #outbox: Outbox;
  /** The id up to which this tab sends without waiting for another tab. */
  #claimed = 0;
  /** The first pending write, and when this tab found it to be the first. */
  #front = { id: 0, since: 0 };
  /** When a batch without writes is due. The first one finds a restored group before a write. */
  #acknowledgeAt?: number = 0;
  /** Halved when a batch is too large for a peer or a proxy, until the queue is empty. */
  #batchWrites = BATCH_WRITES;
  /** The first write of the last batch, if it was the cause of that batch's failure. */
  #blocked?: BlockedWrite;

  constructor(owner: Owner, session: Session, outbox: Outbox) {
    this.#session = session;
    this.#outbox = outbox;
    this.task = new Task(owner, (signal) => this.#send(signal));
  }

  /** The write that holds up the queue. Another tab may have sent or withdrawn it meanwhile. */
  get blocked(): BlockedWrite | undefined {
    const { state } = this.#outbox;
    const id = state.decided + 1;
    const waits = id === this.#blocked?.id && !isGivenUp(state, id) && !state.stop;
    return waits ? this.#blocked : undefined;
  }

  /** Sends the writes that are stored now, without waiting for the tab that made them. */
  claim(): void {
    this.#claimed = this.#outbox.state.last;
    this.task.wake();
  }

  async #send(signal: AbortSignal): Promise<void> {
    const { state, pending } = this.#outbox;
    if (state.stop || (!state.history && pending.length === 0)) return;
    if (pending.length === 0) this.#batchWrites = BATCH_WRITES;
    const batch = firstBatch(pending.slice(0, this.#batchWrites));
    const due = this.#dueTime(batch);
    if (due === undefined) return;
    if (due > performance.now()) return this.task.wakeAfter(due - performance.now());
    try {
      const { history, receipts } = await this.#exchange(state, batch, signal);
      if (batch.length > 0) await this.#outbox.record(state, history, receipts);
    } catch (error) {
      this.#noteFailure(batch[0], error);
      const stop = STOPS.find((code) => hasCode(error, code));
      if (stop) await this.#outbox.stop(state, stop);
      else if (isTooLarge(error)) await this.#shrink(state, batch, error);
      else throw error;
    }
    this.#acknowledgeAt = batch.length > 0 ? performance.now() + ACKNOWLEDGE_DELAY : undefined;
    this.task.wake();
  }

  #noteFailure(first: OutboxWrite | undefined, error: unknown): void {
    if (!first || !blocksQueue(error)) this.#blocked = undefined;
    else if (this.#blocked?.id !== first.id || this.#blocked.reason !== error.message) {
      this.#blocked = { ...first.content, reason: error.message };
    }
  }

  /** Asks for the history first, if the outbox has none. */
  async #exchange(state: State, batch: OutboxWrite[], signal: AbortSignal): Promise<BatchResult> {
    try {
      if (!state.history) return await sendBatch(this.#session, state, [], signal);
    } catch (error) {
      // A tab at the browser's quota sends writes although it could not store the history.
      if (!hasCode(error, "outbox_diverged")) throw error;
    }
    return sendBatch(this.#session, state, batch, signal);
  }

  async #shrink(state: State, batch: OutboxWrite[], error: QuorateError): Promise<void> {
    const [first] = batch;
    if (batch.length > 1) this.#batchWrites = Math.ceil(batch.length / 2);
    else if (!first || !state.history || isGivenUp(state, first.id)) throw error;
    else await this.#outbox.markOversized(first.id, error.message);
  }

  #dueTime(batch: OutboxWrite[]): number | undefined {
    const [first] = batch;
    if (!first) return this.#acknowledgeAt;
    if (first.id <= this.#claimed) return 0;
    if (first.id !== this.#front.id) this.#front = { id: first.id, since: performance.now() };
    const bytes = batch.reduce((sum, write) => sum + write.bytes, 0);
    const due = this.#front.since + TAKEOVER + (1000 * bytes) / LEAST_RATE;
    if (due <= performance.now()) this.#claimed = this.#outbox.state.last;
    return due;
  }
}

/** Whether a peer cannot run a batch's first write. A slow call has no code of its own. */
function blocksQueue(error: unknown): error is QuorateError {
  if (!is(error, "unavailable", "other")) return false;
  const isSlowCall = error.code === "unknown" && error.message.startsWith("the call of ");
  return needsOtherVersion(error) || isSlowCall || error.code === "quota_exceeded";
}

/** The response of a proxy has no code. */
function isTooLarge(error: unknown): error is QuorateError {
  if (!is(error, "invalid_input")) return false;
  return error.code ? error.code === "too_large" : error.message.includes("status is 413");
}

function isGivenUp(state: State, id: number): boolean {
  return state.withdrawn.includes(id) || id === state.oversized?.id;
}

function firstBatch(pending: OutboxWrite[]): OutboxWrite[] {
  const batch: OutboxWrite[] = [];
  let bytes = 0;
  for (const write of pending) {
    bytes += write.bytes;
    if (bytes > BATCH_BYTES && batch.length > 0) break;
    batch.push(write);
  }
  return batch;
}

/** Without writes, success shows that the group has decided none of the pending ones. */
export async function sendBatch(
  session: Session,
  state: State,
  writes: OutboxWrite[],
  signal: AbortSignal,
): Promise<BatchResult> {
  const encode = ({ id, chain, members }: OutboxWrite) =>
    `{"chain":"${chain}",${isGivenUp(state, id) ? '"transaction":null' : members}}`;
  const body =
    `{"device":"${state.device}","history":${JSON.stringify(state.history)},` +
    `"acknowledged":${state.decided - state.offset},"chain":"${state.chain}",` +
    `"writes":[${writes.map(encode).join()}]}`;
  // A procedure that no peer offers stays unknown until somebody deploys it or withdraws the call.
  let misses = 0;
  const givesUp = (error: QuorateError) => blocksQueue(error) && ++misses >= session.peers.length;
  const reply = await session.send({ method: "POST", path: "/v1/outbox", body, signal, givesUp });
  const { history, receipts } = json<BatchResult>(reply, "receipts");
  if (!history || receipts.length > writes.length || (writes.length > 0 && !receipts[0])) {
    throw foreign("its receipts do not match the writes");
  }
  const decode = (receipt: Receipt) => ({ ...receipt, cursor: parseCursor(receipt.cursor) });
  return { history, receipts: receipts.map(decode) };
}
