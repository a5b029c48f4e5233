// Requests that are repeated on the best available peer, and the idempotency keys of writes.

import { hasCode, invalid, is, QuorateError, reportAs } from "./error.js";
import { exchange, type Failure, json, type Reply, type Request, withQuery } from "./http.js";
import { BROWSER_CONNECTIONS, CALLS, PAUSE } from "./limits.js";
import { type Choice, survey } from "./survey.js";
import { abortable, sleep } from "./time.js";

export interface Call extends Request {
  /** How long a peer may take for one attempt. By default, a third of the client's timeout. */
  attemptMs?: number;
  /** How long the request asks the peer to wait. */
  waitMs?: number;
}

interface Registration {
  id: string;
  last: number;
  /** The sequence numbers of the writes in progress, in ascending order. */
  open: Set<number>;
}

interface Write {
  key: () => string;
  mayBeApplied: boolean;
}

/** A client's connection to whichever peer of its group is available. */
export class Session {
  /** Listeners that learn of a peer that has let a request time out. */
  readonly onTimeout = new Set<(peer: string) => void>();
  /** The cause of the last failed attempt, until one succeeds. */
  problem?: string;
  readonly #token?: string;
  readonly #hasSixConnections: boolean;
  readonly #queued = new Set<() => void>();
  #freeCalls: number;
  #waits = 0;
  #genesis?: string;
  #peer?: string;
  #failed?: string;
  #survey?: Promise<string>;
  #registration?: Promise<Registration>;

  constructor(
    readonly peers: readonly string[],
    readonly timeoutMs: number,
    token?: string,
  ) {
    this.#token = token;
    // An HTTPS address may be a proxy with HTTP/2, which has no such limit.
    const isBrowser = globalThis.navigator?.userAgent?.startsWith("Mozilla") ?? false;
    this.#hasSixConnections = isBrowser && peers.some((peer) => peer.startsWith("http:"));
    this.#freeCalls = this.#hasSixConnections ? BROWSER_CONNECTIONS : CALLS;
  }

  /** Counts a watch or a long poll until the returned function is called. */
  reserveConnection(): () => void {
    if (this.#hasSixConnections && this.#waits >= BROWSER_CONNECTIONS) {
      throw invalid(
        `this client has ${this.#waits} watches and waits, and a browser opens only six ` +
          "connections per host: close one, or use an HTTPS proxy with HTTP/2",
      );
    }
    this.#waits += 1;
    return () => void (this.#waits -= 1);
  }

  /** Runs a read when it is its turn. */
  read(path: string, signal?: AbortSignal): Promise<Reply> {
    return this.#inTurn(signal, (deadline) => this.send({ method: "GET", path, signal }, deadline));
  }

  /** Runs a write under an idempotency key when it is its turn. */
  write<T>(call: Call, convert: (reply: Reply) => T): Promise<T> {
    return this.#inTurn(call.signal, async (deadline) => {
      for (;;) {
        const registering = (this.#registration ??= this.#register(deadline));
        const client = await abortable(registering, call.signal).catch((error: unknown) => {
          // The registration may have had the earlier deadline of another write.
          call.signal?.throwIfAborted();
          if (!is(error, "unavailable") || performance.now() >= deadline) throw error;
        });
        if (!client) continue;
        const sequence = ++client.last;
        client.open.add(sequence);
        // The group forgets the results below the lowest number that may still be retried.
        const key = () => `${client.id}/${sequence}/${client.open.values().next().value}`;
        const write = { key, mayBeApplied: false };
        try {
          return convert(await this.send(call, deadline, write));
        } catch (error) {
          call.signal?.throwIfAborted();
          const hasExpired = hasCode(error, "client_expired");
          if (hasExpired && this.#registration === registering) this.#registration = undefined;
          // Under a new key, a write that may have been applied could be applied twice.
          if (write.mayBeApplied) {
            throw reportAs("outcome_unknown", "the write may or may not have been applied", error);
          }
          if (!hasExpired || performance.now() >= deadline) throw error;
        } finally {
          client.open.delete(sequence);
        }
      }
    });
  }

  /** Repeats a request until a peer serves or refuses it. No attempt starts after `deadline`. */
  async send(call: Call, deadline?: number, write?: Write): Promise<Reply> {
    deadline ??= performance.now() + this.timeoutMs + (call.waitMs ?? 0);
    for (;;) {
      call.signal?.throwIfAborted();
      const began = performance.now();
      try {
        const peer = this.#peer ?? (await abortable(this.#choose(), call.signal));
        return await this.sendTo(peer, call, write);
      } catch (error) {
        call.signal?.throwIfAborted();
        // The peers of the client's own history may come back.
        const mayPass = is(error, "unavailable") || (is(error, "split_brain") && !!this.#genesis);
        if (!mayPass) throw error;
        this.problem = error.message;
        await sleep(began + PAUSE - performance.now(), call.signal);
        if (performance.now() >= deadline) throw error;
      }
    }
  }

  /** Makes one attempt. */
  async sendTo(peer: string, call: Call, write?: Write): Promise<Reply> {
    const attemptMs = Math.ceil(call.attemptMs ?? this.timeoutMs / 3);
    const path = withQuery(call.path, { timeout_ms: String(attemptMs) });
    const headers = this.#headers(call);
    if (write) headers["quorate-request"] = write.key();
    // The peer's own timeout comes first, because its response says whether anything changed.
    const limit = attemptMs * 1.25 + (call.waitMs ?? 0);
    const reply = await exchange(peer, { ...call, path, headers }, limit);
    const failure: Partial<Failure> = "error" in reply ? reply : { mayBeApplied: true };
    if (write && failure.mayBeApplied) write.mayBeApplied = true;
    const error = this.#otherHistory(peer, reply.cursor?.split("/")[0]) ?? failure.error;
    if (!error) {
      this.problem = undefined;
      return reply as Reply;
    }
    if ("stream" in reply) reply.stream?.cancel().catch(() => {});
    if (failure.timedOut) this.onTimeout.forEach((listener) => listener(peer));
    // A peer that does not know the client may have restarted in another history.
    if (error.code === "client_expired" || is(error, "unavailable", "split_brain")) this.fail(peer);
    throw error;
  }

  /** Makes the next request choose a peer anew, unless another request has replaced `peer`. */
  fail(peer: string): void {
    if (this.#peer === peer) [this.#peer, this.#failed] = [undefined, peer];
  }

  #headers(call: Partial<Request>): Record<string, string> {
    const headers = { ...call.headers };
    if (this.#token) headers.authorization = `Bearer ${this.#token}`;
    if (typeof call.body === "string") headers["content-type"] = "application/json";
    return headers;
  }

  /** Chooses a peer. Concurrent requests share one survey. */
  #choose(): Promise<string> {
    const ask = (peer: string, signal: AbortSignal) => {
      const request = { path: "/v1/status", headers: this.#headers({}), signal };
      return exchange(peer, { method: "GET", ...request }, this.timeoutMs / 2);
    };
    const take = ({ peer, genesis }: Choice) => {
      const error = this.#otherHistory(peer, genesis);
      if (error) throw error;
      return (this.#peer = peer);
    };
    const last = this.#failed ? { peer: this.#failed, genesis: this.#genesis } : undefined;
    return (this.#survey ??= survey(this.peers, ask, last)
      .then(take)
      .finally(() => (this.#survey = undefined)));
  }

  /** Records the first history that the client meets, and returns an error for any other. */
  #otherHistory(peer: string, genesis?: string): QuorateError | undefined {
    if (!genesis || genesis === (this.#genesis ??= genesis)) return undefined;
    return new QuorateError(
      "split_brain",
      `${peer} has the history ${genesis}, but this client has used ${this.#genesis}; ` +
        "after a recovery or a restore, create a new client",
    );
  }

  /** A registration whose response is lost is never used, and expires. */
  async #register(deadline: number): Promise<Registration> {
    try {
      const reply = await this.send({ method: "POST", path: "/v1/clients" }, deadline);
      return { id: json<{ client: string }>(reply, "client").client, last: 0, open: new Set() };
    } catch (error) {
      this.#registration = undefined;
      throw error;
    }
  }

  /** Limits the calls in progress. The wait counts towards the timeout, which bounds the queue. */
  async #inTurn<T>(signal: AbortSignal | undefined, run: (deadline: number) => Promise<T>) {
    signal?.throwIfAborted();
    const deadline = performance.now() + this.timeoutMs;
    const passOn = () => {
      const [next] = this.#queued;
      if (next && this.#queued.delete(next)) next();
      else this.#freeCalls += 1;
    };
    if (this.#freeCalls > 0) this.#freeCalls -= 1;
    else {
      const turn = new Promise<void>((resolve) => this.#queued.add(resolve));
      await abortable(turn, signal).catch((error: unknown) => {
        void turn.then(passOn);
        throw error;
      });
    }
    try {
      if (performance.now() < deadline) return await run(deadline);
      const why = this.problem ?? "start fewer calls at once";
      throw new QuorateError("unavailable", `the call timed out behind earlier calls: ${why}`);
    } finally {
      passOn();
    }
  }
}
