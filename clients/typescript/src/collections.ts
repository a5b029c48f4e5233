// The handles of the collections. Their methods have the names of the peer's operations.
//
// Each operation is written once. A handle runs it, and the handle's `step` returns it as a step of
// a transaction. The type parameter `M` says which of the two a handle does.

import { type Claim, claim } from "./claim.js";
import {
  type Change,
  decodeItem,
  type Entry,
  type Fields,
  type Job,
  type Listing,
  type Prioritized,
} from "./items.js";
import type { Integer, Json } from "./json.js";
import { TTL, TTL_LEAST } from "./limits.js";
import {
  type CallOptions,
  check,
  type ExpiryOptions,
  milliseconds,
  type WatchOptions,
} from "./options.js";
import type { Operation, Target } from "./target.js";
import type { Condition, Step } from "./transaction.js";
import type { Watch } from "./watch.js";

type Mode = "call" | "step";
type Result<M extends Mode, T> = M extends "step" ? Step : Promise<T>;
/** The methods of a handle that can be steps. */
type Steps<H> = Omit<
  H,
  "name" | "step" | "watch" | "items" | "claim" | "available" | `if${string}`
>;

type RangeOptions = CallOptions & { prefix?: string; reverse?: boolean };
type EndOptions = CallOptions & { end?: "front" | "back" };
/** Without `expect`, there must be no value. Without `value`, the value is removed. */
type Exchange<V> = CallOptions & { expect?: V; value?: V };
type Exchanged<V> = { swapped: boolean; current: V | undefined };

const EXPIRY = ["ttlMs", "lease"];
const RANGE = ["prefix", "reverse"];
const VALUE = { convert: (item?: Fields) => item?.value };
const EXCHANGE = {
  known: ["expect", "value"],
  convert: ({ swapped, current }: { swapped: boolean; current: Fields | null }) => ({
    swapped,
    current: current ? decodeItem(current).value : undefined,
  }),
};

/** A collection that does not exist counts as empty, and the first write creates it. */
class Handle<V, K, M extends Mode> {
  /** @internal */
  protected readonly target: Target;
  readonly #mode: Mode;

  /** @internal */
  constructor(target: Target, mode: Mode = "call") {
    [this.target, this.#mode] = [target, mode];
  }

  get name(): string {
    return this.target.name;
  }

  /** Creates the collection if it does not exist. */
  create(options?: CallOptions): Result<M, void> {
    return this.write("create", {}, options);
  }

  /** Removes the collection, and returns whether it existed. */
  drop(options?: CallOptions): Result<M, boolean> {
    return this.write("drop", {}, options);
  }

  /** Opens a watch. Only a map and a set take a `prefix`. */
  watch(options?: WatchOptions & { prefix?: string }): Promise<Watch<Change<V, K>>> {
    return this.target.watch(options);
  }

  /** @internal */
  protected write<T>(op: string, fields: Fields, options?: CallOptions, rest?: Partial<Operation>) {
    return this.target[this.#mode]({ op, fields, options, ...rest }) as Result<M, T>;
  }

  /** @internal */
  protected read<T>(op: string, fields: Fields, options?: CallOptions, rest?: Partial<Operation>) {
    return this.write<T>(op, fields, options, { ...rest, isRead: true });
  }
}

class Sized<V, K, M extends Mode> extends Handle<V, K, M> {
  /** Returns the number of items. */
  size(options?: CallOptions): Result<M, number> {
    return this.read("size", {}, options);
  }

  /** Removes all items, and returns their number. */
  clear(options?: CallOptions): Result<M, number> {
    return this.write("clear", {}, options);
  }

  ifSizeEquals(size: number): Condition {
    return this.target.condition("size_equals", { size });
  }

  ifSizeLess(size: number): Condition {
    return this.target.condition("size_less", { size });
  }
}

class Keyed<V, K, M extends Mode> extends Sized<V, K, M> {
  /** Returns whether the key existed. */
  remove(key: K, options?: CallOptions): Result<M, boolean> {
    return this.write("remove", { key }, options);
  }

  /** Returns the number of removed keys. An empty prefix is refused. */
  removePrefix(prefix: string, options?: CallOptions): Result<M, number> {
    return this.write("remove_prefix", { prefix }, options);
  }

  ifExists(key: K): Condition {
    return this.target.condition("exists", { key });
  }
}

/** A map, ordered by its keys. */
export class MapHandle<V = Json, K = string, M extends Mode = "call"> extends Keyed<V, K, M> {
  /** The operations as steps of a transaction. */
  get step(): Steps<MapHandle<V, K, "step">> {
    return new MapHandle<V, K, "step">(this.target, "step");
  }

  /** Returns the value, or `undefined` if the key is absent. */
  get(key: K, options?: CallOptions): Result<M, V | undefined> {
    return this.read("get", { key }, options, VALUE);
  }

  /** Like `get`, but also returns the revision and the lease. */
  entry(key: K, options?: CallOptions): Result<M, Entry<V, K> | undefined> {
    return this.read("get", { key }, options);
  }

  /** Sets the value, and returns whether the key is new. */
  insert(key: K, value: V, options?: ExpiryOptions): Result<M, boolean> {
    return this.write("insert", { key, value }, options, { known: EXPIRY });
  }

  /** Returns whether the key was added. */
  insertIfAbsent(key: K, value: V, options?: ExpiryOptions): Result<M, boolean> {
    return this.write("insert_if_absent", { key, value }, options, { known: EXPIRY });
  }

  /** Sets `value` if the key has `expect`. */
  compareExchange(key: K, exchange: Exchange<V>): Result<M, Exchanged<V>> {
    return this.write("compare_exchange", { key }, exchange ?? null, EXCHANGE);
  }

  /** Reads all entries into memory, with one request per page. */
  items(options?: RangeOptions): Promise<Listing<Entry<V, K>>> {
    return this.target.items(options, RANGE);
  }

  ifEquals(key: K, value: V): Condition {
    return this.target.condition("equals", { key, value });
  }

  /** The condition that the entry has not been written since it was read. */
  ifUnchanged({ key, modified }: Entry<V, K>): Condition {
    return this.target.condition("unchanged", { key, modified });
  }
}

/** An ordered set. */
export class SetHandle<K = string, M extends Mode = "call"> extends Keyed<never, K, M> {
  /** The operations as steps of a transaction. */
  get step(): Steps<SetHandle<K, "step">> {
    return new SetHandle<K, "step">(this.target, "step");
  }

  contains(key: K, options?: CallOptions): Result<M, boolean> {
    return this.read("contains", { key }, options);
  }

  /** Returns whether the key is new. */
  insert(key: K, options?: CallOptions): Result<M, boolean> {
    return this.write("insert", { key }, options);
  }

  /** Reads all keys into memory, with one request per page. */
  items(options?: RangeOptions): Promise<Listing<K>> {
    return this.target.items(options, RANGE, "key");
  }
}

/** A list. A write at an index that it lacks fails with the code `out_of_range`. */
export class ListHandle<V = Json, M extends Mode = "call"> extends Sized<V, never, M> {
  /** The operations as steps of a transaction. */
  get step(): Steps<ListHandle<V, "step">> {
    return new ListHandle<V, "step">(this.target, "step");
  }

  /** Returns the value, or `undefined` beyond the end. */
  get(index: number, options?: CallOptions): Result<M, V | undefined> {
    return this.read("get", { index }, options, VALUE);
  }

  /** Adds a value, by default at the back, and returns the new size. */
  push(value: V, options?: EndOptions): Result<M, number> {
    return this.write("push", { value }, options, { known: ["end"] });
  }

  /** Removes a value, by default from the back. Returns `undefined` if the list is empty. */
  pop(options?: EndOptions): Result<M, V | undefined> {
    return this.write("pop", {}, options, { ...VALUE, known: ["end"] });
  }

  insert(index: number, value: V, options?: CallOptions): Result<M, void> {
    return this.write("insert", { index, value }, options);
  }

  set(index: number, value: V, options?: CallOptions): Result<M, void> {
    return this.write("set", { index, value }, options);
  }

  /** Returns the removed value. */
  remove(index: number, options?: CallOptions): Result<M, V> {
    return this.write("remove", { index }, options, VALUE);
  }

  /** Keeps the first `size` values, and returns the number of removed ones. */
  truncate(size: number, options?: CallOptions): Result<M, number> {
    return this.write("truncate", { size }, options);
  }

  /** Reads all values into memory. */
  items(options?: CallOptions): Promise<Listing<V>> {
    return this.target.items(options, [], "value");
  }

  ifEquals(index: number, value: V): Condition {
    return this.target.condition("equals", { index, value });
  }
}

class Single<V, M extends Mode> extends Handle<V, never, M> {
  /** Returns the value, or `undefined` if there is none. */
  get(options?: CallOptions): Result<M, V | undefined> {
    return this.read("get", {}, options, VALUE);
  }

  ifExists(): Condition {
    return this.target.condition("exists");
  }

  ifEquals(value: V): Condition {
    return this.target.condition("equals", { value });
  }
}

/** A cell, which holds at most one value. */
export class CellHandle<V = Json, M extends Mode = "call"> extends Single<V, M> {
  /** The operations as steps of a transaction. */
  get step(): Steps<CellHandle<V, "step">> {
    return new CellHandle<V, "step">(this.target, "step");
  }

  set(value: V, options?: CallOptions): Result<M, void> {
    return this.write("set", { value }, options);
  }

  /** Removes the value, and returns whether there was one. */
  clear(options?: CallOptions): Result<M, boolean> {
    return this.write("clear", {}, options);
  }

  /** Sets `value` if the cell has `expect`. */
  compareExchange(exchange: Exchange<V>): Result<M, Exchanged<V>> {
    return this.write("compare_exchange", {}, exchange ?? null, EXCHANGE);
  }
}

/** A write-once cell. */
export class OnceHandle<V = Json, M extends Mode = "call"> extends Single<V, M> {
  /** The operations as steps of a transaction. */
  get step(): Steps<OnceHandle<V, "step">> {
    return new OnceHandle<V, "step">(this.target, "step");
  }

  /** Returns whether this write was the first. A later write changes nothing. */
  set(value: V, options?: CallOptions): Result<M, boolean> {
    return this.write("set", { value }, options);
  }
}

/** A signed 64-bit counter, which starts at 0. */
export class CounterHandle<M extends Mode = "call"> extends Handle<Integer, never, M> {
  /** The operations as steps of a transaction. */
  get step(): Steps<CounterHandle<"step">> {
    return new CounterHandle<"step">(this.target, "step");
  }

  get(options?: CallOptions): Result<M, Integer> {
    return this.read("get", {}, options);
  }

  /** Returns the new number. Beyond `min` or `max`, it fails with the code `out_of_bounds`. */
  add(
    delta: Integer,
    options?: CallOptions & { min?: Integer; max?: Integer },
  ): Result<M, Integer> {
    return this.write("add", { delta }, options, { known: ["min", "max"] });
  }

  /** Returns the previous number. */
  set(value: Integer, options?: CallOptions): Result<M, Integer> {
    return this.write("set", { value }, options);
  }

  ifEquals(value: Integer): Condition {
    return this.target.condition("equals", { value });
  }

  ifLess(value: Integer): Condition {
    return this.target.condition("less", { value });
  }

  ifGreater(value: Integer): Condition {
    return this.target.condition("greater", { value });
  }
}

/** A priority queue, with the lowest priority at its front. An absent item is `undefined`. */
export class PriorityQueueHandle<
  V = Json,
  K = string,
  P = Integer,
  M extends Mode = "call",
> extends Sized<V, K, M> {
  /** The operations as steps of a transaction. */
  get step(): Steps<PriorityQueueHandle<V, K, P, "step">> {
    return new PriorityQueueHandle<V, K, P, "step">(this.target, "step");
  }

  get(key: K, options?: CallOptions): Result<M, Prioritized<V, K, P> | undefined> {
    return this.read("get", { key }, options);
  }

  /** Returns the replaced or evicted item. */
  insert(
    key: K,
    priority: P,
    value: V,
    options?: CallOptions,
  ): Result<M, Prioritized<V, K, P> | undefined> {
    return this.write("insert", { key, priority, value }, options);
  }

  /** Returns whether the key exists. */
  setPriority(key: K, priority: P, options?: CallOptions): Result<M, boolean> {
    return this.write("set_priority", { key, priority }, options);
  }

  remove(key: K, options?: CallOptions): Result<M, Prioritized<V, K, P> | undefined> {
    return this.write("remove", { key }, options);
  }

  /** Returns the item at one end, by default the front. */
  peek(options?: EndOptions): Result<M, Prioritized<V, K, P> | undefined> {
    return this.read("peek", {}, options, { known: ["end"] });
  }

  /** Removes the item at one end, by default the front. */
  pop(options?: EndOptions): Result<M, Prioritized<V, K, P> | undefined> {
    return this.write("pop", {}, options, { known: ["end"] });
  }

  /** Reads all items into memory. */
  items(options?: CallOptions): Promise<Listing<Prioritized<V, K, P>>> {
    return this.target.items(options);
  }

  ifExists(key: K): Condition {
    return this.target.condition("exists", { key });
  }

  ifEquals(key: K, value: V): Condition {
    return this.target.condition("equals", { key, value });
  }
}

/** A work queue, which delivers each job at least once. */
export class QueueHandle<V = Json, M extends Mode = "call"> extends Sized<V, never, M> {
  /** The operations as steps of a transaction. */
  get step(): Steps<QueueHandle<V, "step">> {
    return new QueueHandle<V, "step">(this.target, "step");
  }

  /** Adds a job that can be claimed after `delayMs`, and returns its id. */
  push(value: V, options?: CallOptions & { delayMs?: number }): Result<M, Integer> {
    return this.write("push", { value }, options, { known: ["delayMs"] });
  }

  /** Returns the number of jobs that can be claimed. */
  async available(options?: CallOptions): Promise<number> {
    return (await this.target.call({ op: "available", isRead: true, options })) as number;
  }

  /**
   * Waits for the oldest available job, and claims it. `ttlMs` is how long the job waits after this
   * process dies: at least 1,000, and 15,000 by default. Once the client has reached a peer, the
   * wait outlasts any outage. An abort gives back a job that was claimed meanwhile.
   */
  async claim(options: CallOptions & { ttlMs?: number } = {}): Promise<Claim<V>> {
    check(options, "signal", "ttlMs");
    const ttlMs = milliseconds("ttlMs", options.ttlMs ?? TTL, TTL_LEAST);
    return claim<V>(this.target, ttlMs, options.signal);
  }

  /** Reads all jobs into memory, with one request per page. */
  items(options?: CallOptions): Promise<Listing<Job<V>>> {
    return this.target.items(options);
  }

  ifExists(id: Integer): Condition {
    return this.target.condition("exists", { id });
  }
}
