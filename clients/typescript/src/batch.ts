// One `POST /v1/batch`: builds the request, and gives each attempt its part of the response.

import { concat, toText } from "./bytes.js";
import { foreign, QuorateError } from "./error.js";
import { exchange, type Failure, failureOf, type Reply, type Request } from "./http.js";
import { BATCH_BYTES, BATCH_OPERATIONS, RESPONSE_BYTES } from "./limits.js";
import { onAbort, Stopwatch } from "./time.js";
import type { Patience } from "./transfer.js";
import type { Route } from "./transport.js";

/** The status of an operation that has changed nothing, and needs a request of its own. */
const SEND_ALONE = 421;
const LINE_FEED = 10;

const encoder = new TextEncoder();

/** The result of an attempt, or `undefined` if the attempt needs a request of its own. */
type Outcome = Reply | Failure | undefined;

interface Operation {
  message: Message;
  patience: Patience;
  /** Ends an attempt that has less time than the batch. */
  timer?: ReturnType<typeof setTimeout>;
  end(outcome: Outcome): void;
}

/** What a batch shows of its route: it works, it is refused, or its response is missing. */
export type Verdict = "served" | "refused" | "lost";

/** The request of one operation. Its head is ASCII. */
export class Message {
  readonly head: string;
  readonly body: Uint8Array;

  constructor({ method, path, headers = {}, body = "" }: Request) {
    this.body = typeof body === "string" ? encoder.encode(body) : body;
    this.head = `${method} ${path} ${this.body.length}\n`;
    for (const [name, value] of Object.entries(headers)) {
      if (name !== "authorization") this.head += `${name}: ${value}\n`;
    }
    this.head += "\n";
  }

  get size(): number {
    return this.head.length + this.body.length + 1;
  }
}

/** Attempts with one token. */
export class Batch {
  readonly #began = new Stopwatch();
  readonly #waiting = new Set<Operation>();
  readonly #abandoned = new AbortController();
  #size = 0;
  /** The operations by their index, once the batch has left. */
  #sent?: Operation[];
  /** The part of the response that is not a whole message yet, and the bytes that it lacks. */
  #received: Uint8Array[] = [];
  #missing = 0;

  constructor(
    readonly authorization: string | undefined,
    readonly report: (verdict: Verdict) => void,
  ) {}

  hasRoom(message: Message): boolean {
    return this.#waiting.size < BATCH_OPERATIONS && this.#size + message.size <= BATCH_BYTES;
  }

  /** Adds an attempt. One that is aborted before the batch leaves is never sent. */
  add(message: Message, patience: Patience, signal?: AbortSignal): Promise<Outcome> {
    return new Promise((resolve, reject) => {
      const end = (outcome: Outcome) => {
        this.#waiting.delete(operation);
        clearTimeout(operation.timer);
        unsubscribe();
        resolve(outcome);
      };
      const operation: Operation = { message, patience, end };
      this.#waiting.add(operation);
      this.#size += message.size;
      const unsubscribe = onAbort(signal, () => {
        this.#waiting.delete(operation);
        clearTimeout(operation.timer);
        if (this.#sent && this.#waiting.size === 0) this.#abandoned.abort();
        reject(signal?.reason as Error);
      });
    });
  }

  /** Ends every attempt. Never rejects. */
  async send(route: Route): Promise<void> {
    this.#sent = [...this.#waiting];
    let outcome: Outcome;
    if (this.#sent.length > 1) {
      // Only an abort rejects, and then no attempt is left.
      const ended = await this.#exchange(route).catch(() => undefined);
      if (!ended) return;
      if (this.#waiting.size === 0) return this.report("error" in ended ? "lost" : "served");
      // Single requests would only add to the load of a busy peer.
      if ("error" in ended && isBusy(ended)) outcome = ended;
      else {
        outcome = withoutResponse(ended);
        this.report(outcome ? "lost" : "refused");
      }
    }
    for (const operation of this.#waiting) operation.end(outcome);
  }

  async #exchange(route: Route): Promise<Reply | Failure> {
    const headers: Record<string, string> = { "content-type": "application/octet-stream" };
    if (this.authorization) headers.authorization = this.authorization;
    const request: Request = {
      method: "POST",
      path: "/v1/batch",
      headers,
      body: this.#encode(),
      signal: this.#abandoned.signal,
      onChunk: (chunk) => this.#receive(route.peer, chunk),
    };
    let hasProgressed = false;
    const onProgress = () => void (hasProgressed = true);
    const responseMs = this.#startTimers(route.peer);
    // The batch gets no longer silence, so a hung peer is left as soon as without a batch.
    const ended = await exchange(route, request, { responseMs, onProgress });
    if (hasProgressed) this.#waiting.forEach((operation) => operation.patience.onProgress?.());
    return ended;
  }

  /** Returns the longest time of any attempt, and starts a timer for each with less. */
  #startTimers(peer: string): number {
    const longest = Math.max(...[...this.#waiting].map(({ patience }) => patience.responseMs));
    for (const operation of this.#waiting) {
      const { responseMs } = operation.patience;
      if (responseMs === longest) continue;
      operation.timer = setTimeout(() => {
        const error = new QuorateError("unavailable", `${peer} did not respond in time`);
        operation.end({ error, mayBeApplied: true, timedOut: true });
      }, responseMs);
    }
    return longest;
  }

  #encode(): Uint8Array<ArrayBuffer> {
    const bytes = new Uint8Array(this.#size);
    let at = 0;
    for (const { message } of this.#waiting) {
      encoder.encodeInto(message.head, bytes.subarray(at));
      bytes.set(message.body, at + message.head.length);
      at += message.size;
      bytes[at - 1] = LINE_FEED;
    }
    return bytes.subarray(0, at);
  }

  /** Passes on each message that `chunk` completes. */
  #receive(peer: string, chunk: Uint8Array): void {
    this.#received.push(chunk);
    this.#missing -= chunk.length;
    if (this.#missing > 0) return;
    let rest = concat(this.#received);
    for (let start = bodyStart(rest); start; start = bodyStart(rest)) {
      const head = toText(rest.subarray(0, start));
      const [, index = -1, status = 0, length = 0] = (/^(\d+) (\d+) (\d+)\n/.exec(head) ?? []).map(
        Number,
      );
      const operation = this.#sent?.[index];
      if (!operation || length > RESPONSE_BYTES) throw foreign("it is not that of a batch");
      const end = start + length;
      this.#missing = end + 1 - rest.length;
      if (this.#missing > 0) break;
      const cursor = /\nquorate-cursor: (.*)/.exec(head)?.[1];
      const body = rest.slice(start, end);
      if (status === 200) operation.end({ peer, sent: this.#began, cursor, body });
      else if (status !== SEND_ALONE) {
        const retryAfter = /\nretry-after: (.*)/.exec(head)?.[1];
        operation.end({ ...failureOf(status, body, cursor), retryAfter });
      } else {
        this.report("refused");
        operation.end(undefined);
      }
      rest = rest.subarray(end + 1);
    }
    if (this.#missing <= 0 && rest.length > BATCH_BYTES) throw foreign("it is not that of a batch");
    this.#received = [rest];
  }
}

/** A proxy's error without `Retry-After` may also mean that it blocks the route. */
function isBusy({ error, retryAfter }: Failure): boolean {
  return error.kind === "unavailable" && !!(retryAfter ?? error.code);
}

/** Returns the position after the first empty line, if there is one. */
function bodyStart(bytes: Uint8Array): number | undefined {
  for (let at = bytes.indexOf(LINE_FEED); at >= 0; at = bytes.indexOf(LINE_FEED, at + 1)) {
    if (bytes[at + 1] === LINE_FEED) return at + 2;
  }
  return undefined;
}

/** Returns the outcome of the operations that the batch's request has left without a response. */
function withoutResponse(ended: Reply | Failure): Outcome {
  const failure: Failure =
    "error" in ended
      ? ended
      : { error: foreign("it lacks an operation of the batch"), mayBeApplied: true };
  if (!failure.mayBeApplied && !failure.timedOut) return undefined;
  // Whatever has failed, a retry without a batch may succeed.
  return { ...failure, error: new QuorateError("unavailable", failure.error.message) };
}
