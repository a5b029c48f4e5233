// One request to a member, with the behaviour of `fetch`.

import type { Transport } from "quorate";
import type { Response as Incoming } from "./dialer.js";
import type { Member } from "./member.js";

export type Request = Parameters<Transport["fetch"]>[1];

/** `Response` refuses a body with these statuses. */
const WITHOUT_BODY = [204, 205, 304];

/** Returns the error of a request that no member can have received. */
export function notSent(message: string): Error {
  return Object.assign(new Error(message), { wasSent: false });
}

/** Sends a request. Calls `onEnd` once, when the request has failed or its body has ended. */
export async function exchange(
  member: Member,
  request: Request,
  onEnd?: () => void,
): Promise<Response> {
  const { method, path, headers = {}, body = "", signal } = request;
  let end = () => {};
  const ended = new Promise<void>((resolve) => (end = () => resolve()));
  signal.addEventListener("abort", end);
  void ended.then(() => {
    signal.removeEventListener("abort", end);
    onEnd?.();
  });
  try {
    signal.throwIfAborted();
    const stream = await member.open(ended).catch((error: Error) => {
      throw notSent(error.message);
    });
    const bytes = typeof body === "string" ? new TextEncoder().encode(body) : body;
    // `fetch` escapes a path in the same way.
    const { pathname, search } = new URL(`http://localhost${path}`);
    const pairs = JSON.stringify(Object.entries(headers));
    const incoming = await stream.send(method, pathname + search, pairs, bytes);
    member.onResponse();
    const status = incoming.status();
    const head = { status, headers: JSON.parse(incoming.headers()) as [string, string][] };
    if (method !== "HEAD" && !WITHOUT_BODY.includes(status)) {
      return new Response(bodyOf(incoming, ended, end), head);
    }
    incoming.free();
    end();
    return new Response(null, head);
  } catch (error) {
    end();
    throw error;
  }
}

/** Reads only on demand, so that QUIC's flow control limits what an unread watch buffers. */
function bodyOf(incoming: Incoming, ended: Promise<void>, end: () => void) {
  let reading: Promise<Uint8Array | undefined> | undefined;
  const source: UnderlyingDefaultSource<Uint8Array> = {
    start(controller) {
      void ended.then(async () => {
        // This has no effect on a stream that is already closed.
        controller.error(new Error("the request was aborted"));
        await Promise.allSettled([reading]);
        incoming.free();
      });
    },
    async pull(controller) {
      try {
        reading = incoming.read();
        const chunk = await reading;
        if (chunk) return controller.enqueue(chunk);
        controller.close();
      } catch (error) {
        controller.error(error);
      }
      end();
    },
    cancel: end,
  };
  return new ReadableStream(source, { highWaterMark: 0 });
}
