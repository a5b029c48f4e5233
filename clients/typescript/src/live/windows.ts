// Shares a browser's six connections per peer among all `Live`s of one origin.
//
// The newest `Live`s hold a stream each, and the others poll. A hot reload thus takes the stream
// from the `Live` that it has replaced. Web Locks would need a secure context, so the `Live`s
// announce themselves on a channel. A lost message costs only a connection or some delay.

import type { Session } from "../session.js";
import { onAbort } from "../time.js";
import { ANNOUNCE, POLL, STREAMS } from "./limits.js";

interface Announcement {
  id: number;
  openedAt: number;
  /** Empty if the sender needs no connection any more. */
  peers: readonly string[];
}

export class Windows {
  readonly #id = Math.random();
  readonly #openedAt = Date.now();
  readonly #session: Session;
  readonly #onChange: () => void;
  /** When each newer `Live` that competes for the same peers was last heard. */
  readonly #newer = new Map<number, number>();
  #channel?: BroadcastChannel;
  #timer?: ReturnType<typeof setInterval>;

  /** `onChange` runs when this `Live` gains or loses the right to a stream. */
  constructor(session: Session, closed: AbortSignal, onChange: () => void) {
    this.#session = session;
    this.#onChange = onChange;
    if (!session.usesBrowserConnections || !globalThis.BroadcastChannel) return;
    this.#channel = new BroadcastChannel("quorate/live");
    this.#channel.onmessage = ({ data }: MessageEvent<Announcement>) => this.#hear(data);
    globalThis.addEventListener?.("pagehide", () => this.#announce([]), { signal: closed });
    onAbort(closed, () => {
      this.compete(false);
      this.#channel?.close();
      this.#channel = undefined;
    });
  }

  /** The pause between two polls, or 0 if this `Live` may hold a stream. */
  get pollMs(): number {
    // The pause grows with the rank, so any number of windows make few requests.
    return POLL * Math.max(this.#newer.size - STREAMS + 1, 0);
  }

  /** Says whether this `Live` needs changes. */
  compete(needsChanges: boolean): void {
    if (!this.#channel || needsChanges === (this.#timer !== undefined)) return;
    clearInterval(this.#timer);
    this.#timer = undefined;
    this.#announce(needsChanges ? this.#session.peers : []);
    if (!needsChanges) return;
    this.#timer = setInterval(() => {
      this.#announce(this.#session.peers);
      this.#update(() => {
        for (const [id, heardAt] of this.#newer) {
          if (performance.now() - heardAt > 3 * ANNOUNCE) this.#newer.delete(id);
        }
      });
    }, ANNOUNCE);
  }

  #announce(peers: readonly string[]): void {
    this.#channel?.postMessage({ id: this.#id, openedAt: this.#openedAt, peers });
  }

  #hear({ id, openedAt, peers }: Announcement): void {
    const isNewer = (openedAt - this.#openedAt || id - this.#id) > 0;
    const competes = peers.some((peer) => this.#session.peers.includes(peer));
    this.#update(() => {
      if (isNewer && competes) this.#newer.set(id, performance.now());
      else this.#newer.delete(id);
    });
  }

  #update(change: () => void): void {
    const polled = this.pollMs > 0;
    change();
    if (this.pollMs > 0 !== polled) this.#onChange();
  }
}
