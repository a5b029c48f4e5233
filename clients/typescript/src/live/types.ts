// The public types of `quorate/live`.

import type { QuorateError } from "../error.js";
import type { Integer, Json } from "../json.js";
import type { ProcedureArguments, ProcedureName } from "../procedures.js";

/**
 * A value that changes. It fits React's `useSyncExternalStore`, and is a Svelte store. All stores
 * of one `Live` change together, before any listener runs.
 */
export interface Store<T> {
  /** Returns the same object until something changes. */
  readonly get: () => T;
  /**
   * Calls `listener` now and after each change, until the returned function is called. Svelte
   * passes `invalidate`, so that a derived store waits for all its inputs.
   */
  readonly subscribe: (listener: (value: T) => void, invalidate?: () => void) => () => void;
}

/** The store of a collection, or of a range of its keys. */
export interface PartStore<T> extends Store<T> {
  /**
   * Returns the first view, which is `loading`. React needs it to render on a server. Every store
   * of a `Live` has it. It is optional so that a program's own `PartStore` still compiles.
   */
  readonly getInitial?: () => T;
  /** Waits until the part is shown, through any outage. Rejects with the part's `error`. */
  readonly loaded: () => Promise<T>;
  /** Stops following the part, and empties the store for all its users. The stored copy stays. */
  readonly close: () => void;
}

/** The store of the highest keys of a prefix. */
export interface TailStore<T> extends PartStore<T & Older> {
  /**
   * Asks for `count` more rows than the view has now, for all users of the store. Calling it again
   * before they have arrived asks for the same rows.
   */
  readonly extend: (count: number) => void;
}

export interface Older {
  /** Whether the group may have rows before the first item. */
  readonly hasOlder: boolean;
}

export interface View {
  /** Whether the group's rows have yet to arrive. The view then has only the page's own writes. */
  readonly loading: boolean;
  /** Whether a predicted write changes the part. */
  readonly pending: boolean;
  /** 0 while connected, and otherwise the time since then, updated about every 10 s. */
  readonly ageMs: number;
  /** Why the part is empty and not followed, such as a missing right. A new token tries again. */
  readonly error?: QuorateError;
}

export interface MapView<V = Json, K = string> extends View {
  /** In the order of the keys, if those are text or numbers. */
  readonly items: readonly { readonly key: K; readonly value: V; readonly pending: boolean }[];
  /** Costs O(log n). */
  readonly get: (key: K) => V | undefined;
}

export interface SetView<K = string> extends View {
  /** In the order of the keys, if those are text or numbers. */
  readonly items: readonly { readonly key: K; readonly pending: boolean }[];
  /** Costs O(log n). */
  readonly has: (key: K) => boolean;
}

export interface ListView<V = Json> extends View {
  readonly items: readonly { readonly value: V; readonly pending: boolean }[];
}

/** The view of a cell or a counter. */
export interface ValueView<V> extends View {
  readonly value: V;
}

/** A range of text keys. */
export interface KeyRange {
  prefix?: string;
  /** The lowest key, including its prefix. */
  start?: string;
}

/** The highest text keys of a prefix. */
export interface Tail {
  prefix?: string;
  /** The number of rows. */
  last: number;
}

/** The shown state, for a prediction to change. Data that the page lacks reads as absent. */
export interface Draft {
  /** The signed-in user, as whom the call will run. */
  readonly user?: string;
  map<V = Json, K = string>(
    name: string,
  ): { get(key: K): V | undefined; set(key: K, value: V): void; delete(key: K): void };
  set<K = string>(name: string): { has(key: K): boolean; add(key: K): void; delete(key: K): void };
  list<V = Json>(
    name: string,
  ): {
    values(): V[];
    push(value: V): void;
    insert(index: number, value: V): void;
    set(index: number, value: V): void;
    delete(index: number): void;
  };
  cell<V = Json>(name: string): { get(): V | undefined; set(value: V): void; clear(): void };
  counter(name: string): { get(): Integer; set(value: Integer): void; add(delta: Integer): void };
}

/** Guesses the effect of a call. It runs again on each new state, so it must be a pure function. */
// eslint-disable-next-line @typescript-eslint/no-explicit-any -- Each procedure has its own type.
export type Prediction = (draft: Draft, args: any) => void;

/** Predictions by the name of their procedure. */
export type Predictions<Api = unknown> = unknown extends Api
  ? Record<string, Prediction>
  : { [Name in ProcedureName<Api>]?: (draft: Draft, args: ProcedureArguments<Api, Name>) => void };

export interface LiveOptions<Api = unknown> {
  /**
   * The name of an IndexedDB database. By default, nothing is stored. A signed-in user gets a
   * database of their own. With other tokens, use one name per user and group.
   */
  storage?: string;
  /** Predictions by the name of their procedure. Other calls show once they are applied. */
  predict?: Predictions<Api>;
  /**
   * Identifies the page's code. Rows that another build has stored wait for a peer to confirm
   * their types. The default is the URLs of the page's scripts, which a bundler gives a hash.
   */
  build?: string;
}

export type Outcome<R = Json> =
  /** `result` is absent if it was larger than 16 KiB. */
  | { readonly state: "applied"; readonly result?: R }
  | { readonly state: "refused"; readonly reason: string };

/** A write that has been stored. */
export interface Write<R = Json> {
  readonly id: number;
  /**
   * Resolves once the group has decided. Rejects as `outcome_unknown` if this `Live` cannot learn
   * the outcome, for example because it was closed. The promise may be ignored.
   */
  readonly settled: Promise<Outcome<R>>;
}

/** A write of any tab, also from before a reload. */
export interface QueuedWrite {
  readonly id: number;
  readonly call?: { readonly procedure: string; readonly arguments: Json };
  /** The JSON of the HTTP API, or null for a call. */
  readonly transaction: Json;
}

export interface RefusedWrite extends QueuedWrite {
  readonly reason: string;
}

export interface BlockedWrite extends QueuedWrite {
  /** The peer's words, which are meant for a developer. */
  readonly reason: string;
}

export interface Status {
  /** Whether the open parts receive changes. False without a part, and in a hidden tab. */
  readonly connected: boolean;
  /** The peer that sends the changes. */
  readonly peer?: string;
  /** The undecided writes, oldest first. */
  readonly pending: readonly QueuedWrite[];
  /**
   * The first pending write, if the peers are reachable but cannot run it, as after a rollback. All
   * later writes wait until it succeeds, or until `live.withdraw` gives it up.
   */
  readonly blocked?: BlockedWrite;
  /** The refused writes, oldest first. Each stays until `live.dismiss`. */
  readonly refused: readonly RefusedWrite[];
  /** Whether the token is invalid, or may not write at all. Call `client.setToken`. */
  readonly needsToken: boolean;
  /** Why nothing is sent. `closed` is final, and `live.restart` ends the other two. */
  readonly stopped?: "other_history" | "outbox_diverged" | "closed";
  /** The current obstacle. Unless `stopped` is set, the work is retried. */
  readonly error?: QuorateError;
}
