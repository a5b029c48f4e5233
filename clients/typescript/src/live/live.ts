// The public class, which checks its arguments and leaves the work to `Engine`.

import { segment, toBytes } from "../bytes.js";
import { type Client, sessionOf } from "../client.js";
import { invalid, QuorateError } from "../error.js";
import { type Integer, isPlain, type Json, stringify, wellFormed } from "../json.js";
import { check } from "../options.js";
import type { AnyCall, ProcedureName, ProcedureResult, Rest } from "../procedures.js";
import { onAbort } from "../time.js";
import { encodeTransaction, type Transaction } from "../transaction.js";
import { inMemory, openDatabase } from "./database.js";
import { Engine } from "./engine.js";
import { WRITE_BYTES } from "./limits.js";
import { checkCount, type Kind } from "./part.js";
import type {
  KeyRange,
  ListView,
  LiveOptions,
  MapView,
  Outcome,
  PartStore,
  SetView,
  Status,
  Store,
  Tail,
  TailStore,
  ValueView,
  Write,
} from "./types.js";

/**
 * A consistent copy of some collections, with this client's queued writes on top.
 *
 * `map`, `set`, `list`, `cell` and `counter` open a *part*, and return the same store for the same
 * arguments. Up to 64 parts share one connection, and a part without subscribers gives its place to
 * another. A collection that does not exist is empty.
 */
export class Live<Api = unknown> {
  readonly status: Store<Status>;
  readonly #engine: Engine;
  readonly #closed: AbortController;
  #asksForPersistence: boolean;

  private constructor(engine: Engine, closed: AbortController, isStored: boolean) {
    this.#engine = engine;
    this.#closed = closed;
    this.#asksForPersistence = isStored;
    this.status = engine.status.store;
  }

  /**
   * Opens the storage, and resumes its pending writes. Needs no connection. Rejects with the code
   * `storage_newer` if a later release has written the storage, or else `storage_failed`.
   */
  static open<Api = unknown>(client: Client<Api>, options?: LiveOptions<Api>): Promise<Live<Api>>;
  static async open(client: Client, options: LiveOptions = {}): Promise<Live> {
    checkOptions(options);
    const session = sessionOf(client);
    const closed = new AbortController();
    const storage = session.bindUser(closed.signal, options.storage);
    const close = (reason: unknown) => closed.abort(reason);
    const unsubscribe = onAbort(session.closed, () => close(session.closed.reason));
    onAbort(closed.signal, unsubscribe);
    try {
      const database = storage ? await openDatabase(storage, close) : inMemory();
      onAbort(closed.signal, () => database.close());
      closed.signal.throwIfAborted();
      const engine = new Engine(session, database, { ...options, storage }, closed);
      await engine.outbox.refresh();
      engine.sender.claim();
      return new Live(engine, closed, !!storage);
    } catch (error) {
      close(error);
      throw error;
    }
  }

  /**
   * Vue would otherwise wrap this object in a proxy, through which private fields do not work.
   * @internal
   */
  get [Symbol.toStringTag](): string {
    return "Live";
  }

  map<V = Json>(name: string, tail: Tail): TailStore<MapView<V>>;
  map<V = Json, K = string>(name: string, range?: KeyRange): PartStore<MapView<V, K>>;
  map(name: string, range?: KeyRange): PartStore<MapView> {
    return this.#open("map", name, range);
  }

  set(name: string, tail: Tail): TailStore<SetView>;
  set<K = string>(name: string, range?: KeyRange): PartStore<SetView<K>>;
  set(name: string, range?: KeyRange): PartStore<SetView> {
    return this.#open("set", name, range);
  }

  list<V = Json>(name: string): PartStore<ListView<V>> {
    return this.#open("list", name);
  }

  cell<V = Json>(name: string): PartStore<ValueView<V | undefined>> {
    return this.#open("cell", name);
  }

  counter(name: string): PartStore<ValueView<Integer>> {
    return this.#open("counter", name);
  }

  /**
   * Queues the call of a procedure. Its prediction shows before this returns, and the promise
   * resolves once the call is stored. A rejection, such as `outbox_full` or `storage_full`, means
   * that nothing was queued, and that the prediction is gone.
   */
  call<Name extends ProcedureName<Api>>(
    name: Name,
    ...rest: Rest<Api, Name>
  ): Promise<Write<ProcedureResult<Api, Name>>>;
  call<R = Json>(...call: AnyCall<Api>): Promise<Write<R>>;
  async call<R>(...[name, args = null]: unknown[]): Promise<Write<R>> {
    const procedure = JSON.stringify(checkName(name as string, "the procedure's name"));
    const call = `{"procedure":${procedure},"arguments":${stringify(args, "arguments")}}`;
    return this.#push(`"transaction":null,"call":${call}`, ([result]) => result as R);
  }

  /**
   * Like `call`, for a transaction, which needs no prediction. The result has one element per step.
   * If a condition fails, `else` runs and the write counts as refused.
   */
  async transaction(transaction: Transaction): Promise<Write<unknown[]>> {
    const members = `"transaction":${encodeTransaction(transaction)}`;
    const steps = [...(transaction.then ?? [])];
    return this.#push(members, (results) => steps.map((step, at) => step.finish(results[at])));
  }

  /** Removes a write from `status.refused` in all tabs, if it is still there. */
  async dismiss(id: number): Promise<void> {
    this.#checkId(id);
    await this.#engine.outbox.dismiss(id);
  }

  /**
   * Gives up a write if it is still pending, and hides its prediction. The write settles as
   * refused, or as applied if an earlier attempt has arrived.
   */
  async withdraw(id: number): Promise<void> {
    this.#checkId(id);
    await this.#engine.outbox.withdraw(id);
    this.#engine.sender.claim();
    this.#engine.sender.task.restart();
  }

  /**
   * Continues as a new device if the outbox has stopped. Some pending writes may have been applied
   * before the stop, so `resend` can repeat a write, and `discard` can lose one. Rejects as
   * `split_brain` if the page must be reloaded first.
   */
  async restart(pending: "resend" | "discard"): Promise<void> {
    this.#closed.signal.throwIfAborted();
    if (pending !== "resend" && pending !== "discard") {
      throw invalid('pass "resend" or "discard", to say what becomes of the pending writes');
    }
    const { error } = this.status.get();
    if (error?.kind === "split_brain") throw error;
    await this.#engine.outbox.restart(pending);
    this.#engine.sender.claim();
  }

  /**
   * Ends all work, as closing the client does. The stores keep their last state. Pending writes
   * resume at the next `open`, but without `storage` they may be lost.
   */
  close(): void {
    this.#closed.abort(invalid("this Live is closed; open a new one"));
  }

  [Symbol.dispose](): void {
    this.close();
  }

  #checkId(id: number): void {
    this.#closed.signal.throwIfAborted();
    if (!Number.isSafeInteger(id)) throw invalid("the id must be an integer: pass `write.id`");
  }

  #open<T>(kind: Kind, name: string, range: KeyRange & Partial<Tail> = {}): TailStore<T> {
    check(range, "prefix", "start", "last");
    checkName(name, "the collection's name");
    const prefix = checkText(range.prefix ?? "", "prefix");
    const start = checkText(range.start ?? "", "start");
    if (start && !start.startsWith(prefix)) {
      throw invalid(`start must be a whole key: begin it with ${JSON.stringify(prefix)}`);
    }
    const last = range.last === undefined ? undefined : checkCount(range.last, "last");
    if (last && start) throw invalid("pass either `start` or `last`");
    return this.#engine.open({ kind, name, prefix, start, last }) as TailStore<T>;
  }

  async #push<R>(members: string, convert: (results: unknown[]) => R): Promise<Write<R>> {
    this.#closed.signal.throwIfAborted();
    const bytes = toBytes(members, "the write").length;
    if (bytes > WRITE_BYTES) {
      throw invalid(`the write has ${bytes} bytes, and the limit is ${WRITE_BYTES}: split it`);
    }
    // Some browsers prompt the user, so the request waits until there is something to lose.
    if (this.#asksForPersistence) globalThis.navigator?.storage?.persist?.().catch(() => {});
    this.#asksForPersistence = false;
    const id = await this.#engine.outbox.push(members, bytes);
    this.#engine.sender.claim();
    const settled = this.#engine.receiptOf(id).then(({ state, reason, results }): Outcome<R> => {
      if (state === "refused") return { state, reason: reason ?? "" };
      if (state === "applied") return results ? { state, result: convert(results) } : { state };
      const cause = this.#closed.signal.aborted ? "this Live was closed" : "it has no receipt";
      const message = `the outcome of write ${id} is unknown, because ${cause}`;
      throw new QuorateError("outcome_unknown", `${message}; read before you write again`);
    });
    settled.catch(() => {});
    return { id, settled };
  }
}

function checkOptions(options: LiveOptions): void {
  check(options, "storage", "predict", "build");
  const { storage, predict = {}, build = "" } = options;
  checkText(build, "build");
  if (storage !== undefined && !checkText(storage, "storage")) {
    throw invalid("storage is empty: name a database, or omit the option");
  }
  if (!isPlain(predict) || Object.values(predict).some((value) => typeof value !== "function")) {
    throw invalid("predict must be an object with a function for each procedure's name");
  }
}

function checkText(text: unknown, what: string): string {
  if (typeof text !== "string") throw invalid(`${what} must be a string`);
  return wellFormed(text, what);
}

function checkName(name: string, what: string): string {
  segment(checkText(name, what), what);
  return name;
}
