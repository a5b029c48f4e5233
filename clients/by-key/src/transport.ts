// The members of a connection string, as the peers of a client.

import type { Transport } from "quorate";
import { parse, update } from "./dialer.js";
import { exchange, notSent, type Request } from "./exchange.js";
import { Member } from "./member.js";
import { MembersPoll } from "./members-poll.js";

interface Parsed {
  token: string;
  members: { key: string; relays: string[] }[];
}

/** The string and the token are in private fields, so that no serialization shows them. */
export class KeyTransport implements Transport {
  #string: string;
  readonly #token: string;
  readonly #onChange: (connectionString: string) => void;
  #members = new Map<string, Member>();
  readonly #poll = new MembersPoll((list) => this.#update(list));
  #isClosed = false;

  constructor(connectionString: string, onChange: (connectionString: string) => void) {
    const parsed = JSON.parse(parse(connectionString)) as Parsed;
    checkRelays(parsed.members.flatMap((member) => member.relays));
    this.#string = connectionString;
    this.#token = parsed.token;
    this.#onChange = onChange;
    this.#setMembers(parsed);
  }

  get peers(): string[] {
    return [...this.#members.keys()];
  }

  get token(): string {
    return this.#token;
  }

  async fetch(peer: string, request: Request): Promise<Response> {
    if (this.#isClosed) throw notSent("the transport is closed: call byKey for each client");
    const member = this.#members.get(peer);
    if (!member) throw notSent("it is no longer a member");
    const response = await exchange(member, request, this.#poll.track());
    const authorization = request.headers?.authorization;
    // The client asks every member for its status, also one whose list of members is outdated.
    if (response.ok && authorization && request.path !== "/v1/status") {
      this.#poll.onServed({ member, authorization });
    }
    return response;
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#poll.close();
    await Promise.all([...this.#members.values()].map((member) => member.close()));
  }

  #update(list: string): void {
    const updated = update(this.#string, list);
    if (!updated) return;
    this.#string = updated;
    this.#setMembers(JSON.parse(parse(updated)) as Parsed);
    this.#onChange(updated);
  }

  #setMembers({ members }: Parsed): void {
    const previous = this.#members;
    this.#members = new Map();
    for (const { key, relays } of members) {
      // The command shows the same ten digits.
      const name = `key:${key.slice(0, 10)}`;
      const member = previous.get(name) ?? new Member(key, relays);
      member.relays = relays;
      previous.delete(name);
      this.#members.set(name, member);
    }
    for (const removed of previous.values()) void removed.close();
  }
}

/** Refuses at once what could otherwise only time out. */
function checkRelays(relays: string[]): void {
  if (relays.length === 0) {
    throw new Error(
      "the connection string names no relay, and a page can reach a member only through one: " +
        "start the members with `--relay URL`, and create a new string",
    );
  }
  const isBlocked = (relay: string) => {
    const { protocol, hostname } = new URL(relay);
    return protocol === "http:" && !/^((.+\.)?localhost|127\.[\d.]+|\[::1\])$/.test(hostname);
  };
  if (globalThis.location?.protocol === "https:" && relays.every(isBlocked)) {
    throw new Error(
      `a page with HTTPS cannot use the relay ${relays[0]}: ` +
        "start the members with `--relay https://...`, and create a new string",
    );
  }
}
