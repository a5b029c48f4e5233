// The client and its options.

import { segment } from "./bytes.js";
import {
  CellHandle,
  CounterHandle,
  ListHandle,
  MapHandle,
  OnceHandle,
  PriorityQueueHandle,
  QueueHandle,
  SetHandle,
} from "./collections.js";
import { Discovery, includesOwnOrigin } from "./discovery.js";
import { invalid } from "./error.js";
import { json, parseAddress } from "./http.js";
import { type Fields, listAll } from "./items.js";
import { type Integer, type Json, stringify } from "./json.js";
import { Kv } from "./kv.js";
import { KeepAlive, Lease } from "./lease.js";
import { ADDRESSES, CALL_TIME, TTL } from "./limits.js";
import { acquire, type Lock } from "./lock.js";
import { type CallOptions, check, milliseconds } from "./options.js";
import type { AnyCall, ProcedureName, ProcedureResult, Rest } from "./procedures.js";
import { Session } from "./session.js";
import { Target } from "./target.js";
import { commit, type Transaction, type TransactionResult } from "./transaction.js";
import type { Transport } from "./transport.js";

export interface ClientOptions {
  /** The bearer token. */
  token?: string;
  /**
   * How long a call is retried: from 300 to 600,000, and 10,000 by default. The last attempt
   * can take about a second more.
   */
  timeoutMs?: number;
  /**
   * Whether the client also uses the other members' URLs, which it learns from the group. By
   * default, it does so in a page that one of its peers has served.
   */
  discover?: boolean;
}

export interface LockOptions extends CallOptions {
  /** How long the lease outlives this process: at least 1,000, and 15,000 by default. */
  ttlMs?: number;
}

export interface CollectionInfo {
  name: string;
  kind: string;
  size: number;
  /** `json`, `typed`, `text` or `bytes`. Keys and values without JSON are read as `Uint8Array`. */
  format: string;
}

const sessions = new WeakMap<object, Session>();

/** @internal */
export function sessionOf(client: object): Session {
  const session = sessions.get(client);
  if (!session) throw invalid("the client must be a result of `new Client`");
  return session;
}

function isTransport(value: unknown): value is Transport {
  return typeof (value as Partial<Transport> | undefined)?.fetch === "function";
}

/** @internal */
export function parseAddresses(addresses: string | readonly string[]): string[] {
  if (addresses instanceof Promise) throw invalid("the addresses are a promise: await it first");
  const peers = [...new Set([addresses].flat().map(parseAddress))];
  if (peers.length >= 1 && peers.length <= ADDRESSES) return peers;
  throw invalid(`the client has ${peers.length} addresses, but needs 1 to ${ADDRESSES}`);
}

function checkToken(token: unknown): void {
  if (typeof token === "string" && /^[!-~]+$/.test(token)) return;
  throw invalid("the token must be one or more visible ASCII characters, without white space");
}

/**
 * A client of one group. Reads are linearizable, and each write is applied at most once. Calls
 * reject with a `QuorateError`. The type parameters of handles are not checked at run time.
 *
 * `Api` is the type `paths` that `openapi-typescript` generates from the group's
 * `/v1/openapi.json`. With it, the compiler checks the calls of procedures.
 */
export class Client<Api = unknown> {
  /** The map that `quorate put` writes. */
  readonly kv: Kv;
  readonly #session: Session;
  readonly #discovery?: Discovery;

  /**
   * Takes 1 to 64 addresses of peers, or a transport, and fails over among the peers. The first
   * call connects.
   */
  constructor(addresses: string | readonly string[] | Transport, options: ClientOptions = {}) {
    check(options, "token", "timeoutMs", "discover");
    const peers = isTransport(addresses) ? addresses : parseAddresses(addresses);
    const { token = isTransport(peers) ? peers.token : undefined, timeoutMs = CALL_TIME } = options;
    if (token !== undefined) checkToken(token);
    this.#session = new Session(peers, milliseconds("timeoutMs", timeoutMs, 300, 600_000), token);
    this.kv = new Kv(this.#session);
    sessions.set(this, this.#session);
    if (!isTransport(peers) && (options.discover ?? includesOwnOrigin(peers))) {
      this.#discovery = new Discovery(this.#session, peers);
    }
  }

  /**
   * Vue would otherwise wrap the client in a proxy, through which private fields do not work.
   * @internal
   */
  get [Symbol.toStringTag](): string {
    return "Client";
  }

  /** The members' URLs that the client has learned, also in earlier visits. */
  get discovered(): readonly string[] {
    return this.#discovery?.urls ?? [];
  }

  /** The peer in use. It is `undefined` before the first call, and during a failover. */
  get peer(): string | undefined {
    return this.#session.peer;
  }

  /**
   * Replaces the token for later requests. A write that may have reached a peer keeps the previous
   * token, and so does an open watch until it reconnects. Leases, locks and claims belong to the
   * token that created them, so release them first.
   *
   * Throws `invalid_input` if a `Live` is open, and the token is that of another signed-in user.
   */
  setToken(token: string): void {
    checkToken(token);
    this.#session.setToken(token);
  }

  /**
   * Replaces the addresses with 1 to 64 others of the same group. An open watch stays with its peer
   * until it reconnects. Throws `invalid_input` if the client has a transport.
   */
  setAddresses(addresses: string | readonly string[]): void {
    const given = parseAddresses(addresses);
    if (this.#discovery) this.#discovery.setGiven(given);
    else this.#session.setAddresses(given);
  }

  map<V = Json, K = string>(name: string): MapHandle<V, K> {
    return new MapHandle(new Target(this.#session, "map", name));
  }

  set<K = string>(name: string): SetHandle<K> {
    return new SetHandle(new Target(this.#session, "set", name));
  }

  list<V = Json>(name: string): ListHandle<V> {
    return new ListHandle(new Target(this.#session, "list", name));
  }

  cell<V = Json>(name: string): CellHandle<V> {
    return new CellHandle(new Target(this.#session, "cell", name));
  }

  once<V = Json>(name: string): OnceHandle<V> {
    return new OnceHandle(new Target(this.#session, "once", name));
  }

  counter(name: string): CounterHandle {
    return new CounterHandle(new Target(this.#session, "counter", name));
  }

  priorityQueue<V = Json, K = string, P = Integer>(name: string): PriorityQueueHandle<V, K, P> {
    return new PriorityQueueHandle(new Target(this.#session, "priority_queue", name));
  }

  queue<V = Json>(name: string): QueueHandle<V> {
    return new QueueHandle(new Target(this.#session, "queue", name));
  }

  /** Lists all collections by name. */
  async collections(options: CallOptions = {}): Promise<CollectionInfo[]> {
    check(options, "signal");
    const open = (page: Fields) => ({ ...page, items: page.collections });
    const { items } = await listAll(this.#session, "/v1/collections", open, options.signal);
    return items as unknown as CollectionInfo[];
  }

  /** Applies a transaction atomically. A claim whose `ack` it applies is finished. */
  async transaction(steps: Transaction, options: CallOptions = {}): Promise<TransactionResult> {
    check(options, "signal");
    return commit(this.#session, steps, options.signal);
  }

  /**
   * Calls a procedure of the group's program at most once, and returns its result. If the procedure
   * refuses the call, the error's `code` is `refused`.
   */
  callProcedure<Name extends ProcedureName<Api>>(
    name: Name,
    ...rest: Rest<Api, Name, [options?: CallOptions]>
  ): Promise<ProcedureResult<Api, Name>>;
  callProcedure<R = Json>(...call: AnyCall<Api, [options?: CallOptions]>): Promise<R>;
  async callProcedure<R>(...given: unknown[]) {
    const [name, args = null, options = {}] = given as [string, unknown?, CallOptions?];
    check(options, "signal");
    const path = `/v1/procedures/${segment(name, "the procedure's name")}`;
    const body = `{"arguments":${stringify(args, "arguments")}}`;
    const call = { method: "POST", path, body, signal: options.signal } as const;
    return this.#session.write(call, (reply) => json<{ result: R }>(reply, "result").result);
  }

  /** Creates a lease that renews itself until it is released. */
  async lease(options: LockOptions = {}): Promise<Lease> {
    check(options, "signal", "ttlMs");
    return new Lease(await KeepAlive.grant(this.#session, options.ttlMs ?? TTL, options.signal));
  }

  /**
   * Waits for a lock, in the order of arrival. Once the client has reached a peer, the wait
   * outlasts any outage. An abort leaves the queue, and has no effect once the lock is held.
   */
  async lock(name: string, options: LockOptions = {}): Promise<Lock> {
    return (await this.#acquire(name, options, true)) as Lock;
  }

  /** Like `lock`, but returns `undefined` if another client holds the lock. */
  tryLock(name: string, options: LockOptions = {}): Promise<Lock | undefined> {
    return this.#acquire(name, options, false);
  }

  /**
   * Ends the client's calls and watches, revokes its leases, locks and claims, and releases its
   * registration. Never fails: whatever cannot be released expires.
   */
  close(): Promise<void> {
    return this.#session.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #acquire(name: string, options: LockOptions, waits: boolean) {
    check(options, "signal", "ttlMs");
    const { ttlMs = TTL, signal } = options;
    return acquire(this.#session, { name, ttlMs, waits, signal });
  }
}
