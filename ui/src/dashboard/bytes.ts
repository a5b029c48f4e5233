// Keys and values are bytes. These functions move them between JSON, URLs and the screen.

import { visible } from "../common/format";

export type Bytes = Uint8Array<ArrayBuffer>;

export function fromText(text: string): Bytes {
  return new TextEncoder().encode(text);
}

/** Returns undefined if the bytes are not UTF-8. */
export function toText(bytes: Bytes): string | undefined {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return undefined;
  }
}

export function fromBase64(text: string): Bytes {
  return Uint8Array.from(atob(text), (character) => character.charCodeAt(0));
}

export function toBase64(bytes: Bytes): string {
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
}

/** Returns the key of a JSON object, which has it as text or else in base64. */
export function keyOf(text: string | null | undefined, base64?: string | null): Bytes {
  return base64 == null ? fromText(text ?? "") : fromBase64(base64);
}

const hex = (byte: number) => byte.toString(16).padStart(2, "0");

export function percentEncode(bytes: Bytes): string {
  const encode = (byte: number) => {
    const character = String.fromCharCode(byte);
    return /[\w.-]/.test(character) ? character : `%${hex(byte)}`;
  };
  return Array.from(bytes, encode).join("");
}

/** Encodes a key or a name for a path under `v1/escaped/`, which no proxy or browser rewrites. */
export function escapedSegment(bytes: Bytes): string {
  return percentEncode(bytes).replace(/\./g, "%2E").replace(/%/g, "~");
}

/** Returns text for the screen. Bytes that are not UTF-8 appear as `\xff`. */
export function display(bytes: Bytes): string {
  const text = toText(bytes);
  return text === undefined ? escapeBytes(bytes) : visible(text);
}

/** Keeps printable ASCII, except the backslash, and writes every other byte as `\xff`. */
export function escapeBytes(bytes: Bytes): string {
  const show = (byte: number) =>
    byte >= 32 && byte < 127 && byte !== 92 ? String.fromCharCode(byte) : `\\x${hex(byte)}`;
  return Array.from(bytes, show).join("");
}
