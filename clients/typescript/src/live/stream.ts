// One connection of `POST /v1/collections/watch`.

import { hasCode, is, QuorateError, refusal } from "../error.js";
import { type Reply, withQuery } from "../http.js";
import { decodeItem } from "../items.js";
import { parse } from "../json.js";
import { WATCH_BATCH, WATCH_SILENCE } from "../limits.js";
import type { Call, Session } from "../session.js";
import { EventParser } from "../sse.js";
import { onAbort, within } from "../time.js";
import { type Cursor, formatCursor, parseCursor } from "./cursor.js";
import type { Scope } from "./part.js";
import type { Change } from "./rows.js";
import { untilSilent } from "./silence.js";

export interface Subscription {
  scopes: Scope[];
  from: Cursor;
  /** A cursor that the peer reports at once, even if no part changes. */
  until?: Cursor;
}

/** The changes of one log entry, by the index of their part. */
export interface StreamEntry {
  cursor: Cursor;
  changes: Map<number, Change[]>;
}

export async function openStream(
  session: Session,
  { scopes, from, until }: Subscription,
  signal: AbortSignal,
): Promise<Reply> {
  const query = { from: formatCursor(from), until: until && formatCursor(until) };
  const parts = scopes.map(({ kind, name, prefix }) => {
    return prefix ? { kind, name, prefix } : { kind, name };
  });
  const path = withQuery("/v1/collections/watch", query);
  const body = JSON.stringify({ parts });
  const call: Call = { method: "POST", path, body, signal, isStream: true };
  try {
    return await session.send(call);
  } catch (error) {
    if (!lacksRoute(error) && !is(error, "cursor_expired")) throw error;
    // Another peer may run a later release, or still have the changes.
    let cause = error;
    const deadline = performance.now() + session.timeoutMs;
    for (const peer of session.peers) {
      try {
        return await session.sendTo(peer, call, deadline);
      } catch (other) {
        signal.throwIfAborted();
        if (lacksRoute(cause) && !is(other, "unavailable")) cause = other;
      }
    }
    if (!lacksRoute(cause)) throw cause;
    const message = "live state needs a peer of release 0.1.4 or later; upgrade the peers";
    throw new QuorateError("other", message, "upgrade_required");
  }
}

function lacksRoute(error: unknown): boolean {
  return hasCode(error, "no_such_address");
}

/**
 * Passes on the entries that each chunk completes, until `onChunk` returns true or the stream
 * fails. The error's kind is `cursor_expired` if the parts need a new load.
 */
export async function readStream(
  session: Session,
  reply: Reply,
  signal: AbortSignal,
  onChunk: (entries: StreamEntry[]) => boolean,
): Promise<void> {
  const { peer, stream } = reply;
  let heard = performance.now();
  const cancel = () => void stream?.cancel().catch(() => {});
  // A peer that lets another request time out has probably stopped sending changes too.
  const onTimeout = (slowPeer: string, sent: number) => {
    if (slowPeer === peer && heard < (sent + performance.now()) / 2) cancel();
  };
  session.onTimeout.add(onTimeout);
  const unsubscribe = onAbort(signal, cancel);
  const ended = new AbortController();
  untilSilent(session, reply, () => heard, ended.signal).then(cancel, () => {});
  const decoder = new EntryDecoder();
  try {
    while (!decoder.end) {
      const read = stream && (await within(WATCH_SILENCE, stream.read()).catch(() => undefined));
      signal.throwIfAborted();
      if (!read?.value) break;
      heard = performance.now();
      if (onChunk(decoder.feed(read.value))) return;
    }
    const end = decoder.end ?? new QuorateError("unavailable", `${peer} stopped sending changes`);
    if (end.kind === "unavailable" && end.code !== "too_slow") session.fail(peer);
    throw end;
  } finally {
    cancel();
    ended.abort();
    unsubscribe();
    session.onTimeout.delete(onTimeout);
  }
}

/** Holds changes back until a `position` completes their entry. */
class EntryDecoder {
  end?: QuorateError;
  readonly #parser = new EventParser();
  #changes = new Map<number, Change[]>();
  #part = 0;
  #size = 0;

  feed(chunk: Uint8Array): StreamEntry[] {
    const entries: StreamEntry[] = [];
    for (const { event, data, id } of this.#parser.feed(chunk)) {
      this.#size += data.length;
      if (event === "end") {
        // The event has no status. The next request tells a missing right from a bad peer.
        this.end = refusal(503, data);
        if (this.end.code === "unauthorized") this.end = refusal(401, data);
      } else if (event === "reset" || this.#size > WATCH_BATCH) {
        // The difference after a reset fits only a part that is exactly at the stream's position.
        this.end = new QuorateError("cursor_expired", "the parts are too far behind the peer");
      } else if (event === "part") {
        this.#part = parse<{ part: number }>(data).part;
      } else if (event === "change") {
        const changes = this.#changes.get(this.#part) ?? [];
        changes.push(decodeItem(parse(data)) as unknown as Change);
        this.#changes.set(this.#part, changes);
      } else if (event === "position") {
        entries.push({ cursor: parseCursor(id), changes: this.#changes });
        this.#changes = new Map();
        this.#size = 0;
      }
      if (this.end) break;
    }
    return entries;
  }
}
