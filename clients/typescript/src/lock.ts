// Locks, each of which has a lease of its own.

import { segment } from "./bytes.js";
import { is, QuorateError } from "./error.js";
import { json, withQuery } from "./http.js";
import { KeepAlive, Renewed } from "./lease.js";
import { LOCK_POLL } from "./limits.js";
import type { Session } from "./session.js";
import { withSignals } from "./time.js";
import { Condition } from "./transaction.js";

/** A held lock. A suspended holder can lose it unawares, so guard each write with `held()`. */
export class Lock extends Renewed {
  readonly name: string;
  /** The fencing token, for other systems. Every later holder has a greater one. */
  readonly token: bigint;
  readonly #alive: KeepAlive;

  /** @internal */
  constructor(alive: KeepAlive, name: string, token: string) {
    super(alive);
    [this.#alive, this.name, this.token] = [alive, name, BigInt(token)];
    alive.verify = () => verify(alive, name, token);
  }

  /** The condition that this holder still has the lock when a transaction is applied. */
  held(): Condition {
    // No holder has the token 0.
    const token = this.#alive.isLost() ? "0" : String(this.token);
    return new Condition({ kind: "lock", name: this.name, test: "held", token });
  }
}

interface Acquisition {
  name: string;
  ttlMs: number;
  waits: boolean;
  signal?: AbortSignal;
}

/** Takes a lock. Once the client has reached a peer, a waiter outlasts any outage. */
export async function acquire(session: Session, how: Acquisition): Promise<Lock | undefined> {
  const path = pathOf(how.name);
  const free = how.waits ? session.reserveConnection() : undefined;
  let alive: KeepAlive | undefined;
  try {
    for (;;) {
      try {
        if (!alive || alive.isLost()) {
          const next = await KeepAlive.grant(session, how.ttlMs, how.signal);
          // The old lease may have outlasted an outage, and would then be ahead in the queue.
          alive?.abandon();
          alive = next;
        }
        const token = await ask(alive, path, how);
        // The response may have been delayed on its way here.
        if (alive.isLost()) throw alive.loss.signal.reason;
        if (token) {
          const lock = new Lock(alive, how.name, token);
          alive = undefined;
          return lock;
        }
        if (!how.waits) return undefined;
      } catch (error) {
        how.signal?.throwIfAborted();
        const mayPass = how.waits && session.hasReachedPeer;
        if (!mayPass || !is(error, "unavailable", "lost")) throw error;
        if (error.kind === "lost") alive?.lose(error);
      }
    }
  } finally {
    alive?.abandon();
    free?.();
  }
}

function pathOf(name: string): string {
  return `/v1/locks/${segment(name, "the lock's name")}`;
}

/** Returns the token if the lease holds the lock. A repetition keeps the place in the queue. */
async function ask(alive: KeepAlive, path: string, { waits, signal }: Acquisition) {
  const reply = await withSignals([signal, alive.loss.signal], (either) =>
    alive.session.send({
      method: "POST",
      path: withQuery(path, { lease: alive.id, wait: waits ? `${LOCK_POLL}ms` : undefined }),
      attemptMs: alive.attemptMs,
      waitMs: waits ? LOCK_POLL : 0,
      signal: either,
    }),
  );
  return json<{ acquired: boolean; token?: string }>(reply, "acquired").token;
}

/** Notices a release by another client. A long poll would occupy a browser's connection. */
async function verify(alive: KeepAlive, name: string, token: string): Promise<void> {
  const call = { path: pathOf(name), attemptMs: alive.attemptMs / 2, signal: alive.ended.signal };
  // The next renewal must not wait.
  const sent = alive.session.send({ method: "GET", ...call }, performance.now() + call.attemptMs);
  const reply = await sent.catch(() => undefined);
  if (reply && json<{ holder?: { token: string } }>(reply, "holder").holder?.token !== token) {
    throw new QuorateError("lost", `the lock ${JSON.stringify(name)} was released`);
  }
}
