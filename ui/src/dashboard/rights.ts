// What the page's token allows. The page offers only that; the peer enforces it.

import { createContext } from "preact";
import { useContext } from "preact/hooks";
import { type Bytes, keyOf } from "./bytes";
import type { Grant, SelfBody } from "./types";

export const ADMINISTRATOR: SelfBody = {
  principal: "",
  admin: true,
  monitor: false,
  grants: [],
  expires: null,
};

export const CallerContext = createContext(ADMINISTRATOR);

export const useCaller = (): SelfBody => useContext(CallerContext);

export const prefixOf = (grant: Grant): Bytes => keyOf(grant.prefix, grant.prefix_base64);

export function startsWith(key: Bytes, prefix: Bytes): boolean {
  return prefix.every((byte, at) => key[at] === byte);
}

/** Returns the granted prefixes, without those that a shorter one covers. */
export function prefixes(caller: SelfBody, right: Grant["right"], collection?: string): Bytes[] {
  if (caller.admin) return [new Uint8Array()];
  const all = caller.grants
    .filter((grant) => grant.right === right && grant.collection === collection)
    .map(prefixOf)
    .sort((one, other) => one.length - other.length);
  return all.filter((prefix, at) => !all.slice(0, at).some((other) => startsWith(prefix, other)));
}
