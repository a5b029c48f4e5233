// The rule for every request: an attempt times out on silence, never on its duration.
//
// The peer has `responseMs` to begin its response. After that, the bytes of the body postpone the
// deadline, up to `silenceMs` from now.
//
// `fetch` hides how far an upload has come. A large request therefore counts as progressing while
// its peer answers probes. A response can also be lost on its way from a live peer, so probes help
// only for as long as the upload would take at the least rate.

import {
  FIRST_PROBE,
  LARGE_REQUEST,
  LEAST_RATE,
  PROBE_PAUSE,
  ROUND_TRIP_MOST,
  TRICKLE_RATE,
} from "./limits.js";
import { sleep, within } from "./time.js";
import { fetchFrom, type Route } from "./transport.js";

/** A page that every peer and `quorate proxy` serve by themselves, without a token or a quorum. */
const PROBE_PATH = "/ui";

/** How long an attempt may be silent. */
export interface Patience {
  responseMs: number;
  /** The limit for a transfer that has made progress, if that is longer than `responseMs`. */
  silenceMs?: number;
  onProgress?: () => void;
}

/** The deadline of one attempt. */
export class Transfer {
  readonly #responseMs: number;
  readonly #silenceMs: number;
  readonly #onProgress?: () => void;
  readonly #onSilence: () => void;
  readonly #began = performance.now();
  /** The time that the request needs at the least rate. */
  readonly #uploadMs: number;
  #prober?: Prober;
  /** The most uploads that have shared the link with this one. */
  #sharing = 1;
  #heard = this.#began;
  #deadline = 0;
  #timer?: ReturnType<typeof setTimeout>;

  constructor(route: Route, requestBytes: number, patience: Patience, onSilence: () => void) {
    this.#responseMs = patience.responseMs;
    this.#silenceMs = Math.max(patience.silenceMs ?? 0, patience.responseMs);
    this.#onProgress = patience.onProgress;
    this.#onSilence = onSilence;
    this.#uploadMs = (requestBytes / LEAST_RATE) * 1000;
    let waitMs = this.#responseMs;
    if (requestBytes >= LARGE_REQUEST) {
      // A probe waits in the queues that the upload fills, so the first gets most of the silence.
      // The rest is for a failover if the peer hangs.
      waitMs = Math.min(Math.max(waitMs, this.#silenceMs * 0.75), waitMs + this.#uploadMs);
      this.#prober = Prober.join(route, this, Math.min(PROBE_PAUSE, this.#responseMs / 4));
    }
    this.#expireAt(this.#began + waitMs);
  }

  /** The time from the peer's last sign of life to the deadline. */
  get silentMs(): number {
    return Math.round(this.#deadline - this.#heard);
  }

  onProbeAnswered(uploads: number): void {
    const now = performance.now();
    this.#sharing = Math.max(this.#sharing, uploads);
    const latest = this.#began + this.#responseMs + this.#uploadMs * this.#sharing;
    // The queues may still be growing, so the next round trip gets twice the last one.
    const roundTrip = Math.min((now - this.#heard) * 2, ROUND_TRIP_MOST);
    if (now + this.#responseMs < latest) this.#heard = now;
    this.#expireAt(Math.min(latest, now + Math.max(this.#silenceMs, roundTrip)));
    this.#onProgress?.();
  }

  onHead(): void {
    this.#prober?.leave(this);
    this.#heard = performance.now();
    this.#expireAt(this.#heard + this.#responseMs);
  }

  onBytes(count: number, isSuccess: boolean): void {
    this.#heard = performance.now();
    const earned = (count / TRICKLE_RATE) * 1000;
    this.#expireAt(Math.min(this.#deadline + earned, this.#heard + this.#silenceMs));
    if (isSuccess) this.#onProgress?.();
  }

  end(): void {
    this.#prober?.leave(this);
    clearTimeout(this.#timer);
  }

  #expireAt(deadline: number): void {
    this.#deadline = deadline;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(this.#onSilence, Math.max(deadline - performance.now(), 0));
  }
}

/** Probes a peer while it has uploads. They share the probes, which take the same thin link. */
class Prober {
  static readonly #running = new Set<Prober>();
  readonly #uploads = new Set<Transfer>();
  readonly #stop = new AbortController();

  private constructor(readonly route: Route) {}

  static join(route: Route, upload: Transfer, pauseMs: number): Prober {
    let prober = [...Prober.#running].find(
      (other) => other.route.peer === route.peer && other.route.transport === route.transport,
    );
    if (!prober) {
      prober = new Prober(route);
      Prober.#running.add(prober);
      // The loop ends with the rejection of an aborted sleep.
      prober.#run(pauseMs).catch(() => {});
    }
    prober.#uploads.add(upload);
    return prober;
  }

  leave(upload: Transfer): void {
    if (!this.#uploads.delete(upload) || this.#uploads.size > 0) return;
    Prober.#running.delete(this);
    this.#stop.abort();
  }

  async #run(pauseMs: number): Promise<void> {
    await sleep(FIRST_PROBE, this.#stop.signal);
    for (;;) {
      if ((await probe(this.route, ROUND_TRIP_MOST, this.#stop.signal)) === "alive") {
        for (const upload of this.#uploads) upload.onProbeAnswered(this.#uploads.size);
      }
      await sleep(pauseMs, this.#stop.signal);
    }
  }
}

/** Asks a peer for a sign of life. Never rejects. */
export async function probe(
  route: Route,
  ms: number,
  signal: AbortSignal,
): Promise<"alive" | "failed" | "silent"> {
  const ended = new AbortController();
  const request = { method: "HEAD", path: PROBE_PATH, signal: ended.signal };
  try {
    const response = await within(ms, fetchFrom(route, request), signal);
    // A reverse proxy reports with a server error that its peer is gone.
    if (response) return response.status < 500 ? "alive" : "failed";
    ended.abort();
    return "silent";
  } catch {
    // The caller's own connection shows whether the failure matters.
    ended.abort();
    return "failed";
  }
}
