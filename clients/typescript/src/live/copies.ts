// The stored copies of parts, which all tabs share.
//
//   catalog 0     the `Header` of every copy, the most recently saved first
//   SCOPE 0       the rows of a copy, as changes to an empty part
//   SCOPE 1...    later changes, one record per save
//
// SCOPE is the JSON of `[kind, name, prefix, start]`. One transaction saves all parts of a tab, and
// never replaces a copy with an older one. All records of a copy have one representation.

import type { QuorateError } from "../error.js";
import { type Cursor, hasReached, isAfter, latest } from "./cursor.js";
import type { Database, Tables } from "./database.js";
import { COPIES, COPIES_BYTES, COPY_RECORDS, SAVE_PAUSE } from "./limits.js";
import type { Copy, Feed, Part, Scope } from "./part.js";
import { contains, narrow, rangeOf, scopeId, within } from "./part.js";
import { type Change, Rows } from "./rows.js";
import { sizeOf } from "./values.js";

export interface Header {
  scope: Scope;
  since: Cursor;
  cursor: Cursor;
  /** As in a `Copy`. Release 0.1.5 and earlier store neither. */
  representation?: string;
  build?: string;
  /** The wall time of the save. */
  time: number;
  /** The wall time of the last save for a store. Absent after `close`, and in release 0.1.4. */
  usedAt?: number;
  records: number;
  bytes: number;
}

export interface StoredCopy extends Copy {
  time: number;
  /** Whether another build of the page has stored the rows, and this one has not shown them. */
  isForeign: boolean;
}

/** A new copy, and the feed that has led to it. */
export interface Update {
  part: Part;
  feed: Feed;
  copy: Copy;
}

/** The parts also work without stored copies, so a failure only sets `error`. */
export class Copies {
  error?: QuorateError;
  /** The catalog as this tab has last seen it. */
  catalog: readonly Header[] = [];
  readonly #database: Database;
  readonly #build: string;
  #pausedUntil = 0;

  constructor(database: Database, build: string) {
    this.#database = database;
    this.#build = build;
  }

  /** The cursor of the last change that any tab has shown. */
  get since(): Cursor | undefined {
    return latest(this.catalog.map((header) => header.since).reverse());
  }

  /** Returns the most recent copy that includes each scope. */
  async read(scopes: Scope[]): Promise<(StoredCopy | undefined)[]> {
    try {
      return await this.#database.transact("copies", "readonly", async (tables) => {
        const catalog = await readCatalog(tables);
        this.catalog = catalog;
        return Promise.all(scopes.map((scope) => readCopy(tables, catalog, scope, this.#build)));
      });
    } catch (error) {
      this.error = error as QuorateError;
      return [];
    }
  }

  async save(updates: Update[]): Promise<void> {
    if (performance.now() < this.#pausedUntil) return;
    const isSaved = await this.#edit((catalog, tables) => {
      const others = new Map(catalog.map((header) => [scopeId(header.scope), header]));
      const saved = new Map<string, Header>();
      for (const update of updates) {
        const id = scopeId(update.copy.range);
        const old = saved.get(id) ?? others.get(id);
        others.delete(id);
        const header = (old && append(tables, update, old)) ?? replace(tables, update.copy);
        const isSame = header.representation === update.copy.representation;
        const build = isSame && update.feed.isConfirmed ? this.#build : header.build;
        saved.set(id, { ...header, build, usedAt: update.part.isOpen ? Date.now() : old?.usedAt });
      }
      // A part with `last` may have moved to another range.
      for (const id of updates.map(({ part }) => scopeId(rangeOf(part)))) {
        if (others.delete(id)) tables.delete(id);
      }
      return [...saved.values(), ...others.values()];
    });
    if (isSaved) this.error = undefined;
  }

  /** Tells all tabs not to keep these copies current. */
  async markUnused(scopes: Scope[]): Promise<void> {
    if (scopes.length === 0) return;
    const ids = scopes.map(scopeId);
    const mark = (header: Header) => {
      return ids.includes(scopeId(header.scope)) ? { ...header, usedAt: undefined } : header;
    };
    await this.#edit((catalog) => catalog.map(mark));
  }

  /** Deletes the copies from which a part with one of these scopes could be restored. */
  async delete(scopes: Scope[]): Promise<void> {
    if (scopes.length === 0) return;
    await this.#edit((catalog, tables) => {
      const deleted = catalog.filter((header) => scopes.some((one) => contains(header.scope, one)));
      deleted.forEach((header) => tables.delete(scopeId(header.scope)));
      return catalog.filter((header) => !deleted.includes(header));
    });
  }

  /** Deletes all copies. That makes room for writes, and keeps a reload from going back. */
  async discard(cause: QuorateError): Promise<void> {
    this.error = cause;
    this.#pausedUntil = performance.now() + SAVE_PAUSE;
    this.catalog = [];
    const work = async (tables: Tables) => writeCatalog(tables, await readCatalog(tables), 0);
    await this.#database.transact("copies", "readwrite", work).catch(() => {});
  }

  /** Replaces the catalog by the result of `edit`. Returns false after a failure. */
  async #edit(edit: (catalog: Header[], tables: Tables) => Header[]): Promise<boolean> {
    try {
      this.catalog = await this.#database.transact("copies", "readwrite", async (tables) => {
        return writeCatalog(tables, edit(await readCatalog(tables), tables), COPIES);
      });
      return true;
    } catch (error) {
      await this.discard(error as QuorateError);
      return false;
    }
  }
}

async function readCatalog(tables: Tables): Promise<Header[]> {
  return (await tables.read<Header[]>("catalog")).flat();
}

/** Keeps the first copies that fit the limits, and returns those. */
function writeCatalog(tables: Tables, headers: Header[], most: number): Header[] {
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
  return kept;
}

async function readCopy(tables: Tables, catalog: Header[], scope: Scope, ownBuild: string) {
  let header: Header | undefined;
  for (const candidate of catalog) {
    if (!contains(candidate.scope, scope)) continue;
    const isExact = scopeId(candidate.scope) === scopeId(scope);
    const hasMore = scope.last && header && contains(candidate.scope, header.scope);
    const isBetter = (isExact || hasMore ? hasReached : isAfter)(candidate.cursor, header?.cursor);
    if (!header || isBetter) header = candidate;
  }
  if (!header) return undefined;
  const { scope: range, since, cursor, time, representation, build } = header;
  const isForeign = build !== ownBuild;
  const rows = new Rows();
  for (const change of (await tables.read<Change[]>(scopeId(range))).flat()) rows.apply(change);
  return narrow({ range, rows, since, cursor, time, representation, build, isForeign }, scope);
}

/** Adds the changes that a stored copy lacks. Returns `undefined` if the copy must be replaced. */
function append(tables: Tables, { feed, copy }: Update, old: Header): Header | undefined {
  if (isAfter(old.cursor, copy.cursor)) return old;
  if (old.representation !== copy.representation) return undefined;
  if (hasReached(old.cursor, copy.cursor)) return old;
  if (!feed.covers(old.cursor)) return undefined;
  const changes = feed.entries
    .filter(({ cursor }) => isAfter(cursor, old.cursor) && !isAfter(cursor, copy.cursor))
    .flatMap((entry) => within(copy.range, entry.changes));
  const header = { ...old, cursor: copy.cursor, time: Date.now() };
  if (changes.length === 0) return header;
  const bytes = old.bytes + sizeOf(changes);
  if (old.records > COPY_RECORDS || bytes > 2 * copy.rows.bytes) return undefined;
  tables.put(scopeId(old.scope), old.records, changes);
  return { ...header, since: copy.since, records: old.records + 1, bytes };
}

function replace(tables: Tables, copy: Copy): Header {
  const { range: scope, rows, since, cursor, representation, build } = copy;
  const id = scopeId(scope);
  const changes = rows.all.map(({ key, value }, index): Change => {
    return scope.kind === "list" ? { type: "insert", index, value } : { type: "put", key, value };
  });
  tables.delete(id);
  tables.put(id, 0, changes);
  const time = Date.now();
  return { scope, since, cursor, representation, build, time, records: 1, bytes: rows.bytes };
}
