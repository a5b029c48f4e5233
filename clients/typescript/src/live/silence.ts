// Notices a peer that has vanished without closing its stream, as a closed laptop does.
//
// An idle stream has a message only every 10 s, so the page probes the peer in between.

import type { Reply } from "../http.js";
import type { Session } from "../session.js";
import { sleep } from "../time.js";
import { probe } from "../transfer.js";
import { QUIET_LEAST, QUIET_SHARE } from "./limits.js";

/**
 * Resolves once the stream's peer has been silent, also during a probe. `heard` returns the time of
 * the stream's last bytes. Rejects when `signal` is aborted.
 */
export async function untilSilent(
  session: Session,
  { peer, sent }: Reply,
  heard: () => number,
  signal: AbortSignal,
): Promise<void> {
  const quietMs = Math.max(session.timeoutMs * QUIET_SHARE, QUIET_LEAST);
  let roundTripMs = sent.elapsed;
  let probed = 0;
  for (;;) {
    const began = performance.now();
    const due = Math.max(heard(), probed) + quietMs;
    if (due > began) {
      await sleep(due - began, signal);
      continue;
    }
    // A proxy may refuse the probe and still pass the stream, so only a timeout counts.
    const result = await probe(session.route(peer), Math.max(quietMs, 3 * roundTripMs), signal);
    signal.throwIfAborted();
    if (result === "silent" && heard() < began) return;
    probed = performance.now();
    roundTripMs = probed - began;
  }
}
