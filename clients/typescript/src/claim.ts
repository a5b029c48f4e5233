// The claim on a job of a work queue.

import { is } from "./error.js";
import { json } from "./http.js";
import type { Job } from "./items.js";
import { type Integer, stringify } from "./json.js";
import { KeepAlive, Renewed } from "./lease.js";
import { BACKOFF, BACKOFF_MOST, CLAIM_POLL } from "./limits.js";
import { type CallOptions, check } from "./options.js";
import type { Target } from "./target.js";
import { abortable } from "./time.js";
import type { Step } from "./transaction.js";

/** A job that this client works on. After a loss or a `release`, the job is delivered again. */
export class Claim<V> extends Renewed {
  readonly id: Integer;
  readonly value: V;
  /** How often the job has been claimed, including this time. */
  readonly deliveries: number;
  /** `ack` as a step of a transaction, whose other steps then take effect once per job. */
  readonly step: { ack(): Step };
  readonly #queue: Target;
  readonly #alive: KeepAlive;

  /** @internal */
  constructor(queue: Target, alive: KeepAlive, job: Job<V>) {
    super(alive);
    [this.#queue, this.#alive] = [queue, alive];
    [this.id, this.value, this.deliveries] = [job.id, job.value, job.deliveries];
    const ack = { op: "ack", fields: { id: job.id, lease: alive.id } };
    this.step = { ack: () => queue.step({ ...ack, convert: () => alive.abandon() }) };
  }

  /** Removes the job. Fails as `lost` if the claim has ended. Any outcome ends the claim. */
  ack(options?: CallOptions): Promise<void> {
    return this.#finish("ack", options, []);
  }

  /** Gives the job back, for after `delayMs`. Otherwise like `ack`. */
  nack(options?: CallOptions & { delayMs?: number }): Promise<void> {
    return this.#finish("nack", options, ["delayMs"]);
  }

  /**
   * Gives the job back after a failure, unless it is finished. The job waits 1 s, and the delay
   * doubles with each delivery, up to 5 minutes. Otherwise like `release`.
   */
  async fail(options: CallOptions = {}): Promise<void> {
    check(options, "signal");
    if (this.#alive.isReleased) return this.release(options);
    const { session, id: lease, attemptMs } = this.#alive;
    const delay = `${Math.min(BACKOFF * 2 ** (this.deliveries - 1), BACKOFF_MOST)}ms`;
    const body = stringify({ id: this.id, lease, delay }, "");
    const nack = { path: this.#queue.path("nack"), body, attemptMs, isCleanup: true };
    // A repeated `nack` changes nothing, so it needs no idempotency key.
    const before = (deadline: number) => session.send({ method: "POST", ...nack }, deadline);
    await this.#alive.revoke(options.signal, before);
  }

  /** Like `fail`, but never fails. A block that has not finished its job has probably thrown. */
  override async [Symbol.asyncDispose](): Promise<void> {
    await this.fail().catch(() => {});
  }

  async #finish(op: string, options: CallOptions | undefined, known: string[]): Promise<void> {
    const fields = { id: this.id, lease: this.#alive.id };
    try {
      await this.#queue.call({ op, fields, options, known });
    } finally {
      this.#alive.abandon();
    }
  }
}

/** Waits for a job and claims it. Once the client has reached a peer, it outlasts any outage. */
export async function claim<V>(queue: Target, ttlMs: number, signal?: AbortSignal) {
  const free = queue.session.reserveConnection();
  try {
    // The first request does not wait, so that a wrong address or kind is reported at once.
    for (let waitMs = 0; ; waitMs = CLAIM_POLL) {
      try {
        const path = `${queue.path("available")}?missing=empty&wait=${waitMs}ms`;
        const reply = await queue.session.send({ method: "GET", path, waitMs, signal });
        const available = json<{ result: number }>(reply, "result").result;
        const claimed = available ? await tryClaim<V>(queue, ttlMs, signal) : undefined;
        if (claimed) return claimed;
      } catch (error) {
        signal?.throwIfAborted();
        // A job that was claimed without a response comes back when its lease is revoked.
        const mayPass = is(error, "unavailable", "outcome_unknown", "lost");
        if (!mayPass || !queue.session.hasReachedPeer) throw error;
      }
    }
  } finally {
    free();
  }
}

async function tryClaim<V>(queue: Target, ttlMs: number, signal?: AbortSignal) {
  const take = async () => {
    // A lease that came with the job could not be renewed until the whole job had arrived, which on
    // a thin link takes longer than the TTL.
    const alive = await KeepAlive.request(queue.session, ttlMs, signal);
    try {
      const claiming = queue.call({ op: "claim", fields: { lease: alive.id } });
      const job = (await alive.during(claiming)) as Job<V> | undefined;
      if (job) return new Claim(queue, await alive.start(), job);
    } catch (error) {
      alive.abandon();
      throw error;
    }
    alive.abandon();
    return undefined;
  };
  // The write continues after an abort, so that its job is given back at once.
  const taking = take();
  return abortable(taking, signal).catch((error: unknown) => {
    taking.then((late) => late?.release()).catch(() => {});
    throw error;
  });
}
