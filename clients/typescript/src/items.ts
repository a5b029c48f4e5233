// The items and changes of collections, and the listing of all pages.

import { fromBase64 } from "./bytes.js";
import { is } from "./error.js";
import { json, withQuery } from "./http.js";
import type { Integer, Json } from "./json.js";
import { LISTING_RESTARTS, PAGE_ITEMS } from "./limits.js";
import type { Session } from "./session.js";

/** An item of a map. */
export interface Entry<V = Json, K = string> {
  key: K;
  value: V;
  /** The revision of the last write, for `ifUnchanged`. */
  modified: string;
  lease?: string;
  /** In a listing, the rest of the TTL. */
  remainingMs?: number;
}

/** An item of a priority queue. */
export interface Prioritized<V = Json, K = string, P = Integer> {
  key: K;
  priority: P;
  value: V;
}

/** An item of a work queue. */
export interface Job<V = Json> {
  id: Integer;
  value: V;
  deliveries: number;
  /** The lease that has claimed the job. */
  lease?: string;
  /** The rest of the delay. */
  remainingMs?: number;
}

/** A change of a collection. The book's "Collections over HTTP" lists each type's fields. */
export interface Change<V = Json, K = string> {
  /** After `reset`, the changes are the difference to a snapshot and skip earlier values. */
  type:
    | ("put" | "remove" | "remove_range" | "insert" | "truncate" | "reload" | "clear" | "drop")
    | ("push" | "claim" | "delay" | "release" | "reset");
  key?: K;
  value?: V;
  priority?: Json;
  index?: number;
  id?: Integer;
  size?: number;
  end?: K;
  expired?: boolean;
}

/** All items of a collection. */
export interface Listing<T> {
  items: T[];
  /** A watch from here misses no change. */
  cursor: string;
  /**
   * Whether the items are the state at `cursor`. False if the peer kept no snapshot, and a write
   * came between two pages. A watch may then repeat changes.
   */
  isExact?: boolean;
}

export type Fields = Record<string, unknown>;

/** Gives an item's fields their names in this client, and decodes those that hold bytes. */
export function decodeItem(item: Fields): Fields {
  const decode = ([name, value]: [string, unknown]): [string, unknown] => {
    if (name.endsWith("_base64")) return [name.slice(0, -7), fromBase64(value as string)];
    return [name === "remaining_ms" ? "remainingMs" : name, value];
  };
  return Object.fromEntries(Object.entries(item).map(decode));
}

/** One page of a listing. */
interface Page {
  items?: unknown;
  next?: unknown;
  snapshot?: unknown;
}

/** Reads all pages of `path` from one snapshot, and starts again if the peer lacks it. */
export async function listAll(
  session: Session,
  path: string,
  open: (body: Fields) => Page,
  signal?: AbortSignal,
): Promise<Listing<Fields>> {
  let listing: Listing<Fields> | undefined;
  let position: { start?: unknown; snapshot?: unknown } = {};
  for (let restarts = 0; ; ) {
    const query = withQuery(path, { ...position, limit: String(PAGE_ITEMS) });
    const reply = await session.read(query, signal).catch((error: unknown) => {
      signal?.throwIfAborted();
      // A peer of release 0.1.2 or earlier refuses the parameter as malformed.
      const lacksSnapshot = is(error, "cursor_expired", "invalid_input") && !!error.code;
      if (!position.snapshot || !lacksSnapshot) throw error;
      return undefined;
    });
    if (!reply) {
      [listing, position] = [undefined, {}];
      restarts += 1;
      continue;
    }
    const body = json<Fields>(reply, "cursor");
    const { items, next, snapshot } = open(decodeItem(body));
    listing ??= { items: [], cursor: body.cursor as string, isExact: true };
    if (body.cursor !== listing.cursor) listing.isExact = false;
    for (const item of items as Fields[]) listing.items.push(decodeItem(item));
    if (next === undefined || next === null) return listing;
    position = { start: next, snapshot: (restarts < LISTING_RESTARTS && snapshot) || undefined };
  }
}
