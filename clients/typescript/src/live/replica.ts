// Decides which state of the group is shown.
//
// Invariants:
//
// - The shown copies of all parts are the group's state at one cursor.
// - Within a history, no state is shown that lacks a change that was shown before, through any
//   part and in any earlier visit.
// - The outbox has the receipt of every write that the shown state includes. A prediction would
//   otherwise count that write a second time.
// - A state is stored before it is shown, so that a reload does not go back.
// - Rows that another build of the page has stored are shown only once a peer has confirmed their
//   representation, or no peer responds. New code may fail on rows of an old type.

import { hasCode } from "../error.js";
import type { Session } from "../session.js";
import { sleep } from "../time.js";
import type { Copies, StoredCopy, Update } from "./copies.js";
import { type Cursor, earliest, hasReached, isAfter, latest } from "./cursor.js";
import { HOLD, HOLD_CHECK, OVERDUE, PART_BYTES } from "./limits.js";
import type { Outbox } from "./outbox.js";
import { contains, type Copy, fail, Feed, narrow, type Part, tooLarge, trim } from "./part.js";
import type { Places } from "./places.js";
import { sendBatch } from "./sender.js";
import { type Owner, Task } from "./task.js";

interface Context {
  session: Session;
  outbox: Outbox;
  places: Places;
  copies?: Copies;
  /** The shown copies or the parts may have changed. */
  onShown: () => void;
  /** The group has decided a write whose receipt the outbox lacks. */
  onMissingReceipt: () => void;
}

/** A stored copy that waits for a peer. */
interface Held {
  part: Part;
  feed: Feed;
  copy: StoredCopy;
  until: number;
}

export class Replica {
  readonly parts: ReadonlySet<Part>;
  readonly task: Task;
  /** The wall time at which the shown state was loaded or stored. */
  time?: number;
  readonly #context: Context;
  readonly #inquiry: Task;
  /** The cursor of the last change that was shown. */
  #since?: Cursor;
  /** A cursor up to which the group has decided none of the pending writes. */
  #undecidedAt?: Cursor;
  #held: Held[] = [];

  constructor(owner: Owner, context: Context) {
    this.#context = context;
    this.parts = context.places.parts;
    this.#inquiry = new Task(owner, (signal) => this.#inquire(signal));
    this.task = new Task(owner, async () => {
      await this.#arrange();
      await this.#advance();
      for (const part of this.parts) {
        if (lacksRows(part)) part.feed = undefined;
      }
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

  /** Adapts the parts to the stores. The open parts come first, because the user waits for them. */
  async #arrange(): Promise<void> {
    const { places, copies, onShown } = this.#context;
    places.assign();
    for (const part of this.parts) {
      // The load of a part that nobody looks at must not hold up the others.
      if (!part.isOpen && !part.feed) part.shown = undefined;
    }
    const refused = [...this.parts].filter((part) => part.error && part.error !== part.deletedFor);
    for (const part of refused) part.deletedFor = part.error;
    await copies?.delete(refused.map((part) => part.scope));
    if (await this.#restore()) onShown();
    await places.keep();
    await this.#restore();
    this.#release();
  }

  /** Gives new parts the rows that the page has. Returns true if some part is now shown. */
  async #restore(): Promise<boolean> {
    const parts = [...this.parts].filter((part) => !part.isRestored);
    if (parts.length === 0) return false;
    const found = await this.#readStored(parts);
    this.#since ??= this.#context.copies?.since;
    for (const { part, stored } of found) {
      part.isRestored = true;
      const copy = this.#fullest(part, stored);
      const feed = copy && this.#startFeed(part, copy);
      if (!feed) continue;
      feed.isHeld = copy.isForeign;
      if (feed.isHeld) this.#held.push({ part, feed, copy, until: performance.now() + HOLD });
      else this.#showIfItFits(part, copy);
    }
    const isAhead = ({ isOpen, feed }: Part) => isOpen && isAfter(feed?.exactFrom, this.cursor);
    if (parts.some(isAhead)) await this.#followOtherTab();
    return parts.some((part) => part.shown);
  }

  #showIfItFits(part: Part, copy: StoredCopy): void {
    const fits = hasReached(this.cursor ?? copy.cursor, copy.since);
    if (!fits || isAfter(this.floor, copy.cursor)) return;
    this.#show(part, copy);
    this.time = Math.min(this.time ?? Infinity, copy.time);
  }

  /** Shows the held copies that no peer has confirmed or replaced in time. */
  #release(): void {
    const { problem, hasReachedPeer } = this.#context.session;
    const isOffline = problem && !hasReachedPeer;
    this.#held = this.#held.filter(({ part, feed, copy, until }) => {
      if (part.feed !== feed || !feed.isHeld) return false;
      if (!isOffline && performance.now() < until) return true;
      feed.isHeld = false;
      this.#showIfItFits(part, copy);
      return false;
    });
    if (this.#held.length > 0) this.task.wakeAfter(HOLD_CHECK);
  }

  /** Continues from the later state that another tab has stored, which needs no network. */
  async #followOtherTab(): Promise<void> {
    const shown = [...this.parts].filter((part) => part.shown);
    for (const { part, stored } of await this.#readStored(shown)) {
      const head = part.feed?.head ?? part.shown?.cursor;
      if (!stored || stored.isForeign) continue;
      if (isAfter(stored.cursor, head)) this.#startFeed(part, stored);
    }
  }

  /** Returns the parts with their stored copies, the most recently saved first. */
  async #readStored(parts: Part[]): Promise<{ part: Part; stored?: StoredCopy }[]> {
    const copies = await this.#context.copies?.read(parts.map((part) => part.scope));
    // The tab that saved a copy had stored the receipts of the writes in it.
    await this.#context.outbox.refresh();
    const found = parts.map((part, at) => ({ part, stored: copies?.[at] }));
    return found.sort((left, right) => (right.stored?.time ?? 0) - (left.stored?.time ?? 0));
  }

  /** Returns the most rows that the page has of the part. Shown ones precede a stored copy. */
  #fullest({ scope, last }: Part, stored?: StoredCopy): StoredCopy | undefined {
    const time = this.time ?? Date.now();
    const copies = [...this.parts].flatMap(({ shown }) => {
      if (!shown || !contains(shown.range, scope)) return [];
      return narrow({ ...shown, time, isForeign: false }, scope) ?? [];
    });
    if (stored && (!copies[0] || (last && stored.cursor.index === copies[0].cursor.index))) {
      copies.push(stored);
    }
    const [fullest] = copies.sort((left, right) => right.rows.all.length - left.rows.all.length);
    return fullest && trim(fullest, last);
  }

  /** Returns `undefined` if the part has failed, or the copy is of a history that has ended. */
  #startFeed(part: Part, copy: StoredCopy): Feed | undefined {
    const known = latest([this.#since, ...[...this.parts].map((other) => other.feed?.head)]);
    if (part.error || (known && known.history !== copy.cursor.history)) return undefined;
    part.feed = new Feed(copy, copy.since);
    part.feed.storedAt = copy.time;
    this.#undecidedAt = latest([this.#undecidedAt, copy.cursor]);
    return part.feed;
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
    const updates: Update[] = [];
    for (const part of this.parts) {
      const { scope, feed } = part;
      if (!feed || !isReady(part, cursor)) continue;
      const copy = trim(feed.copyAt(cursor), part.last);
      if (copy.rows.bytes > PART_BYTES) fail(part, tooLarge(scope));
      else updates.push({ part, feed, copy });
    }
    await this.#context.copies?.save(updates);
    for (const { part, feed, copy } of updates) {
      feed.rebase(copy);
      if (!part.error) this.#show(part, copy);
    }
    this.time = Math.min(Date.now(), ...updates.map(({ feed }) => feed.storedAt ?? Infinity));
  }

  /** The storage may have recovered while the state stood still. */
  async #saveAgain(): Promise<void> {
    const updates = [...this.parts].flatMap((part) => {
      const { feed, shown } = part;
      return shown && feed?.covers(shown.cursor) ? [{ part, feed, copy: shown }] : [];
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
    return shown.length > 0 ? shown : [...this.parts].filter((part) => part.isOpen && part.feed);
  }

  #received(): Cursor | undefined {
    return earliest(this.#required().map((part) => part.feed?.head));
  }

  /** Whether the feeds give a state at `cursor` that is not shown yet. */
  #canShow(cursor: Cursor): boolean {
    if (isAfter(this.floor, cursor)) return false;
    if (!this.#required().every((part) => part.feed?.covers(cursor))) return false;
    const isCurrent = ({ shown, feed }: Part) =>
      hasReached(shown?.cursor, cursor) &&
      shown?.range.start === feed?.base.range.start &&
      shown?.representation === feed?.base.representation;
    return [...this.parts].some((part) => isReady(part, cursor) && !isCurrent(part));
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

/** Whether a part shows fewer than its `last` rows, and the group may have older ones. */
function lacksRows({ last = 0, shown, feed }: Part): boolean {
  return shown === feed?.base && !!shown?.range.start && shown.rows.all.length < last;
}

/** A loading part reads as empty, which would look like half a transaction beside a shown one. */
function isReady(part: Part, cursor: Cursor): boolean {
  if (!part.feed?.covers(cursor)) return false;
  const isAwaited = (other: Part) =>
    !other.shown && !other.error && !other.hasFailedToLoad && !other.feed?.covers(cursor);
  return !!part.shown || !part.openedWith?.some(isAwaited);
}
