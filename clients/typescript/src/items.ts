// The items and changes of collections, and the listing of all pages.

import { fromBase64 } from "./bytes.js";
import { json, withQuery } from "./http.js";
import type { Integer, Json } from "./json.js";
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

/** All items. Each page is read at its own cursor, so later pages may include later writes. */
export interface Listing<T> {
  items: T[];
  /** The cursor of the first page. A watch from here misses no change. */
  cursor: string;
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

/** Follows all pages of `path`. `open` returns the items of a response and the next start. */
export async function listAll(
  session: Session,
  path: string,
  open: (body: Fields) => [items: unknown, next: unknown],
  signal?: AbortSignal,
): Promise<Listing<Fields>> {
  let listing: Listing<Fields> | undefined;
  let start: unknown;
  do {
    const body = json<Fields>(await session.read(withQuery(path, { start }), signal), "cursor");
    const [items, next] = open(decodeItem(body));
    listing ??= { items: [], cursor: body.cursor as string };
    listing.items.push(...(items as Fields[]).map(decodeItem));
    start = next ?? undefined;
  } while (start !== undefined);
  return listing;
}
