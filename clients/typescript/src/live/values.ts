// The order, equality and size of decoded keys and values.

import type { Fields } from "../items.js";

function isObject(value: unknown): value is Fields {
  return typeof value === "object" && value !== null;
}

/** Orders text like its UTF-8, as a peer does. The operator `<` puts emoji before U+FFFF. */
function compareText(left: string, right: string): number {
  let at = 0;
  while (at < left.length && left.charCodeAt(at) === right.charCodeAt(at)) at += 1;
  return (left.codePointAt(at) ?? -1) - (right.codePointAt(at) ?? -1);
}

function typeOf(value: unknown): string {
  if (value === null) return "null";
  if (Array.isArray(value)) return "array";
  return typeof value === "bigint" ? "number" : typeof value;
}

/** A total order that ignores the order of fields. */
export function compare(left: unknown, right: unknown): number {
  if (left === right) return 0;
  if (typeof left === "string" && typeof right === "string") return compareText(left, right);
  if (typeOf(left) !== typeOf(right)) return compareText(typeOf(left), typeOf(right));
  if (Array.isArray(left) && Array.isArray(right)) {
    for (let at = 0; at < left.length && at < right.length; at += 1) {
      const order = compare(left[at], right[at]);
      if (order !== 0) return order;
    }
    return left.length - right.length;
  }
  if (isObject(left) && isObject(right)) {
    return compare(Object.entries(left).sort(compare), Object.entries(right).sort(compare));
  }
  if ((left as number) < (right as number)) return -1;
  return (left as number) > (right as number) ? 1 : 0;
}

export function isEqual(left: unknown, right: unknown): boolean {
  return compare(left, right) === 0;
}

/** Returns `previous` if `next` has the identical elements, so that listeners see no change. */
export function reuse<T>(previous: readonly T[], next: readonly T[]): readonly T[] {
  if (previous === next || previous.length !== next.length) return next;
  return next.every((element, at) => element === previous[at]) ? previous : next;
}

/** Estimates the bytes of a value in memory. */
export function sizeOf(value: unknown): number {
  if (typeof value === "string" || value instanceof Uint8Array) return 8 + value.length;
  let bytes = 8;
  if (isObject(value)) {
    for (const name in value) bytes += name.length + sizeOf(value[name]);
  }
  return bytes;
}

/** Freezes deeply. A change to a shown value would otherwise enter the stored copy. */
export function freeze<T>(value: T): T {
  if (isObject(value) && !ArrayBuffer.isView(value) && !Object.isFrozen(value)) {
    Object.values(Object.freeze(value)).forEach(freeze);
  }
  return value;
}
