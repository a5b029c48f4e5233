// JSON that keeps 64-bit integers exact, and refuses values that JSON would change.

import { foreign, invalid } from "./error.js";
import { DEPTH } from "./limits.js";

/** An integer. A result is a `bigint` only if it is beyond `Number.MAX_SAFE_INTEGER`. */
export type Integer = number | bigint;

/** A value of a collection. */
export type Json = null | boolean | Integer | Float | string | Json[] | { [key: string]: Json };

/** Writes a whole number as a float, such as `2.0` for a Rust `f64`. Reads return a `number`. */
export class Float {
  constructor(readonly value: number) {}
}

/** Encodes a value. `path` names the value in errors. */
export function stringify(value: unknown, path: string, depth = 0): string {
  if (depth > DEPTH) throw invalid(`the value is cyclic, or has more than ${DEPTH} levels`);
  if (typeof value === "string") return JSON.stringify(wellFormed(value, path));
  if (value === null || typeof value === "boolean") return String(value);
  if (typeof value === "bigint") {
    if (value >= -(2n ** 63n) && value < 2n ** 64n) return String(value);
    throw invalid(`${path} has more than 64 bits: pass it as a string`);
  }
  if (Number.isSafeInteger(value) && !Object.is(value, -0)) return JSON.stringify(value);
  const float = value instanceof Float ? value.value : value;
  if (typeof float === "number" && Number.isFinite(float)) {
    // A peer reads a number with an exponent as a float, however large or whole it is.
    return Object.is(float, -0) ? "-0.0" : float.toExponential();
  }
  if (Array.isArray(value)) {
    const items = Array.from(value, (item, at) => stringify(item, `${path}[${at}]`, depth + 1));
    return `[${items.join()}]`;
  }
  if (isPlain(value)) {
    const field = ([key, item]: [string, unknown]) =>
      `${stringify(key, path)}:${stringify(item, path ? `${path}.${key}` : key, depth + 1)}`;
    return `{${Object.entries(value).map(field).join()}}`;
  }
  const what = typeof float === "number" ? float : (float?.constructor?.name ?? typeof float);
  throw invalid(`${path} is ${what}, which JSON cannot hold: convert it, or leave it out`);
}

/** Also accepts the objects of another realm, such as a frame. */
export function isPlain(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

/** Refuses text that has no UTF-8. */
export function wellFormed(text: string, what: string): string {
  if (/\p{Surrogate}/u.test(text)) throw invalid(`${what} has a lone surrogate: pass valid text`);
  return text;
}

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d+(?:\.\d+)?(?:[eE][+-]?\d+)?/g;

/** Decodes the JSON of a response. */
export function parse<T>(text: string): T {
  try {
    if (!/[:,[]\s*-?\d{16}/.test(text)) return JSON.parse(text) as T;
    // Safari 17 shows a reviver no source text, so each number is replaced by its index in a table.
    const numbers: Integer[] = [];
    const indexed = text.replace(STRING_OR_NUMBER, (token) => {
      if (token.startsWith('"')) return token;
      const isExact = Number.isSafeInteger(Number(token)) || /[.eE]/.test(token);
      return String(numbers.push(isExact ? Number(token) : BigInt(token)) - 1);
    });
    return JSON.parse(indexed, (_, it: unknown) =>
      typeof it === "number" ? numbers[it] : it,
    ) as T;
  } catch {
    throw foreign("it is not JSON");
  }
}
