// One followed collection or range: the copy that is shown, and the changes that are not yet.

import { invalid, QuorateError } from "../error.js";
import { type Cursor, hasReached, isAfter } from "./cursor.js";
import { PART_BYTES } from "./limits.js";
import { type Change, Rows } from "./rows.js";
import { compare, sizeOf } from "./values.js";

export type Kind = "map" | "set" | "list" | "cell" | "counter";

/** The data that a part follows. An empty `prefix` or `start` selects all keys. */
export interface Scope {
  readonly kind: Kind;
  readonly name: string;
  readonly prefix: string;
  readonly start: string;
  /** The least number of the highest keys to follow. Each copy then has its own `start`. */
  readonly last?: number;
}

/** The rows that the group had at every cursor from `since` to `cursor`. Never changed. */
export interface Copy {
  /** The keys that `rows` covers. It has no `last`. */
  readonly range: Scope;
  readonly rows: Rows;
  readonly since: Cursor;
  readonly cursor: Cursor;
  /** The peer's tag for the types that gave the rows their JSON. Release 0.1.5 stored none. */
  readonly representation?: string;
  /** The build of the page for which a peer had confirmed the stored rows. */
  readonly build?: string;
}

/** The representation where a peer names none. */
export const STORED = "stored";

/** The changes of one log entry to one part. */
export interface Entry {
  readonly cursor: Cursor;
  readonly changes: Change[];
}

export interface Part {
  readonly id: string;
  readonly scope: Scope;
  /** The `last` of the scope, after any `extend`. */
  last?: number;
  /** Whether a store shows the part. Any other part only keeps its stored copy current. */
  isOpen: boolean;
  /** Whether the storage has been searched for a copy. */
  isRestored: boolean;
  /** The parts that were opened at the same time, including this one. */
  openedWith?: readonly Part[];
  /** Whether a load has failed. The part then no longer holds up those of `openedWith`. */
  hasFailedToLoad?: boolean;
  shown?: Copy;
  /** Absent while the part needs a load. */
  feed?: Feed;
  /** A part with an error has neither `shown` nor `feed`. */
  error?: QuorateError;
  /** The error for which the stored copies of the part's rows have been deleted. */
  deletedFor?: QuorateError;
}

/** A copy and the later entries, which give the part's state at any cursor up to `head`. */
export class Feed {
  head: Cursor;
  entries: Entry[] = [];
  /** The size of `entries`. */
  bytes = 0;
  /** The wall time of the save, as long as the feed has only a stored copy. */
  storedAt?: number;
  /** Whether a peer has named the representation of `base` during this visit. */
  isConfirmed = false;
  /** Whether the rows must not be shown yet, because they may not fit this build of the page. */
  isHeld = false;

  /** `exactFrom` is the first cursor with a known state: for a load, that of its last page. */
  constructor(
    public base: Copy,
    public exactFrom = base.cursor,
  ) {
    this.head = base.cursor;
  }

  /** Adds the next entry after `head`. */
  push(entry: Entry): void {
    this.head = entry.cursor;
    this.storedAt = undefined;
    if (entry.changes.length === 0) return;
    this.entries.push(entry);
    this.bytes += sizeOf(entry);
  }

  covers(cursor: Cursor): boolean {
    return !this.isHeld && hasReached(cursor, this.exactFrom) && hasReached(this.head, cursor);
  }

  /** Returns the copy at a covered cursor. */
  copyAt(cursor: Cursor): Copy {
    const rows = new Rows(this.base.rows);
    const { range, representation, build } = this.base;
    let { since } = this.base;
    for (const entry of this.entries) {
      if (isAfter(entry.cursor, cursor)) break;
      within(range, entry.changes).forEach((change) => rows.apply(change));
      since = entry.cursor;
    }
    return { range, rows, since, cursor, representation, build };
  }

  /** Continues from a result of `copyAt`. */
  rebase(copy: Copy): void {
    this.base = copy;
    this.exactFrom = copy.cursor;
    this.entries = this.entries.filter((entry) => isAfter(entry.cursor, copy.cursor));
    this.bytes = this.entries.reduce((sum, entry) => sum + sizeOf(entry), 0);
  }
}

export function scopeId({ kind, name, prefix, start, last }: Scope): string {
  return JSON.stringify([kind, name, prefix, start, ...(last ? [last] : [])]);
}

/** Returns the keys that a part has, or else those that it wants. */
export function rangeOf(part: Part): Scope {
  return part.shown?.range ?? part.scope;
}

/** Returns the keys of the scope from `start` on. */
export function startingAt({ kind, name, prefix }: Scope, start: string): Scope {
  return { kind, name, prefix, start };
}

/** Whether `outer` has all the text keys of `inner`, or the highest ones if it has a `last`. */
export function contains(outer: Scope, inner: Scope): boolean {
  const isSame = outer.kind === inner.kind && outer.name === inner.name;
  const hasHighest = !!inner.last && outer.start.startsWith(inner.prefix);
  const hasKeys = hasHighest || includes(outer, inner.start || inner.prefix);
  return isSame && inner.prefix.startsWith(outer.prefix) && hasKeys;
}

/** Returns the rows of a scope that the copy contains, unless only a peer can select them. */
export function narrow<C extends Copy>(copy: C, scope: Scope): C | undefined {
  const outer = copy.range;
  if (scopeId(outer) === scopeId(scope)) return copy;
  const isCut = scope.last && !includes(outer, scope.prefix);
  const range = startingAt(scope, isCut ? outer.start : scope.start);
  const rows = new Rows();
  for (const row of copy.rows.all) {
    if (typeof row.key !== "string" && (scope.last || outer.prefix !== scope.prefix)) return;
    if (includes(range, row.key)) rows.apply({ ...row, type: "put" });
  }
  return { ...copy, range, rows };
}

export function checkCount(count: number, name: string): number {
  if (Number.isSafeInteger(count) && count > 0) return count;
  throw invalid(`${name} is ${count}, but must be a positive integer`);
}

/** Returns the rows to hold for `last`. The spare ones replace removed rows without a load. */
export function withSpare(last: number): number {
  return Math.ceil(1.25 * last);
}

/** Drops a part's oldest rows. That is rare, because the stored copy must then be rewritten. */
export function trim<C extends Copy>(copy: C, last = Infinity): C {
  const { all } = copy.rows;
  const start = all.length > 3 * withSpare(last) && all.at(-withSpare(last))?.key;
  return (typeof start === "string" && narrow(copy, startingAt(copy.range, start))) || copy;
}

export function within(range: Scope, changes: Change[]): Change[] {
  return changes.filter(({ key }) => includes(range, key));
}

/** A range limits only text keys. */
export function includes({ prefix, start }: Scope, key: unknown): boolean {
  return typeof key !== "string" || (key.startsWith(prefix) && compare(key, start) >= 0);
}

export function fail(part: Part, error: QuorateError): void {
  part.error = error;
  part.shown = undefined;
  part.feed = undefined;
}

export function tooLarge({ kind, name }: Scope): QuorateError {
  const message = `the ${kind} ${JSON.stringify(name)} has more than ${PART_BYTES >> 20} MiB`;
  const hint = "follow less of it with `prefix` or `last`, or read it with the client";
  return new QuorateError("invalid_input", `${message}; ${hint}`, "too_large");
}
