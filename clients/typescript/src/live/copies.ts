// The stored copies of parts, which all tabs share.
//
//   catalog 0     the `Header` of every copy, the most recently saved first
//   SCOPE 0       the rows of a copy, as changes to an empty part
//   SCOPE 1...    later changes, one record per save
//
// SCOPE is the JSON of `[kind, name, prefix, start]`. One transaction saves all parts of a tab, and
// never replaces a copy with an older one.

import type { QuorateError } from "../error.js";
import { type Cursor, hasReached, isAfter } from "./cursor.js";
import type { Database, Tables } from "./database.js";
import { COPIES, COPIES_BYTES, COPY_RECORDS, SAVE_PAUSE } from "./limits.js";
import { type Copy, type Feed, includes, type Scope } from "./part.js";
import { type Change, Rows } from "./rows.js";
import { compare, sizeOf } from "./values.js";

interface Header {
  scope: Scope;
  since: Cursor;
  cursor: Cursor;
  /** The wall time of the save. */
  time: number;
  records: number;
  bytes: number;
}

export interface StoredCopy extends Copy {
  time: number;
}

/** A new copy, and the feed that has led to it. */
export interface Update {
  scope: Scope;
  feed: Feed;
  copy: Copy;
}

export function scopeId({ kind, name, prefix, start }: Scope): string {
  return JSON.stringify([kind, name, prefix, start]);
}

/** The parts also work without stored copies, so a failure only sets `error`. */
export class Copies {
  error?: QuorateError;
  readonly #database: Database;
  #pausedUntil = 0;

  constructor(database: Database) {
    this.#database = database;
  }

  /** Returns the most recent copy that includes each scope. */
  async read(scopes: Scope[]): Promise<(StoredCopy | undefined)[]> {
    try {
      return await this.#database.transact("copies", "readonly", async (tables) => {
        const catalog = await readCatalog(tables);
        return Promise.all(scopes.map((scope) => readCopy(tables, catalog, scope)));
      });
    } catch (error) {
      this.error = error as QuorateError;
      return [];
    }
  }

  async save(updates: Update[]): Promise<void> {
    if (performance.now() < this.#pausedUntil) return;
    try {
      await this.#database.transact("copies", "readwrite", async (tables) => {
        const catalog = await readCatalog(tables);
        const others = new Map(catalog.map((header) => [scopeId(header.scope), header]));
        const saved = updates.map((update) => {
          const old = others.get(scopeId(update.scope));
          others.delete(scopeId(update.scope));
          return (old && append(tables, update, old)) ?? replace(tables, update);
        });
        writeCatalog(tables, [...saved, ...others.values()], COPIES);
      });
      this.error = undefined;
    } catch (error) {
      await this.discard(error as QuorateError);
    }
  }

  /** Deletes all copies. That makes room for writes, and keeps a reload from going back. */
  async discard(cause: QuorateError): Promise<void> {
    this.error = cause;
    this.#pausedUntil = performance.now() + SAVE_PAUSE;
    const work = async (tables: Tables) => writeCatalog(tables, await readCatalog(tables), 0);
    await this.#database.transact("copies", "readwrite", work).catch(() => {});
  }
}

async function readCatalog(tables: Tables): Promise<Header[]> {
  return (await tables.read<Header[]>("catalog")).flat();
}

/** Keeps the first copies that fit the limits. */
function writeCatalog(tables: Tables, headers: Header[], most: number): void {
  const kept: Header[] = [];
  let bytes = 0;
  for (const header of headers) {
    bytes += header.bytes;
    if (kept.length < most && bytes <= COPIES_BYTES) kept.push(header);
    else tables.delete(scopeId(header.scope));
  }
  // At its quota, a browser still commits a transaction that only deletes.
  if (kept.length === 0) tables.delete("catalog");
  else tables.put("catalog", 0, kept);
}

async function readCopy(tables: Tables, catalog: Header[], scope: Scope) {
  let header: Header | undefined;
  for (const candidate of catalog) {
    // A `start` such as "yesterday" moves between two visits.
    const { start } = candidate.scope;
    if (scopeId({ ...scope, start }) !== scopeId(candidate.scope)) continue;
    if (compare(start, scope.start) > 0) continue;
    if (!header || isAfter(candidate.cursor, header.cursor)) header = candidate;
  }
  if (!header) return undefined;
  const rows = new Rows();
  for (const change of (await tables.read<Change[]>(scopeId(header.scope))).flat()) {
    if (includes(scope, change.key)) rows.apply(change);
  }
  return { rows, since: header.since, cursor: header.cursor, time: header.time };
}

/** Adds the changes that a stored copy lacks. Returns `undefined` if the copy must be replaced. */
function append(tables: Tables, { scope, feed, copy }: Update, old: Header): Header | undefined {
  if (hasReached(old.cursor, copy.cursor)) return old;
  if (!feed.covers(old.cursor)) return undefined;
  const changes = feed.entries
    .filter(({ cursor }) => isAfter(cursor, old.cursor) && !isAfter(cursor, copy.cursor))
    .flatMap((entry) => entry.changes);
  const header = { ...old, cursor: copy.cursor, time: Date.now() };
  if (changes.length === 0) return header;
  const bytes = old.bytes + sizeOf(changes);
  if (old.records > COPY_RECORDS || bytes > 2 * copy.rows.bytes) return undefined;
  tables.put(scopeId(scope), old.records, changes);
  return { ...header, since: copy.since, records: old.records + 1, bytes };
}

function replace(tables: Tables, { scope, copy }: Update): Header {
  const { rows, since, cursor } = copy;
  const changes = rows.all.map(({ key, value }, index): Change => {
    return scope.kind === "list" ? { type: "insert", index, value } : { type: "put", key, value };
  });
  tables.delete(scopeId(scope));
  tables.put(scopeId(scope), 0, changes);
  return { scope, since, cursor, time: Date.now(), records: 1, bytes: rows.bytes };
}
