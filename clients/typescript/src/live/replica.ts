// Decides which state of the group is shown.
//
// Invariants:
//
// - The shown copies of all parts are the group's state at one cursor.
// - Within a history, no state is shown that lacks a change that was shown before.
// - The outbox has the receipt of every write that the shown state includes. A prediction would
//   otherwise count that write a second time.
// - A state is stored before it is shown, so that a reload does not go back.

import { hasCode } from "../error.js";
import type { Session } from "../session.js";
import { sleep } from "../time.js";
import type { Copies } from "./copies.js";
import { type Cursor, earliest, hasReached, isAfter, latest } from "./cursor.js";
import { OVERDUE, PART_BYTES } from "./limits.js";
import type { Outbox } from "./outbox.js";
import { type Copy, fail, Feed, type Part, tooLarge } from "./part.js";
import { sendBatch } from "./sender.js";
import { type Owner, Task } from "./task.js";

interface Context {
  session: Session;
  outbox: Outbox;
  copies?: Copies;
  /** The shown copies may have changed. */
  onShown: () => void;
  /** The group has decided a write whose receipt the outbox lacks. */
  onMissingReceipt: () => void;
}

export class Replica {
  readonly parts = new Set<Part>();
  readonly task: Task;
  /** The wall time at which the shown state was loaded or stored. */
  time?: number;
  readonly #context: Context;
  readonly #inquiry: Task;
  /** The cursor of the last change that was shown. */
  #since?: Cursor;
  /** A cursor up to which the group has decided none of the pending writes. */
  #undecidedAt?: Cursor;

  constructor(owner: Owner, context: Context) {
    this.#context = context;
    this.#inquiry = new Task(owner, (signal) => this.#inquire(signal));
    this.task = new Task(owner, async () => {
      await this.#restore();
      await this.#advance();
      if (context.copies?.error) await this.#saveAgain();
      context.onShown();
    });
  }

  /** The latest cursor at which all shown copies are known to be valid. */
  get cursor(): Cursor | undefined {
    return earliest([...this.parts].map((part) => part.shown?.cursor));
  }

  /** The earliest cursor that may be shown. */
  get floor(): Cursor | undefined {
    return latest([this.#context.outbox.floor, this.#since]);
  }

  /** Gives new parts their stored copies, and shows those that fit the shown state. */
  async #restore(): Promise<void> {
    const parts = [...this.parts].filter((part) => !part.isRestored);
    if (parts.length === 0) return;
    const stored = await this.#context.copies?.read(parts.map((part) => part.scope));
    // The tab that saved a copy had stored the receipts of the writes in it.
    await this.#context.outbox.refresh();
    const found = parts.map((part, at) => ({ part, copy: stored?.[at] }));
    found.sort((left, right) => (right.copy?.time ?? 0) - (left.copy?.time ?? 0));
    for (const { part, copy } of found) {
      part.isRestored = true;
      part.openedWith = parts;
      if (!copy || part.error) continue;
      const known = latest([this.#since, ...[...this.parts].map((other) => other.feed?.head)]);
      if (known && known.history !== copy.cursor.history) continue;
      part.feed = new Feed(copy);
      const fits = hasReached(this.cursor ?? copy.cursor, copy.since);
      if (!fits || isAfter(this.floor, copy.cursor)) continue;
      this.#show(part, copy);
      this.time = Math.min(this.time ?? Infinity, copy.time);
    }
  }

  /** Moves all shown parts to one later cursor, and adds the parts that have reached it. */
  async #advance(): Promise<void> {
    const received = this.#received();
    if (!received || !this.#canShow(received)) return;
    // A write is stored before it is sent, so this finds every write up to `received`.
    await this.#context.outbox.refresh();
    const cursor = this.#withReceipts(received);
    if (cursor !== received) this.#inquiry.wake();
    if (!cursor || !this.#canShow(cursor)) return;
    const updates = [];
    for (const part of this.parts) {
      const { scope, feed } = part;
      if (!feed || !isReady(part, cursor)) continue;
      const copy = feed.copyAt(cursor);
      if (copy.rows.bytes > PART_BYTES) fail(part, tooLarge(scope));
      else updates.push({ part, scope, feed, copy });
    }
    await this.#context.copies?.save(updates);
    for (const { part, feed, copy } of updates) {
      feed.rebase(copy);
      if (!part.error) this.#show(part, copy);
    }
    this.time = Date.now();
  }

  /** The storage may have recovered while the state stood still. */
  async #saveAgain(): Promise<void> {
    const updates = [...this.parts].flatMap(({ scope, feed, shown }) => {
      return shown && feed?.covers(shown.cursor) ? [{ scope, feed, copy: shown }] : [];
    });
    await this.#context.copies?.save(updates);
  }

  #show(part: Part, copy: Copy): void {
    part.shown = copy;
    this.#since = latest([this.#since, copy.since]);
  }

  /** The parts that must move together. A new part does not hold up those that are shown. */
  #required(): Part[] {
    const shown = [...this.parts].filter((part) => part.shown);
    return shown.length > 0 ? shown : [...this.parts].filter((part) => part.feed);
  }

  #received(): Cursor | undefined {
    return earliest(this.#required().map((part) => part.feed?.head));
  }

  /** Whether the feeds give a state at `cursor` that is not shown yet. */
  #canShow(cursor: Cursor): boolean {
    if (isAfter(this.floor, cursor)) return false;
    if (!this.#required().every((part) => part.feed?.covers(cursor))) return false;
    return [...this.parts].some(
      (part) => isReady(part, cursor) && !hasReached(part.shown?.cursor, cursor),
    );
  }

  /** Returns the latest cursor up to `received` that includes no write without a receipt. */
  #withReceipts(received: Cursor): Cursor | undefined {
    const { last, decided, decidedAt, history, offset, stop } = this.#context.outbox.state;
    // A new device without a history has sent nothing, and after a stop nothing is predicted.
    if (last === decided || (!history && decided === offset) || stop) return received;
    const safe = latest([decidedAt, this.#undecidedAt]);
    return hasReached(safe, received) ? received : safe;
  }

  /** Keeps the state moving while a write is stuck, as at the group's quota. */
  async #inquire(signal: AbortSignal): Promise<void> {
    const { session, outbox } = this.#context;
    const { decided } = outbox.state;
    await sleep(OVERDUE, signal);
    await outbox.refresh();
    const received = this.#received();
    if (outbox.state.decided !== decided) return;
    if (!received || this.#withReceipts(received) === received) return;
    try {
      await sendBatch(session, outbox.state, [], signal);
    } catch (error) {
      if (hasCode(error, "outbox_diverged")) this.#context.onMissingReceipt();
      throw error;
    }
    this.#undecidedAt = received;
    this.task.wake();
  }
}

/** A loading part reads as empty, which would look like half a transaction beside a shown one. */
function isReady(part: Part, cursor: Cursor): boolean {
  if (!part.feed?.covers(cursor)) return false;
  const isAwaited = (other: Part) =>
    !other.shown && !other.error && !other.hasFailedToLoad && !other.feed?.covers(cursor);
  return !!part.shown || !part.openedWith?.some(isAwaited);
}
