// Tables of numbered records with transactions, in IndexedDB or in memory.
//
// Version 1 of the stored format has two object stores, whose keys are `[table, number]`. The
// tables of the store `outbox` are described in outbox.ts, and those of `copies` in copies.ts.

import { invalid, QuorateError } from "../error.js";
import { Lifecycle, tryAbort } from "./lifecycle.js";

const VERSION = 1;

type StoreName = "outbox" | "copies";

/** A range includes both ends, and is the whole table by default. */
export interface Tables {
  read<T>(table: string, first?: number, last?: number): Promise<T[]>;
  /** Returns the numbers of the first `count` records, or of all. */
  numbers(table: string, count?: number): Promise<number[]>;
  put(table: string, number: number, record: unknown): void;
  delete(table: string, first?: number, last?: number): void;
}

export interface Database {
  /**
   * Resolves after the commit. `work` may await only reads, and may throw only before a change.
   * It runs again if the page was frozen meanwhile.
   */
  transact<T>(
    store: StoreName,
    mode: "readonly" | "readwrite",
    work: (tables: Tables) => Promise<T>,
  ): Promise<T>;
  close(): void;
}

/** A database for one caller, which must run one transaction at a time. */
export function inMemory(): Database {
  const all = new Map<string, Map<number, unknown>>();
  const select = (table: string, first = 0, last = Infinity) => {
    const numbers = first > last ? [] : [...(all.get(table)?.keys() ?? [])];
    return numbers.filter((number) => number >= first && number <= last);
  };
  const tables: Tables = {
    read<T>(table: string, first?: number, last?: number) {
      const records = select(table, first, last).map((number) => all.get(table)?.get(number));
      return Promise.resolve(structuredClone(records) as T[]);
    },
    numbers: (table, count) => Promise.resolve(select(table).slice(0, count)),
    put(table, number, record) {
      all.set(table, (all.get(table) ?? new Map<number, unknown>()).set(number, record));
    },
    delete(table, first, last) {
      select(table, first, last).forEach((number) => all.get(table)?.delete(number));
    },
  };
  return { transact: (_store, _mode, work) => work(tables), close: () => {} };
}

/** Opens or creates a database. `onLost` runs if it is deleted, evicted or upgraded later. */
export async function openDatabase(
  name: string,
  onLost: (error: QuorateError) => void,
): Promise<Database> {
  if (!globalThis.indexedDB) throw invalid("this platform has no IndexedDB: omit `storage`");
  const rethrow = (error: unknown): never => {
    throw explain(name, error);
  };
  const database = await connect(name).catch(rethrow);
  const lose = () => {
    database.close();
    const message = `the database "${name}" was deleted, evicted or upgraded; reload the page`;
    onLost(new QuorateError("other", message, "storage_lost"));
  };
  database.onversionchange = lose;
  database.onclose = lose;
  const lifecycle = new Lifecycle();
  return {
    transact(store, mode, work) {
      // A copy can be loaded again, but an outbox that forgets a sent write has diverged.
      const durability = store === "outbox" ? "strict" : "relaxed";
      const begin = () => database.transaction(store, mode, { durability });
      return lifecycle.run(begin, (begun) => complete(begun, store, work)).catch(rethrow);
    },
    close() {
      database.close();
      lifecycle.close();
    },
  };
}

async function connect(name: string): Promise<IDBDatabase> {
  const request = indexedDB.open(name, VERSION);
  request.onupgradeneeded = () => {
    request.result.createObjectStore("outbox");
    request.result.createObjectStore("copies");
  };
  const database = await resultOf(request);
  if (Array.from(database.objectStoreNames).join() === "copies,outbox") return database;
  database.close();
  throw invalid(`the database "${name}" belongs to other code: choose another \`storage\``);
}

async function complete<T>(
  transaction: IDBTransaction,
  name: StoreName,
  work: (tables: Tables) => Promise<T>,
): Promise<T> {
  const committed = new Promise((resolve, reject) => {
    transaction.oncomplete = resolve;
    transaction.onabort = () => reject(transaction.error ?? new Error("the write was aborted"));
  });
  try {
    const [result] = await Promise.all([work(tablesOf(transaction.objectStore(name))), committed]);
    return result;
  } catch (error) {
    tryAbort(transaction);
    throw transaction.error ?? error;
  }
}

function tablesOf(store: IDBObjectStore): Tables {
  return {
    async read<T>(table: string, first = 0, last = Infinity) {
      if (first > last) return [];
      const range = IDBKeyRange.bound([table, first], [table, last]);
      return (await resultOf(store.getAll(range))) as T[];
    },
    async numbers(table, count) {
      const range = IDBKeyRange.bound([table, 0], [table, Infinity]);
      const keys = (await resultOf(store.getAllKeys(range, count))) as [string, number][];
      return keys.map(([, number]) => number);
    },
    put(table, number, record) {
      store.put(record, [table, number]);
    },
    delete(table, first = 0, last = Infinity) {
      if (first <= last) store.delete(IDBKeyRange.bound([table, first], [table, last]));
    },
  };
}

function resultOf<T>(request: IDBRequest<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(request.error ?? new Error("a request failed"));
  });
}

function explain(name: string, error: unknown): QuorateError {
  if (error instanceof QuorateError) return error;
  const failure = (code: string, text: string) =>
    new QuorateError("other", `the database "${name}" ${text}`, code);
  switch ((error as Error).name) {
    case "QuotaExceededError":
      return failure("storage_full", "has reached the browser's quota; free some disk space");
    case "VersionError":
      return failure("storage_newer", `has a version above ${VERSION}; load the newer page`);
    default:
      return failure("storage_failed", `failed (${String(error)}); allow this site to store data`);
  }
}
