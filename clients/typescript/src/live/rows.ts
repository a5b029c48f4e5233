// The contents of a part as one array, and the changes of a watch applied to it.
//
// A map or a set is sorted by key. A cell or a counter has at most one row, without a key.

import { compare, freeze, sizeOf } from "./values.js";

export interface Row {
  readonly key?: unknown;
  readonly value?: unknown;
  readonly pending: boolean;
}

/** The data of a `change` event. */
export interface Change {
  type: string;
  key?: unknown;
  value?: unknown;
  index?: number;
  size?: number;
}

/** The types of change that `Rows` applies. Any other needs a new load. */
export const APPLICABLE = ["put", "insert", "remove", "truncate", "clear", "drop"];

/** Returns the index at which `key` is or belongs. */
function search(rows: readonly Row[], key: unknown): number {
  let low = 0;
  let high = rows.length;
  // Loads and new messages add keys in ascending order.
  if (compare(rows.at(-1)?.key, key) < 0) return high;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (compare(rows[middle]?.key, key) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

export function find(rows: readonly Row[], key: unknown): Row | undefined {
  const row = rows[search(rows, key)];
  return compare(row?.key, key) === 0 ? row : undefined;
}

/** Rows that share the array of their origin until the first change. The origin must not change. */
export class Rows {
  bytes: number;
  #all: Row[];
  #isShared = true;

  constructor(origin?: Rows) {
    this.#all = origin ? origin.#all : [];
    this.bytes = origin?.bytes ?? 0;
  }

  get all(): readonly Row[] {
    return this.#all;
  }

  /** Applies a change, and returns a function that undoes it. */
  apply({ type, key, value, index, size = 0 }: Change, pending = false): () => void {
    if (["truncate", "clear", "drop"].includes(type)) return this.#splice(size, Infinity);
    const at = index ?? search(this.#all, key);
    const replaces = type !== "insert" && compare(this.#all[at]?.key, key) === 0;
    if (type === "remove") return this.#splice(at, replaces ? 1 : 0);
    let row: Row = { key, value, pending };
    if (key === undefined) row = { value, pending };
    else if (value === undefined) row = { key, pending };
    return this.#splice(at, replaces ? 1 : 0, freeze(row));
  }

  #splice(at: number, count: number, row?: Row): () => void {
    if (this.#isShared) this.#all = this.#all.slice();
    this.#isShared = false;
    const added = row ? [row] : [];
    const removed = this.#all.splice(at, count, ...added);
    const before = this.bytes;
    if (row) this.bytes += sizeOf(row);
    for (const old of removed) this.bytes -= sizeOf(old);
    return () => {
      this.#all = this.#all.slice(0, at).concat(removed, this.#all.slice(at + added.length));
      this.bytes = before;
    };
  }
}
