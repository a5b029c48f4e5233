// Leases that renew themselves, and report their loss before the group can expire them.
//
// The group never expires a lease earlier than its TTL after a renewal was sent. The client
// therefore counts from the sending of the last renewal that succeeded, on its own clocks.

import { hasCode, is, type QuorateError, reportAs } from "./error.js";
import { json } from "./http.js";
import { LEASE_GRACE, TTL_LEAST } from "./limits.js";
import { type CallOptions, check, milliseconds } from "./options.js";
import type { Session, Write } from "./session.js";
import { abortable, sleep, type Stopwatch } from "./time.js";

/** The renewals of one lease. */
export class KeepAlive {
  readonly loss = new AbortController();
  /** Aborted by a loss or a revocation. */
  readonly ended = new AbortController();
  /** The timeout of one attempt, which leaves time to try another peer. */
  readonly attemptMs: number;
  /** Runs after each renewal, and throws if the lease no longer has what it was taken for. */
  verify?: () => Promise<void>;
  /** Whether a revocation has begun. */
  isReleased = false;
  #renewed: Stopwatch;
  #revoking?: Promise<void>;
  readonly #close = () => {
    this.lose("the client was closed");
    return this.revoke();
  };

  constructor(
    readonly session: Session,
    readonly id: string,
    readonly ttlMs: number,
    sent: Stopwatch,
  ) {
    this.#renewed = sent;
    this.attemptMs = Math.min(ttlMs / 4, session.timeoutMs / 3);
  }

  /** Grants a lease and starts its renewals. */
  static async grant(session: Session, ttl: number, signal?: AbortSignal): Promise<KeepAlive> {
    return (await KeepAlive.request(session, ttl, signal)).start(signal);
  }

  /** Grants a lease that is not renewed yet. */
  static async request(session: Session, ttl: number, signal?: AbortSignal): Promise<KeepAlive> {
    const ttlMs = milliseconds("ttlMs", ttl, TTL_LEAST);
    // With an idempotency key, a retry would return a lease of unknown age.
    const reply = await session.send({ method: "POST", path: `/v1/leases?ttl=${ttlMs}ms`, signal });
    const { lease } = json<{ lease: string }>(reply, "lease");
    return new KeepAlive(session, lease, ttlMs, reply.sent);
  }

  /** Renews the lease during `work`, before `start`. The next request reports a loss. */
  async during<T>(work: Promise<T>): Promise<T> {
    const done = new AbortController();
    const renew = async () => {
      for (;;) {
        await sleep(this.#untilRenewal(), done.signal);
        await this.#renew(done.signal, Infinity);
      }
    };
    renew().catch(() => {});
    return work.finally(() => done.abort());
  }

  /** Starts the renewals. A lease whose grant was slow is first renewed once. */
  async start(signal?: AbortSignal): Promise<this> {
    if (this.#untilRenewal() <= 0) await this.#renew(signal);
    this.session.closed.throwIfAborted();
    this.session.onClose.add(this.#close);
    const lose = (error: unknown) => this.lose(error);
    this.#renewForever().catch(lose);
    this.#watchClock().catch(lose);
    return this;
  }

  /** Reads the clocks, so the result is right directly after a suspend. */
  isLost(): boolean {
    if (this.#untilLoss() <= 0) {
      const why = this.session.problem ?? "no peer responded, or this process was suspended";
      this.lose(`it was not renewed within its TTL of ${this.ttlMs} ms: ${why}`);
    }
    return this.loss.signal.aborted;
  }

  /** `before` runs first, and may fail. Concurrent calls share one revocation. */
  async revoke(signal?: AbortSignal, before?: (deadline: number) => Promise<unknown>) {
    this.isReleased = true;
    this.ended.abort();
    this.session.onClose.add(this.#close);
    this.#revoking ??= this.#revoke(before).finally(() => {
      this.#revoking = undefined;
      this.session.onClose.delete(this.#close);
    });
    await abortable(this.#revoking, signal);
  }

  async #revoke(before?: (deadline: number) => Promise<unknown>): Promise<void> {
    const deadline = performance.now() + this.session.timeoutMs;
    await before?.(deadline).catch(() => {});
    const call = { path: this.#path(), attemptMs: this.attemptMs, isCleanup: true };
    const write: Write = { mayBeApplied: false };
    try {
      await this.session.send({ method: "DELETE", ...call }, deadline, write);
    } catch (error) {
      if (hasCode(error, "lease_not_found")) return;
      if (!write.mayBeApplied && !is(error, "unavailable")) throw error;
      throw reportAs("outcome_unknown", "the lease may last until its TTL has passed", error);
    }
  }

  /** Revokes the lease in the background. If that fails, the lease expires. */
  abandon(): void {
    this.revoke().catch(() => {});
  }

  #path(): string {
    return `/v1/leases/${encodeURIComponent(this.id)}`;
  }

  #untilRenewal(): number {
    return this.ttlMs / 4 - this.#renewed.elapsed;
  }

  #untilLoss(): number {
    return this.ttlMs - Math.min(this.ttlMs / 5, LEASE_GRACE) - this.#renewed.elapsed;
  }

  lose(cause: unknown): void {
    if (this.ended.signal.aborted) return;
    const error = reportAs("lost", `lost the lease ${this.id}`, cause);
    this.session.onClose.delete(this.#close);
    this.ended.abort(error);
    this.loss.abort(error);
  }

  async #renew(signal?: AbortSignal, deadline?: number): Promise<void> {
    const { attemptMs } = this;
    const path = `${this.#path()}/keep-alive`;
    // One response of a proxy must not cost the lease.
    const call = { path, attemptMs, longestHoldMs: attemptMs, signal };
    const reply = await this.session.send({ method: "POST", ...call }, deadline);
    json<{ lease: string }>(reply, "lease");
    this.#renewed = reply.sent;
  }

  async #renewForever(): Promise<void> {
    const { signal } = this.ended;
    for (;;) {
      // Timers stand still during a suspend, so the wait has steps. It has only four, because
      // Chromium delays a longer chain of timers in a hidden tab by up to a minute.
      while (this.#untilRenewal() > 0) {
        await sleep(Math.min(this.#untilRenewal(), this.ttlMs / 16) + 1, signal);
      }
      if (this.isLost()) return;
      await this.#renew(signal, Infinity);
      await this.verify?.();
    }
  }

  async #watchClock(): Promise<void> {
    while (!this.isLost()) await sleep(Math.min(this.#untilLoss(), 1000), this.ended.signal);
  }
}

/** The part that a lease, a lock and a claim share. Until it ends, it keeps Node running. */
export class Renewed {
  readonly #alive: KeepAlive;

  /** @internal */
  constructor(alive: KeepAlive) {
    this.#alive = alive;
  }

  /**
   * Aborted on a loss, with an error of the kind `lost`, and not by a release. If renewals fail,
   * that is a fifth of the TTL, and at most 5 s, before the group can expire the lease. A
   * revocation by another client is noticed at the next renewal.
   */
  get signal(): AbortSignal {
    this.#alive.isLost();
    return this.#alive.loss.signal;
  }

  /** Waits for a loss, and returns its cause. Never settles after a release. */
  lost(): Promise<QuorateError> {
    return abortable(new Promise<never>(() => {}), this.signal).catch((it: QuorateError) => it);
  }

  /** Revokes the lease. Succeeds if it has already ended. An abort ends only the wait. */
  async release(options: CallOptions = {}): Promise<void> {
    check(options, "signal");
    await this.#alive.revoke(options.signal);
  }

  /** Like `release`, but never fails: a lease that cannot be revoked expires. */
  async [Symbol.asyncDispose](): Promise<void> {
    await this.release().catch(() => {});
  }
}

/** A lease that renews itself four times per TTL. When it ends, the group removes its keys. */
export class Lease extends Renewed {
  /** The id that `quorate lease list` shows. */
  readonly id: string;

  /** @internal */
  constructor(alive: KeepAlive) {
    super(alive);
    this.id = alive.id;
  }
}
