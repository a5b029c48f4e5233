// A spelling of paths that no reverse proxy rewrites.
//
// A proxy may decode a path, merge its slashes, resolve its dot segments, and refuse a zero byte.
// A key in a path would then differ from the same key in a batch. The escaped form has `~` in place
// of `%`, which leaves the proxy nothing to decode. Releases up to 0.1.4 lack that form.

import type { Failure, Reply } from "./http.js";

/** A path without a key, which gets 400 from a peer that has the escaped form. */
export const PROBE = "/v1/escaped/kv/";

const ENCODED = /^\/v1\/(kv|locks|elections|collections|procedures)\/([^?%]*%[^?]*)(.*)/;
const FRAGILE = /(^|\/)\.{0,2}(\/|$)|%([01]|2[0235]|3[BCEF]|5C|60|7F)/i;

/** Returns the escaped form of a path and its query, if a proxy could change the path's meaning. */
export function escapePath(target: string): string | undefined {
  const [, route, rest, query] = ENCODED.exec(target) ?? [];
  if (!rest) return undefined;
  const decoded = rest.replace(/%2F/gi, "/").replace(/%2E/gi, ".");
  const isOneSegment = route === "collections" || route === "procedures";
  const isFragile = FRAGILE.test(decoded) || (isOneSegment && /%2F/i.test(rest));
  if (!isFragile) return undefined;
  return `/v1/escaped/${route}/${rest.replace(/~/g, "%7E").replace(/%/g, "~")}${query}`;
}

export function lacksRoute(reply: Reply | Failure): boolean {
  return "error" in reply && reply.error.code === "no_such_address";
}
