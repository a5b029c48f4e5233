// Reads the current contents of one part from a peer.

import { segment, toBase64, toBytes } from "../bytes.js";
import { hasCode, is, QuorateError } from "../error.js";
import { json, withQuery } from "../http.js";
import { decodeItem, type Fields } from "../items.js";
import { PAGE_ITEMS } from "../limits.js";
import type { Session } from "../session.js";
import { type Cursor, parseCursor } from "./cursor.js";
import { PART_BYTES } from "./limits.js";
import { Feed, type Part, type Scope, startingAt, STORED, tooLarge, withSpare } from "./part.js";
import { Rows } from "./rows.js";

/** A `start` after every text key and every index. */
const AFTER_ALL = "__________8";

interface Page {
  peer: string;
  cursor: Cursor;
  representation: string;
  items: Fields[];
  next?: string | null;
  snapshot?: string | null;
}

interface PageQuery {
  limit: string;
  reverse?: string;
  start?: string;
  snapshot?: string;
}

/** Whether an error concerns one part, and a retry with the same token would not help. */
export function isRefusal(error: unknown): boolean {
  const hasNoRight = hasCode(error, "missing_right");
  return hasNoRight || hasCode(error, "wrong_kind") || (is(error, "invalid_input") && !!error.code);
}

export async function load(session: Session, part: Part, signal: AbortSignal): Promise<Feed> {
  const { scope, last } = part;
  // Each load begins at the highest key, so doubling keeps a long scroll from costing its square.
  const wanted = last ? withSpare(last) * (part.shown ? 2 : 1) : Infinity;
  const order = { limit: String(Math.min(wanted, PAGE_ITEMS)), reverse: last ? "true" : undefined };
  const rows = new Rows();
  let page = await readPage(session, scope, { ...order, start: encodeStart(scope.start) }, signal);
  const { cursor, representation } = page;
  for (;;) {
    for (const { key, value } of page.items.map(decodeItem)) {
      if (last && typeof key !== "string") {
        throw new QuorateError("invalid_input", "`last` needs text keys; omit it", "wrong_kind");
      }
      const index = scope.kind === "list" ? rows.all.length : undefined;
      rows.apply({ type: "put", key, value, index });
    }
    if (rows.bytes > PART_BYTES) throw tooLarge(scope);
    if (!page.next || rows.all.length >= wanted) {
      const range = startingAt(scope, page.next ? (rows.all[0]?.key as string) : scope.start);
      const feed = new Feed({ range, rows, since: cursor, cursor, representation }, page.cursor);
      feed.isConfirmed = true;
      return feed;
    }
    const query = { ...order, start: page.next, snapshot: page.snapshot ?? undefined };
    try {
      page = await readPage(session, scope, query, signal);
    } catch (error) {
      // Replaying puts and removals repairs pages of different cursors. A list's items move.
      if (!is(error, "cursor_expired") || scope.kind === "list") throw error;
      page = await readPage(session, scope, { ...query, snapshot: undefined }, signal);
    }
    const hasMoved = scope.kind === "list" && page.cursor.index !== cursor.index;
    if (hasMoved || page.representation !== representation) {
      const message = `the ${scope.kind} "${scope.name}" changed while it was loaded`;
      throw new QuorateError("unavailable", message);
    }
  }
}

/** Returns the group's latest cursor. Only a cell's value would make the response large. */
export function readCursor(session: Session, scopes: Scope[], signal: AbortSignal): Promise<Page> {
  const scope = scopes.reduce((best, next) => (best.kind === "cell" ? next : best));
  return readPage(session, scope, { limit: "1", start: AFTER_ALL }, signal);
}

/** Reads one page. A cell or a counter is a page of at most one item. */
export async function readPage(
  session: Session,
  { kind, name, prefix }: Scope,
  query: PageQuery,
  signal: AbortSignal,
): Promise<Page> {
  const route = `/v1/collections/${kind}/${segment(name, "the collection's name")}`;
  const path =
    kind === "cell" || kind === "counter"
      ? `${route}/get?missing=empty`
      : withQuery(`${route}/list?missing=empty`, { ...query, prefix: prefix || undefined });
  const reply = await session.send({ method: "GET", path, signal });
  const body = json<Fields & { representation?: string }>(reply, "result");
  const { result, cursor, representation = STORED } = body;
  const origin = { peer: reply.peer, cursor: parseCursor(cursor), representation };
  if (kind === "counter") return { ...origin, items: [{ value: result }] };
  if (kind === "cell") return { ...origin, items: result ? [result as Fields] : [] };
  return { ...(result as Page), ...origin };
}

/** A listing takes its first key as base64url. */
function encodeStart(start: string): string | undefined {
  const base64 = toBase64(toBytes(start, "start"));
  return base64.replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "") || undefined;
}
