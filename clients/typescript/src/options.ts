// The options that many calls share, and their checks.

import { invalid } from "./error.js";
import { isPlain } from "./json.js";
import type { Lease } from "./lease.js";
import { TTL_MOST } from "./limits.js";

export interface CallOptions {
  /** Ends the call, which rejects with the signal's reason. A write may still be applied. */
  signal?: AbortSignal;
}

/** When a key is removed. Without either option, the key stays. */
export interface ExpiryOptions extends CallOptions {
  ttlMs?: number;
  lease?: Lease;
}

export interface WatchOptions extends CallOptions {
  /** The cursor of a listing or of another watch. By default, the watch starts now. */
  after?: string;
}

/** Refuses unknown options, because a misspelled TTL would leave a key for ever. */
export function check(options: object, ...known: string[]): void {
  if (!isPlain(options)) throw invalid(`the options must be an object with: ${known.join(", ")}`);
  if (options.signal !== undefined && !(options.signal as AbortSignal | null)?.throwIfAborted) {
    throw invalid("signal must be an AbortSignal: pass `controller.signal`");
  }
  for (const name of Object.keys(options)) {
    if (known.includes(name)) continue;
    throw invalid(`unknown option ${JSON.stringify(name)}: use ${known.join(", ") || "none"}`);
  }
}

/** Checks a time, and rounds it up. */
export function milliseconds(name: string, ms: unknown, least = 0, most = TTL_MOST): number {
  if (typeof ms === "number" && ms >= least && ms <= most) return Math.ceil(ms);
  throw invalid(`${name} is ${String(ms)}, but must be from ${least} to ${most} milliseconds`);
}

/** Checks the options of an operation, and returns them as the peer's arguments. */
export function toArguments(options: object, known: string[]): Record<string, unknown> {
  check(options, "signal", ...known);
  const fields: Record<string, unknown> = {};
  for (const [name, value] of Object.entries(options) as [string, unknown][]) {
    // A `value` that is undefined by mistake must not remove a key, so the encoder refuses it.
    if (name === "signal" || (value === undefined && name !== "value")) continue;
    if (name.endsWith("Ms")) fields[name.slice(0, -2)] = `${milliseconds(name, value)}ms`;
    else if (name !== "lease") fields[name] = value;
    else if (typeof (value as Lease | null)?.id === "string") fields.lease = (value as Lease).id;
    else throw invalid("lease must be a result of `client.lease`");
  }
  return fields;
}
