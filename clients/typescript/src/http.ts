// One HTTP exchange with one peer.

import { type Bytes, concat, percentEncode, toText } from "./bytes.js";
import { foreign, invalid, QuorateError, refusal } from "./error.js";
import { isPlain, parse } from "./json.js";
import { RESPONSE_BYTES } from "./limits.js";
import { onAbort, Stopwatch } from "./time.js";
import { type Patience, Transfer } from "./transfer.js";
import { fetchFrom, type Route } from "./transport.js";

export interface Request {
  method: "GET" | "POST" | "PUT" | "DELETE";
  /** The path and the query. */
  path: string;
  headers?: Record<string, string>;
  /** A string is JSON. */
  body?: string | Uint8Array<ArrayBuffer>;
  signal?: AbortSignal;
  /** Whether the caller reads the body of a successful response from `stream`. */
  isStream?: boolean;
  /** Takes the body of a successful response as it arrives. May throw a `QuorateError`. */
  onChunk?: (chunk: Uint8Array) => void;
}

export interface Reply {
  peer: string;
  /** The time since the request was sent. */
  sent: Stopwatch;
  cursor?: string;
  /** The header `Quorate-Representation` of a stream. */
  representation?: string;
  body: Uint8Array;
  stream?: ReadableStreamDefaultReader<Uint8Array>;
}

export interface Failure {
  error: QuorateError;
  cursor?: string;
  mayBeApplied: boolean;
  timedOut?: boolean;
  /** The header `Retry-After`. */
  retryAfter?: string;
}

/** Returns the base URL for `HOST:PORT` or a URL. An error omits the text, which may be secret. */
export function parseAddress(address: string, at: number): string {
  // As a host name, the string would reach a name server and every error message. No label of a
  // real name is this long.
  if (/qconnect[a-z2-7]{56}/i.test(address)) {
    throw invalid(`address ${at + 1} is a connection string: pass it to byKey of quorate-by-key`);
  }
  try {
    const url = new URL(address.includes("://") ? address : `http://${address}`);
    const hasExtras = url.username || url.password || url.search || url.hash;
    if (/^https?:$/.test(url.protocol) && !hasExtras && !address.startsWith("/")) {
      return url.origin + url.pathname.replace(/\/+$/, "");
    }
  } catch {
    // The error below covers every cause.
  }
  throw invalid(`address ${at + 1} is invalid: use http[s]://HOST[:PORT], without a user or query`);
}

/** Appends the parameters that are defined. */
export function withQuery(path: string, query: Record<string, unknown>): string {
  for (const [name, value] of Object.entries(query) as [string, Bytes | undefined][]) {
    if (value === undefined) continue;
    path += `${path.includes("?") ? "&" : "?"}${name}=${percentEncode(value, name)}`;
  }
  return path;
}

/** Parses a response, which must be an object with the field `required`. */
export function json<T>(reply: Reply, required: keyof T & string): T {
  const body = parse<T>(toText(reply.body));
  if (!isPlain(body) || !(required in body)) throw foreign(`it has no field ${required}`);
  return body;
}

/** Returns the bytes to send, apart from the headers. */
export function sizeOf({ path, body = "" }: Request): number {
  return path.length + (typeof body === "string" ? new TextEncoder().encode(body) : body).length;
}

/** Sends a request once. Rejects only if the request's signal is aborted. */
export async function exchange(
  route: Route,
  request: Request,
  patience: Patience,
): Promise<Reply | Failure> {
  const { peer } = route;
  const { method, path, body, headers, signal } = request;
  const [attempt, sent] = [new AbortController(), new Stopwatch()];
  const transfer = new Transfer(route, sizeOf(request), patience, () => attempt.abort());
  const unsubscribe = onAbort(signal, () => attempt.abort());
  try {
    const options = { method, path, body, headers, signal: attempt.signal };
    const response = await fetchFrom(route, options);
    transfer.onHead();
    const { status } = response;
    const cursor = response.headers.get("quorate-cursor") ?? undefined;
    const stream = response.body?.getReader();
    if (status === 200 && request.isStream) {
      const representation = response.headers.get("quorate-representation") ?? undefined;
      return { peer, sent, cursor, representation, body: new Uint8Array(), stream };
    }
    const chunks: Uint8Array[] = [];
    const onChunk = status === 200 && request.onChunk ? request.onChunk : collectInto(chunks);
    await readAll(stream, (chunk) => {
      transfer.onBytes(chunk.length, status === 200);
      onChunk(chunk);
    });
    const bytes = concat(chunks);
    if (status === 200) return { peer, sent, cursor, body: bytes };
    const retryAfter = response.headers.get("retry-after") ?? undefined;
    return { ...failureOf(status, bytes, cursor), retryAfter };
  } catch (error) {
    signal?.throwIfAborted();
    if (error instanceof QuorateError) return { error, mayBeApplied: true };
    if (!attempt.signal.aborted) return unreachable(route, error as Error);
    // A transport knows that it was still dialing, and through what.
    const wasSent = (error as { wasSent?: boolean } | undefined)?.wasSent !== false;
    const detail = wasSent ? "" : ` (${(error as Error).message})`;
    const message = `${peer} did not respond within ${transfer.silentMs} ms${detail}`;
    const failure = new QuorateError("unavailable", message);
    return { error: failure, mayBeApplied: wasSent, timedOut: true };
  } finally {
    transfer.end();
    unsubscribe();
  }
}

/** Converts an error response. */
export function failureOf(status: number, body: Uint8Array, cursor?: string): Failure {
  const error = refusal(status, toText(body));
  // A proxy may answer with a server error after it has forwarded the request.
  const isDeclined = (status >= 400 && status < 500) || (status !== 504 && !!error.code);
  return { error, cursor, mayBeApplied: !isDeclined };
}

function collectInto(chunks: Uint8Array[]): (chunk: Uint8Array) => void {
  let size = 0;
  return (chunk) => {
    chunks.push(chunk);
    size += chunk.length;
    if (size > RESPONSE_BYTES) throw foreign(`it is longer than ${RESPONSE_BYTES} bytes`);
  };
}

async function readAll(stream: Reply["stream"], onChunk: (chunk: Uint8Array) => void) {
  for (let read = await stream?.read(); read?.value; read = await stream?.read()) {
    try {
      onChunk(read.value);
    } catch (error) {
      await stream?.cancel();
      throw error;
    }
  }
}

/** Node names the cause of a failed `fetch`. A browser does not, and may have sent the request. */
function unreachable({ peer, transport }: Route, error: Error & { wasSent?: boolean }): Failure {
  if (transport) {
    const failure = new QuorateError("unavailable", `${peer} is unreachable: ${error.message}`);
    return { error: failure, mayBeApplied: error.wasSent !== false };
  }
  const cause = error.cause as { code?: string; syscall?: string; message?: string } | undefined;
  const wasNotSent =
    ["connect", "getaddrinfo"].includes(cause?.syscall ?? "") ||
    ["ECONNREFUSED", "UND_ERR_CONNECT_TIMEOUT"].includes(cause?.code ?? "");
  const isOwn = new URL(peer).origin === globalThis.location?.origin;
  const hint = isOwn
    ? ""
    : " (a page of another origin needs the server's `--http-allow-origin`)";
  const why = cause ? cause.message || cause.code : error.message + hint;
  const message = `${peer} is unreachable: ${why}`;
  return { error: new QuorateError("unavailable", message), mayBeApplied: !wasNotSent };
}
