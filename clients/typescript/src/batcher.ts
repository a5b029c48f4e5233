// Decides which concurrent attempts on one peer share a request.
//
// An attempt is sent at once while fewer than `BATCH_SLOTS` requests are open. Otherwise it joins a
// batch, which leaves when one of them ends. A request stops counting after `BATCH_WAIT`, so
// neither a hung request nor a long round trip delays others for longer.
//
// This happens below the retries: each attempt gets its own result, as if it had been sent alone.

import { Batch, Message, type Verdict } from "./batch.js";
import { escapePath, lacksRoute, PROBE } from "./escaping.js";
import { exchange, type Failure, type Reply, type Request, sizeOf } from "./http.js";
import { BATCH_PAUSE, BATCH_SLOTS, BATCH_WAIT, LARGE_REQUEST } from "./limits.js";
import type { Patience } from "./transfer.js";
import type { Route } from "./transport.js";

/** The routes that neither wait, stream, list nor run a procedure, with their query. */
const BATCHABLE =
  /^\/v1\/(kv\/|txn\?|collections\/(transaction\?|\w+\/[^/]+\/(?!(watch|list|claim|available)\?)))/;

/** The attempts on one peer. */
export class Batcher {
  /** Reads have their own queue, so that they do not wait for the fsync of a write. */
  readonly #reads: Queue;
  readonly #writes: Queue;
  /** Whether the last request with an escaped path has succeeded. */
  #hasEscapedPaths = false;

  constructor(readonly route: Route) {
    this.#reads = new Queue(route);
    this.#writes = new Queue(route);
  }

  /** Makes one attempt, alone or in a batch. Rejects only if the request's signal is aborted. */
  exchange(request: Request, patience: Patience): Promise<Reply | Failure> {
    const path = this.route.transport ? undefined : escapePath(request.path);
    return path ? this.#sendEscaped(request, path, patience) : this.#send(request, patience);
  }

  async #sendEscaped(request: Request, path: string, patience: Patience): Promise<Reply | Failure> {
    // Never in a batch, so that a proxy at least rewrites all requests for one key alike.
    const sendUnescaped = () => exchange(this.route, request, patience);
    // A peer without the route does not read the body, so an upload would break.
    if (!this.#hasEscapedPaths && sizeOf(request) >= LARGE_REQUEST) {
      const { headers, signal } = request;
      const probe = { method: "GET", path: PROBE, headers, signal } as const;
      const reply = await exchange(this.route, probe, patience);
      if (lacksRoute(reply)) return sendUnescaped();
      const isUnavailable = "error" in reply && reply.error.kind === "unavailable";
      if (isUnavailable) return { ...reply, mayBeApplied: false };
    }
    const reply = await this.#send(request, patience, { ...request, path });
    this.#hasEscapedPaths = !("error" in reply);
    return lacksRoute(reply) ? sendUnescaped() : reply;
  }

  /** Sends `request` in the form `sent`. */
  #send(request: Request, patience: Patience, sent = request): Promise<Reply | Failure> {
    const isSmall = (request.body?.length ?? 0) < LARGE_REQUEST;
    if (!isSmall || !BATCHABLE.test(request.path)) return exchange(this.route, sent, patience);
    return (request.method === "GET" ? this.#reads : this.#writes).exchange(sent, patience);
  }
}

class Queue {
  /** When each open request stops counting, in ascending order. */
  readonly #open: number[] = [];
  #next?: Batch;
  #timer?: ReturnType<typeof setTimeout>;
  #pausedUntil = 0;
  #servedAt = -Infinity;

  constructor(readonly route: Route) {}

  async exchange(request: Request, patience: Patience): Promise<Reply | Failure> {
    if ((this.#next || this.#msToSlot() > 0) && performance.now() >= this.#pausedUntil) {
      const message = new Message(request);
      if (message.size < LARGE_REQUEST) {
        const batch = this.#batchFor(message, request.headers?.authorization);
        const outcome = await batch.add(message, patience, request.signal);
        if (outcome) return outcome;
      }
    }
    return this.#counted(exchange(this.route, request, patience));
  }

  #batchFor(message: Message, authorization: string | undefined): Batch {
    const next = this.#next;
    if (next?.hasRoom(message) && next.authorization === authorization) return next;
    this.#dispatch();
    this.#next = new Batch(authorization, (verdict) => this.#judge(verdict));
    this.#timer = setTimeout(() => this.#dispatch(), this.#msToSlot());
    return this.#next;
  }

  /**
   * The peer may run an older release, a proxy may block the route in any way, and further large
   * values would each take two requests. A loss on a route that has just worked is none of these.
   */
  #judge(verdict: Verdict): void {
    const now = performance.now();
    if (verdict === "served") this.#servedAt = now;
    else if (verdict === "refused" || now > this.#servedAt + BATCH_PAUSE) {
      this.#pausedUntil = now + BATCH_PAUSE;
    }
  }

  #dispatch(): void {
    const batch = this.#next;
    this.#next = undefined;
    clearTimeout(this.#timer);
    if (batch) void this.#counted(batch.send(this.route));
  }

  /** Counts a request as open until it ends. */
  async #counted<T>(request: Promise<T>): Promise<T> {
    const until = performance.now() + BATCH_WAIT;
    this.#open.push(until);
    try {
      return await request;
    } finally {
      this.#open.splice(this.#open.indexOf(until), 1);
      if (this.#msToSlot() === 0) this.#dispatch();
    }
  }

  #msToSlot(): number {
    return Math.max((this.#open.at(-BATCH_SLOTS) ?? 0) - performance.now(), 0);
  }
}
