// The map `kv`, whose keys and values are bytes.

import { type Bytes, fromBase64, segment, toBase64, toBytes } from "./bytes.js";
import { hasCode } from "./error.js";
import { json, withQuery } from "./http.js";
import { decodeItem, type Fields, listAll, type Listing } from "./items.js";
import { parse } from "./json.js";
import {
  type CallOptions,
  check,
  type ExpiryOptions,
  toArguments,
  type WatchOptions,
} from "./options.js";
import type { Call, Session } from "./session.js";
import { Watch } from "./watch.js";

export interface KvEntry {
  key: Uint8Array;
  value: Uint8Array;
}

/** A change of `kv`. After `reset`, the changes are the difference to a snapshot. */
export interface KvChange {
  /** `delete_range` removes `count` keys from `start` up to `end`. An absent bound is open. */
  type: "put" | "delete" | "delete_range" | "reset";
  key?: Uint8Array;
  value?: Uint8Array;
  expired?: boolean;
  start?: Uint8Array;
  end?: Uint8Array;
  count?: number;
}

/** The map that `quorate put` writes. A string stands for its UTF-8, and results are bytes. */
export class Kv {
  readonly #session: Session;

  /** @internal */
  constructor(session: Session) {
    this.#session = session;
  }

  /** Returns the value, or `undefined` if the key is absent. */
  async get(key: Bytes, options: CallOptions = {}): Promise<Uint8Array | undefined> {
    check(options, "signal");
    try {
      return (await this.#session.read(pathOf(key), options.signal)).body;
    } catch (error) {
      if (hasCode(error, "not_found")) return undefined;
      throw error;
    }
  }

  /** Sets the value, and returns whether the key existed. */
  async put(key: Bytes, value: Bytes, options: ExpiryOptions = {}): Promise<boolean> {
    const path = withQuery(pathOf(key), toArguments(options, ["ttlMs", "lease"]));
    return this.#write({ method: "PUT", path, body: toBytes(value, "value") }, options, "existed");
  }

  /** Returns whether the key existed. */
  async delete(key: Bytes, options: CallOptions = {}): Promise<boolean> {
    check(options, "signal");
    return this.#write({ method: "DELETE", path: pathOf(key) }, options, "existed");
  }

  /** Returns the number of deleted keys. An empty prefix is refused. */
  async deletePrefix(prefix: Bytes, options: CallOptions = {}): Promise<number> {
    check(options, "signal");
    const path = withQuery("/v1/kv", { prefix });
    return this.#write({ method: "DELETE", path }, options, "deleted");
  }

  /**
   * Sets `value` if the key has `expect`, and returns whether it did. Without `expect`, the key
   * must be absent. Without `value`, the key is deleted.
   */
  async compareExchange(
    key: Bytes,
    exchange: CallOptions & { expect?: Bytes; value?: Bytes },
  ): Promise<boolean> {
    const given = toArguments(exchange, ["expect", "value"]);
    const encode = (name: string) => (name in given ? toBase64(toBytes(given[name], name)) : null);
    const body = JSON.stringify({ expect: encode("expect"), value: encode("value") });
    return this.#write({ method: "POST", path: `${pathOf(key)}/cas`, body }, exchange, "swapped");
  }

  /** Reads all entries into memory, with one request per page. */
  async items(options: CallOptions & { prefix?: Bytes } = {}): Promise<Listing<KvEntry>> {
    const path = withQuery("/v1/kv", toArguments(options, ["prefix"]));
    const all = await listAll(this.#session, path, (it) => it, options.signal);
    return { ...all, items: all.items.map((item) => withBytes<KvEntry>(item)) };
  }

  /** Opens a watch. */
  async watch(options: WatchOptions & { prefix?: Bytes } = {}): Promise<Watch<KvChange>> {
    check(options, "signal", "after", "prefix");
    const path = withQuery("/v1/watch", { prefix: options.prefix });
    const decode = (type: string, data: string) =>
      ["put", "delete", "delete_range"].includes(type)
        ? withBytes<KvChange>({ type, ...decodeItem(parse(data)) })
        : undefined;
    const headers = { "quorate-events": "delete_range" };
    return Watch.open(this.#session, { path, headers, decode }, options);
  }

  #write<T>(call: Call, { signal }: CallOptions, field: string): Promise<T> {
    return this.#session.write({ ...call, signal }, (it) => json<Fields>(it, field)[field] as T);
  }
}

function pathOf(key: Bytes): string {
  return `/v1/kv/${segment(key, "the key")}`;
}

/** In these routes, a key is text if it can be, and a value is always base64. */
function withBytes<T>({ value, ...item }: Fields): T {
  for (const name of ["key", "start", "end"]) {
    if (typeof item[name] === "string") item[name] = toBytes(item[name], name);
  }
  return (typeof value === "string" ? { ...item, value: fromBase64(value) } : item) as T;
}
