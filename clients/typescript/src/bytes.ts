// Conversions between text, bytes, base64 and the parts of a URL.

import { invalid } from "./error.js";
import { wellFormed } from "./json.js";

/** Bytes, or text that stands for its UTF-8. */
export type Bytes = string | Uint8Array;

const encoder = new TextEncoder();
const decoder = new TextDecoder();

/** Returns a copy, so that a retry sends the same bytes even if the caller has changed its own. */
export function toBytes(value: unknown, what: string) {
  if (typeof value === "string") return encoder.encode(wellFormed(value, what));
  if (value instanceof Uint8Array) return new Uint8Array(value);
  throw invalid(`${what} must be a string or a Uint8Array`);
}

export function toText(bytes: Uint8Array): string {
  return decoder.decode(bytes);
}

export function concat(chunks: Uint8Array[]): Uint8Array {
  const all = new Uint8Array(chunks.reduce((size, chunk) => size + chunk.length, 0));
  let at = 0;
  for (const chunk of chunks) {
    all.set(chunk, at);
    at += chunk.length;
  }
  return all;
}

export function toBase64(bytes: Uint8Array): string {
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}

export function fromBase64(text: string): Uint8Array {
  return Uint8Array.from(atob(text), (char) => char.charCodeAt(0));
}

export function percentEncode(value: unknown, what: string): string {
  if (typeof value === "string") return encodeURIComponent(wellFormed(value, what));
  const escape = (byte: number) => `%${byte.toString(16).padStart(2, "0")}`;
  return Array.from(toBytes(value, what), escape).join("");
}

/** Encodes one segment of a path. URL parsers remove a segment of dots, even an encoded one. */
export function segment(value: unknown, what: string): string {
  const encoded = percentEncode(value, what);
  if (/^(\.|%2e){0,2}$/.test(encoded)) {
    throw invalid(`${what} cannot be "", "." or "..": choose another`);
  }
  return encoded;
}
