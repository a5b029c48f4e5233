// The requests to `/v1/session`.

import { Backoff } from "../backoff.js";
import { hasCode, is, QuorateError } from "../error.js";
import { exchange, json } from "../http.js";
import { stringify } from "../json.js";
import { SIGN_IN_TIME } from "../limits.js";
import { nonce } from "../nonce.js";
import type { Session } from "../session.js";
import { sleep } from "../time.js";

export const path = "/v1/session";

export interface Renewal {
  renew_after_ms: number;
  grants_changed: boolean;
}

/** Returns a new token. A survey needs a token, so the probes choose the peer instead. */
export async function signIn(peers: string[], credentials: unknown, timeoutMs: number) {
  const body = stringify(credentials, "the credentials");
  const headers: Record<string, string> = { "content-type": "application/json" };
  // Without a nonce, each attempt whose response is lost would take one of the user's sessions.
  const unique = nonce();
  if (unique) headers["quorate-nonce"] = unique;
  const request = { method: "POST", path, headers, body } as const;
  const [deadline, backoff] = [performance.now() + timeoutMs, new Backoff()];
  let failed: string | undefined;
  for (;;) {
    const began = performance.now();
    const others = peers.filter((peer) => peer !== failed);
    const peer = await firstReady(others.length ? others : peers, timeoutMs / 4);
    const reply = await exchange({ peer }, request, { responseMs: SIGN_IN_TIME });
    if (!("error" in reply)) return json<{ token: string }>(reply, "token").token;
    const { error } = reply;
    const now = performance.now();
    // Another peer would admit the attempt, but the limit exists to slow down guessing.
    const mayPass = is(error, "unavailable") && error.code !== "too_many_attempts";
    // A peer that hangs takes all the time by itself.
    const deservesAnother = failed === undefined && peers.length > 1;
    if (!mayPass || (now >= deadline && !deservesAnother)) throw explain(error);
    failed = peer;
    await sleep(backoff.next(now - began, Math.max(deadline - now, 0)));
  }
}

/** Returns the first peer that says it is ready, or else any. */
async function firstReady(peers: string[], responseMs: number): Promise<string> {
  if (peers.length === 1) return peers[0]!;
  const ended = new AbortController();
  const request = { method: "GET", path: "/readyz", signal: ended.signal } as const;
  const probe = async (peer: string) => {
    const reply = await exchange({ peer }, request, { responseMs });
    if ("error" in reply) throw reply.error;
    return peer;
  };
  const peer = await Promise.any(peers.map(probe)).catch(() => peers[0]!);
  ended.abort();
  return peer;
}

function explain(error: QuorateError): QuorateError {
  // The program has worded its reason for the visitor, who needs no hint after it.
  if (error.code === "refused") {
    return new QuorateError(error.kind, error.message.replace(/; [^;]*$/, ""), error.code);
  }
  if (error.code !== "no_such_address" && error.code !== "unauthorized") return error;
  return new QuorateError("other", "this server has no sign-in: add `App::sign_in` to its program");
}

export async function renew(session: Session): Promise<Renewal> {
  const send = async () => {
    const reply = await session.send({ method: "PUT", path });
    return json<Renewal>(reply, "renew_after_ms");
  };
  try {
    return await send();
  } catch (error) {
    const { peer } = session;
    if (!hasCode(error, "unauthorized")) throw error;
    if (!peer) throw ended(error);
    // This peer's clock may be wrong, and a survey finds any peer that accepts the token.
    session.fail(peer);
    return send().catch((second: unknown) => {
      throw hasCode(second, "unauthorized") ? ended(error) : second;
    });
  }
}

/** A survey's refusal advises an operator's command, which is of no use to a visitor. */
function ended(error: QuorateError): QuorateError {
  if (error.message.endsWith("sign in again")) return error;
  const message = "the session has expired or was ended; sign in again";
  return new QuorateError(error.kind, message, error.code);
}

export async function signOut(session: Session): Promise<void> {
  await session.send({ method: "DELETE", path }).catch((error: unknown) => {
    if (!hasCode(error, "unauthorized")) throw error;
  });
}
