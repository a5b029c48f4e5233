// Learns the other members' URLs from the group, and keeps them for the page's next load.

import { exchange, json, parseAddress } from "./http.js";
import {
  BROWSER_CONNECTIONS,
  DISCOVERED,
  DISCOVERY_EAGER,
  DISCOVERY_INTERVAL,
} from "./limits.js";
import { readLocal, writeLocal } from "./local.js";
import type { Session } from "./session.js";
import { onAbort } from "./time.js";

/** Returns true if one of the peers has served this page. */
export function includesOwnOrigin(addresses: readonly string[]): boolean {
  return addresses.some((address) => new URL(address).origin === globalThis.location?.origin);
}

/** Returns the URLs that an earlier client with these addresses has learned. */
export function rememberedUrls(given: readonly string[]): string[] {
  return usable(readLocal(keyOf(given)), given);
}

const keyOf = (given: readonly string[]) => `quorate/urls/${given[0]}`;

const isLoopback = (url: string) => /^(localhost|127\.[\d.]+|\[::1\])$/.test(new URL(url).hostname);

/** Leaves out URLs that would send a token without TLS, or to the visitor's own machine. */
function usable(urls: unknown, given: readonly string[]): string[] {
  const mayBePlain = given.some((address) => address.startsWith("http:"));
  const mayBeLoopback = given.some(isLoopback);
  return (Array.isArray(urls) ? (urls as string[]) : []).slice(0, DISCOVERED).flatMap((text) => {
    try {
      const url = parseAddress(text, 0);
      const isSafe = mayBePlain || url.startsWith("https:");
      return isSafe && (mayBeLoopback || !isLoopback(url)) ? [url] : [];
    } catch {
      return [];
    }
  });
}

interface Listing {
  urls?: unknown;
  /** A visitor without a token learns only their number. */
  members: unknown[] | number;
}

export class Discovery {
  urls: readonly string[];
  readonly #session: Session;
  readonly #path: string;
  #given: readonly string[];
  #timer?: ReturnType<typeof setTimeout>;
  #isDraining = false;

  constructor(session: Session, given: readonly string[], path = "/v1/addresses") {
    this.#session = session;
    this.#path = path;
    this.#given = given;
    this.urls = rememberedUrls(given);
    this.setGiven(given);
    this.#askAfter(0);
    session.onTimeout.add((peer) => void this.#drain(peer));
    onAbort(session.closed, () => clearTimeout(this.#timer));
  }

  setGiven(given: readonly string[]): void {
    this.#given = given;
    this.#session.setAddresses([...new Set([...given, ...this.urls])]);
  }

  #askAfter(ms: number): void {
    if (this.#session.closed.aborted) return;
    this.#timer = setTimeout(() => {
      const again = (isEager: boolean) =>
        this.#askAfter(isEager ? DISCOVERY_EAGER : DISCOVERY_INTERVAL);
      this.#ask().then(again, () => again(false));
    }, ms);
    // The timer must not keep a Node program running.
    (this.#timer as { unref?: () => void }).unref?.();
  }

  /** Returns true if the group may still be forming. */
  async #ask(): Promise<boolean> {
    // A remembered URL may now be another group's, which keeps the session from choosing a peer.
    const peer = this.#session.peer ?? this.#given[0]!;
    const reply = await this.#session.ask(peer, this.#path, this.#session.closed);
    if ("error" in reply) return false;
    const { urls, members } = json<Listing>(reply, "members");
    if (!urls) return false;
    const listed = usable(urls, this.#given);
    // A peer that is cut off lists only itself, just when the page needs the others.
    const count = typeof members === "number" ? members : members.length;
    const hasMajority = 2 * listed.length > count || listed.length === count;
    const kept = hasMajority ? [] : this.urls;
    this.urls = [...new Set([...listed, ...kept])].slice(0, DISCOVERED);
    writeLocal(keyOf(this.#given), this.urls);
    this.setGiven(this.#given);
    return (urls as unknown[]).length < 3;
  }

  /**
   * The browser would send a reload over an idle connection to the silent peer, and wait for
   * minutes, although the page's name has other addresses. A request that is aborted closes one.
   */
  async #drain(peer: string): Promise<void> {
    if (this.#isDraining || !includesOwnOrigin([peer])) return;
    this.#isDraining = true;
    // The browser would queue equal requests at its cache.
    const probe = (_: unknown, at: number) => {
      const path = `/healthz?timeout_ms=${500 + at}`;
      return exchange({ peer }, { method: "GET", path }, { responseMs: 1000 });
    };
    await Promise.all(Array.from({ length: BROWSER_CONNECTIONS + 1 }, probe));
    this.#isDraining = false;
  }
}
