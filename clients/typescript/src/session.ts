// Requests that are repeated on the best available peer, and the idempotency keys of writes.

import { Acknowledger } from "./acknowledger.js";
import { Backoff } from "./backoff.js";
import { Batcher } from "./batcher.js";
import {
  DECIDED,
  hasCode,
  invalid,
  is,
  needsOtherVersion,
  QuorateError,
  reportAs,
} from "./error.js";
import {
  exchange,
  type Failure,
  json,
  type Reply,
  type Request,
  sizeOf,
  withQuery,
} from "./http.js";
import {
  BROWSER_CONNECTIONS,
  CALLS,
  KEY_WINDOW,
  LARGE_REQUEST,
  OVERTIME,
  PEER_SHARE,
} from "./limits.js";
import { nonce } from "./nonce.js";
import { type Choice, survey } from "./survey.js";
import { abortable, onAbort, sleep, within, withSignals } from "./time.js";
import type { Route, Transport } from "./transport.js";

export interface Call extends Request {
  /** How long a peer may take for one attempt. By default, a third of the client's timeout. */
  attemptMs?: number;
  /** How long the request asks the peer to wait. */
  waitMs?: number;
  /** Whether the request frees something, and so continues while the client closes. */
  isCleanup?: boolean;
  /** Runs whenever the transfer of an attempt makes progress. */
  onProgress?: () => void;
  /** Returns true for a failure that the caller retries by itself, with longer pauses. */
  givesUp?: (error: QuorateError) => boolean;
  /** Learns of a `Retry-After`. */
  backoff?: Backoff;
  /** The longest `Retry-After` that counts in full. */
  longestHoldMs?: number;
  /** The credentials of every attempt. By default, each attempt takes the current ones. */
  credentials?: Credentials;
}

interface Credentials {
  readonly token?: string;
}

interface Registration {
  id: string;
  /** A registration belongs to the token that created it. */
  credentials: Credentials;
  last: number;
  /** The sequence numbers of the writes in progress, in ascending order. */
  open: Set<number>;
  acknowledger: Acknowledger;
  /** Whether a slow write has used up the window. The last write then releases the registration. */
  isRetired?: boolean;
}

/** What the attempts of one write share. */
export interface Write {
  key?: () => string;
  nonce?: string;
  acknowledger?: Acknowledger;
  mayBeApplied: boolean;
}

/** The refusals after which a registration has expired, or is used by a copy of this process. */
const UNUSABLE = ["client_expired", "name_in_use", "answer_dropped"];

function hasRoom({ open, last, isRetired }: Registration): boolean {
  const [lowest = Infinity] = open;
  return !isRetired && last + 1 - lowest < KEY_WINDOW;
}

/** The token of a signed-in user ends in `.USER`. */
export function userOf(token = ""): string | undefined {
  return /^qt_\w+\.(.+)$/.exec(token)?.[1];
}

/** As `userOf`, but a later owner of a removed user's name has `/NUMBER` after it. */
export function ownerOf(token = ""): string | undefined {
  const owner = /^qt_[^_.]+_(\w+)\./.exec(token)?.[1];
  return owner ? `${userOf(token)}/${owner}` : userOf(token);
}

const left = (deadline: number) => Math.max(deadline - performance.now(), OVERTIME);

/** A client's connection to whichever peer of its group is available. */
export class Session {
  /** Listeners that learn of a peer that has let a request time out, and when that was sent. */
  readonly onTimeout = new Set<(peer: string, sent: number) => void>();
  /** Runs when a peer has refused the token as invalid. */
  onInvalidToken?: () => void;
  /** The cause of the last failed attempt, until one succeeds. */
  problem?: string;
  /** Whether a peer has ever answered. Until then, a failure may be that of a wrong address. */
  hasReachedPeer = false;
  /** The work that `close` starts and awaits. */
  readonly onClose = new Set<() => Promise<void>>();
  readonly #closed = new AbortController();
  #closing?: Promise<void>;
  readonly #transport?: Transport;
  #addresses: readonly string[] = [];
  readonly #isBrowser: boolean;
  #credentials: Credentials;
  readonly #tokenListeners = new Set<() => void>();
  /** The open copies of the user's data. */
  #copies = 0;
  readonly #hasSixConnections: boolean;
  readonly #queued = new Set<() => void>();
  readonly #batchers = new Map<string, Batcher>();
  #freeCalls: number;
  #waits = 0;
  /** The error of the last call that has run out of time. */
  #outage?: QuorateError;
  #genesis?: string;
  #peer?: string;
  #failed?: string;
  #survey?: Promise<string>;
  #registration?: Registration;
  #registering?: Promise<void>;

  constructor(
    peers: string[] | Transport,
    readonly timeoutMs: number,
    token?: string,
  ) {
    if (Array.isArray(peers)) this.#addresses = peers;
    else this.#transport = peers;
    this.#credentials = { token };
    this.#isBrowser = globalThis.navigator?.userAgent?.startsWith("Mozilla") ?? false;
    // An HTTPS address may be a proxy with HTTP/2, which has no such limit.
    this.#hasSixConnections =
      this.#isBrowser && this.#addresses.some((peer) => peer.startsWith("http:"));
    this.#freeCalls = this.#hasSixConnections ? BROWSER_CONNECTIONS : CALLS;
  }

  /** Aborted when the client begins to close. */
  get closed(): AbortSignal {
    return this.#closed.signal;
  }

  /** The current peers. */
  get peers(): readonly string[] {
    return this.#transport?.peers ?? this.#addresses;
  }

  /** Whether the requests take connections that all windows of a browser share. */
  get usesBrowserConnections(): boolean {
    return this.#isBrowser && !this.#transport;
  }

  route(peer: string): Route {
    return { peer, transport: this.#transport };
  }

  setAddresses(addresses: readonly string[]): void {
    if (this.#transport) throw invalid("this client's transport finds the peers by itself");
    this.#addresses = addresses;
    if (this.#peer && !addresses.includes(this.#peer)) this.fail(this.#peer);
  }

  /** The peer in use. */
  get peer(): string | undefined {
    return this.#peer;
  }

  /** The signed-in user whom the token names. */
  get user(): string | undefined {
    return userOf(this.#credentials.token);
  }

  /** Replaces the token. The next write registers anew, and the previous registration expires. */
  setToken(token: string): void {
    if (this.#copies > 0 && ownerOf(token) !== ownerOf(this.#credentials.token)) {
      throw invalid("the token is another user's: close this user's Live, and then open a new one");
    }
    if (token !== this.#credentials.token) this.#credentials = { token };
    for (const listener of [...this.#tokenListeners]) listener();
  }

  /** Keeps the user from changing until `closed`, and returns that user's name for `storage`. */
  bindUser(closed: AbortSignal, storage?: string): string | undefined {
    this.#copies += 1;
    onAbort(closed, () => (this.#copies -= 1));
    const user = ownerOf(this.#credentials.token);
    return storage && user ? `${storage}/user/${user}` : storage;
  }

  /** Calls `listener` after each `setToken`. Returns a function that unsubscribes. */
  onToken(listener: () => void): () => void {
    this.#tokenListeners.add(listener);
    return () => void this.#tokenListeners.delete(listener);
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
      const write: Write = { mayBeApplied: false };
      // The CORS preflight of release 0.1.2 does not allow the header.
      if (!this.#isBrowser) write.nonce = nonce();
      for (;;) {
        const client = await this.#registered(deadline, call.signal);
        const { credentials } = client;
        if (!hasRoom(client)) {
          client.isRetired = true;
          if (this.#registration === client) this.#registration = undefined;
          continue;
        }
        const sequence = ++client.last;
        client.open.add(sequence);
        // The group forgets the results below the lowest number that may still be retried.
        write.key = () => `${client.id}/${sequence}/${client.open.values().next().value}`;
        write.acknowledger = client.acknowledger;
        let reply: Reply | undefined;
        try {
          reply = await this.send({ ...call, credentials }, deadline, write);
          return convert(reply);
        } catch (error) {
          call.signal?.throwIfAborted();
          if (DECIDED.some((code) => hasCode(error, code))) throw error;
          const isUnusable =
            UNUSABLE.some((code) => hasCode(error, code)) || this.#isOutdated(credentials, error);
          if (isUnusable && this.#registration === client) this.#registration = undefined;
          // Under a new key, a write that may have been applied could be applied twice.
          if (write.mayBeApplied || is(error, "outcome_unknown")) {
            const context =
              "the write may or may not have been applied: only its last attempt ended as follows";
            throw reportAs("outcome_unknown", context, error);
          }
          if (!isUnusable || performance.now() >= deadline) throw error;
        } finally {
          client.open.delete(sequence);
          if (client.isRetired && client.open.size === 0) void this.#release(client);
          else client.acknowledger.count(reply?.body.length ?? 0);
        }
      }
    });
  }

  /** Repeats a request until a peer serves or refuses it, or `deadline` has passed. */
  send(call: Call, deadline?: number, write?: Write): Promise<Reply> {
    const end = deadline ?? performance.now() + this.timeoutMs + (call.waitMs ?? 0);
    const closed = call.isCleanup ? undefined : this.closed;
    // A signal of its own would be a large part of a batched call's cost.
    if (!call.signal) return this.#repeat({ ...call, signal: closed }, end, write);
    const sources = [call.signal, closed];
    return withSignals(sources, (signal) => this.#repeat({ ...call, signal }, end, write));
  }

  async #repeat(call: Call, deadline: number, write?: Write): Promise<Reply> {
    let isExtended = false;
    let refusal: QuorateError | undefined;
    const backoff = new Backoff();
    for (;;) {
      call.signal?.throwIfAborted();
      const began = performance.now();
      const credentials = this.#credentials;
      let hasProgressed = false;
      const onProgress = () => void (hasProgressed = true);
      try {
        const peer = this.#peer ?? (await within(left(deadline), this.#choose(), call.signal));
        if (!peer) throw new QuorateError("unavailable", this.problem ?? "no peer responded");
        const heldUntil = backoff.heldUntil(peer);
        if (refusal && heldUntil > performance.now()) {
          await sleep(Math.min(heldUntil, deadline) - performance.now(), call.signal);
          if (heldUntil >= deadline) throw refusal;
        }
        return await this.sendTo(peer, { ...call, onProgress, backoff }, deadline, write);
      } catch (error) {
        call.signal?.throwIfAborted();
        if (!call.credentials && this.#isOutdated(credentials, error)) continue;
        // The peers of the client's own history may come back.
        const mayPass = is(error, "unavailable") || (is(error, "split_brain") && !!this.#genesis);
        if (!mayPass || call.givesUp?.(error)) throw error;
        // A peer without a leader refuses a stored token even for its status.
        if (error.code) this.hasReachedPeer = true;
        this.problem = error.message;
        const now = performance.now();
        // A slow transfer must leave time for a failover. A peer that breaks off every transfer
        // must not hold the call for ever.
        if (hasProgressed && !isExtended && error.kind === "unavailable") {
          isExtended = true;
          deadline += now - began;
        }
        // An error without a code did not come from the peer.
        const hasStopped = !hasProgressed && (!error.code || error.code === "stopping");
        if (!(hasStopped && this.peers.length > 1 && backoff.skipsPause())) {
          const pause =
            hasProgressed || sizeOf(call) >= LARGE_REQUEST
              ? backoff.nextTransfer(deadline - now)
              : backoff.next(now - began, deadline - now);
          await sleep(pause, call.signal);
        }
        if (performance.now() >= deadline) throw error;
        refusal = error;
      }
    }
  }

  /** Makes one attempt. */
  async sendTo(peer: string, call: Call, deadline: number, write?: Write): Promise<Reply> {
    const { attemptMs = this.timeoutMs / 3, waitMs = 0 } = call;
    // The peer's own timeout comes first, because its response says whether anything changed.
    const peerMs = Math.ceil(Math.min(attemptMs, left(deadline - waitMs) * PEER_SHARE));
    const path = withQuery(call.path, { timeout_ms: String(peerMs) });
    const headers = this.#headers(call);
    if (write?.key) headers["quorate-request"] = write.key();
    if (write?.nonce) headers["quorate-nonce"] = write.nonce;
    const responseMs = peerMs / PEER_SHARE + waitMs;
    const patience = { responseMs, silenceMs: this.timeoutMs, onProgress: call.onProgress };
    const [request, sent] = [{ ...call, path, headers }, performance.now()];
    const batcher = this.#batcher(peer);
    const reply = await batcher.exchange(request, patience).catch((reason: unknown) => {
      // A caller whose signal fires before an attempt times out must also leave a hung peer.
      this.fail(peer);
      if (write) write.mayBeApplied = true;
      throw reason;
    });
    const failure: Partial<Failure> = "error" in reply ? reply : { mayBeApplied: true };
    if (write && failure.mayBeApplied) write.mayBeApplied = true;
    const error = this.#otherHistory(peer, reply.cursor?.split("/")[0]) ?? failure.error;
    if (!error) {
      this.problem = undefined;
      return reply as Reply;
    }
    if ("stream" in reply) reply.stream?.cancel().catch(() => {});
    if (error.code === "unauthorized") this.onInvalidToken?.();
    if (failure.timedOut) this.onTimeout.forEach((listener) => listener(peer, sent));
    call.backoff?.hold(peer, failure.retryAfter, call.longestHoldMs);
    // The group may lack room for the result.
    if (error.code === "busy") write?.acknowledger?.request();
    // A peer that does not know the client may have restarted in another history.
    if (error.code === "client_expired" || is(error, "unavailable", "split_brain")) this.fail(peer);
    // A survey prefers fast peers, and might never reach one with the right version.
    if (needsOtherVersion(error)) {
      this.#peer = this.peers[Math.floor(Math.random() * this.peers.length)];
    }
    throw error;
  }

  /** Ends all calls, awaits `onClose`, and releases the registration. Never rejects. */
  close(): Promise<void> {
    this.#closing ??= this.#close().then(() => this.#transport?.close().catch(() => {}));
    return this.#closing;
  }

  async #close(): Promise<void> {
    const client = this.#registration?.open.size === 0 ? this.#registration : undefined;
    this.#closed.abort(invalid("the client is closed; create a new one"));
    await Promise.allSettled([...this.onClose].map((work) => work()));
    if (client) await this.#release(client);
  }

  #acknowledge({ id, credentials, last, open }: Registration): Promise<Reply> {
    const body = JSON.stringify({ last, open: [...open] });
    return this.send({ method: "POST", path: `/v1/clients/${encodeURI(id)}`, body, credentials });
  }

  /** One attempt is enough, because a registration that is not released expires. */
  async #release(client: Registration): Promise<void> {
    const peer = this.#peer ?? this.#failed;
    if (!peer) return;
    const call = { method: "DELETE", path: `/v1/clients/${encodeURI(client.id)}` } as const;
    await this.sendTo(peer, { ...call, credentials: client.credentials }, 0).catch(() => {});
  }

  /** Makes the next request choose a peer anew, unless another request has replaced `peer`. */
  fail(peer: string): void {
    if (this.#peer === peer) [this.#peer, this.#failed] = [undefined, peer];
  }

  /** Returns true if `error` is the refusal of a token that has been replaced since. */
  #isOutdated(credentials: Credentials, error: unknown): boolean {
    return credentials !== this.#credentials && is(error, "unauthorized");
  }

  #batcher(peer: string): Batcher {
    let batcher = this.#batchers.get(peer);
    if (!batcher) {
      for (const known of this.#batchers.keys()) {
        if (!this.peers.includes(known)) this.#batchers.delete(known);
      }
      batcher = new Batcher(this.route(peer));
      this.#batchers.set(peer, batcher);
    }
    return batcher;
  }

  #headers(call: Partial<Call>): Record<string, string> {
    const headers = { ...call.headers };
    const { token } = call.credentials ?? this.#credentials;
    if (token) headers.authorization = `Bearer ${token}`;
    if (typeof call.body === "string") headers["content-type"] = "application/json";
    return headers;
  }

  /** Reads from `peer` once, without any effect on the choice of a peer. */
  ask(peer: string, path: string, signal: AbortSignal): Promise<Reply | Failure> {
    const request = { method: "GET", path, headers: this.#headers({}), signal } as const;
    return exchange(this.route(peer), request, { responseMs: this.timeoutMs / 2 });
  }

  /** Chooses a peer. Concurrent requests share one survey. */
  #choose(): Promise<string> {
    const ask = (peer: string, signal: AbortSignal) => this.ask(peer, "/v1/status", signal);
    const take = ({ peer, genesis }: Choice) => {
      this.hasReachedPeer = true;
      const error = this.#otherHistory(peer, genesis);
      if (error) throw error;
      return (this.#peer = peer);
    };
    const last = this.#failed ? { peer: this.#failed, genesis: this.#genesis } : undefined;
    const run = async (): Promise<string> => {
      const credentials = this.#credentials;
      try {
        const choice = await survey(this.peers, ask, last);
        // The peers may have been replaced meanwhile.
        return this.peers.includes(choice.peer) ? take(choice) : run();
      } catch (error) {
        // A request with the new token may have joined this survey.
        if (this.#isOutdated(credentials, error)) return run();
        if (hasCode(error, "unauthorized")) this.onInvalidToken?.();
        throw error;
      }
    };
    return (this.#survey ??= run().finally(() => (this.#survey = undefined)));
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

  /** Returns the registration. Concurrent writes share one request for it. */
  async #registered(deadline: number, signal?: AbortSignal): Promise<Registration> {
    while (this.#registration?.credentials !== this.#credentials) {
      signal?.throwIfAborted();
      this.#registering ??= this.#register(deadline, signal).finally(() => {
        this.#registering = undefined;
      });
      await abortable(this.#registering, signal).catch((error: unknown) => {
        signal?.throwIfAborted();
        // The request may have had the earlier deadline of another write.
        if (!is(error, "unavailable") || performance.now() >= deadline) throw error;
      });
    }
    return this.#registration;
  }

  /** A registration whose response is lost is never used, and expires. */
  async #register(deadline: number, signal?: AbortSignal): Promise<void> {
    const credentials = this.#credentials;
    try {
      const body = JSON.stringify({ acknowledges: true });
      const call = { method: "POST", path: "/v1/clients", body, signal, credentials } as const;
      const reply = await this.send(call, deadline);
      const id = json<{ client: string }>(reply, "client").client;
      const acknowledger = new Acknowledger(() => this.#acknowledge(client));
      const client: Registration = { id, credentials, last: 0, open: new Set(), acknowledger };
      this.#registration = client;
    } catch (error) {
      // After an abort, another write that waits for the registration requests it again.
      if (!signal?.aborted && !this.#isOutdated(credentials, error)) throw error;
    }
  }

  /** Limits the calls in progress. A timeout starts with the turn, so any burst can succeed. */
  async #inTurn<T>(signal: AbortSignal | undefined, run: (deadline: number) => Promise<T>) {
    signal?.throwIfAborted();
    const outage = this.#outage;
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
    const deadline = performance.now() + this.timeoutMs;
    try {
      // Otherwise each queued call would add its own timeout to the wait of the others.
      if (this.#outage === outage) return await run(deadline);
      const why = this.problem ?? "run `quorate status`";
      throw new QuorateError("unavailable", `the call timed out behind earlier calls: ${why}`);
    } catch (error) {
      const isOutage = is(error, "unavailable", "outcome_unknown", "split_brain");
      if (isOutage && !needsOtherVersion(error) && performance.now() >= deadline) {
        this.#outage = error;
      }
      throw error;
    } finally {
      passOn();
    }
  }
}
