// The HTTP API of the model, in place of `fetch`. It loses, delays and repeats messages.

import assert from "node:assert/strict";
import { type Batch, type Change, type Group, type Kind, Refusal } from "./group.js";
import type { Simulation } from "./simulation.js";

interface WatchedPart {
  kind: Kind;
  prefix?: string;
}

export const PEERS = ["http://a.invalid", "http://b.invalid"];

export class Network {
  /** The probability of each kind of fault. */
  faults = 0;
  isOffline = false;
  /** Peers that neither answer nor close their connections. */
  silentPeers: string[] = [];
  token = "first";
  /** The lowest index from which a watch can start. */
  compacted = 0;
  pageItems = 3;
  listedItems = 0;
  /** A batch with more writes is too large. */
  batchWrites = Infinity;
  /** Returns a refusal for a request. */
  intercept?: (url: URL, body: string) => Refusal | false;
  /** Returns the version of the program that serves a request. */
  version = () => 0;
  readonly requests: URL[] = [];
  /** A function that ends each open stream. */
  readonly streams = new Set<() => void>();

  constructor(
    readonly simulation: Simulation,
    readonly group: Group,
  ) {
    const fetch = (url: string, init: RequestInit) =>
      new Promise((resolve, reject) => {
        init.signal?.addEventListener("abort", () => reject(new Error("aborted")));
        this.#exchange(new URL(url), init).then(resolve, reject);
      });
    simulation.replace(globalThis, { fetch });
  }

  cutStreams(): void {
    this.streams.forEach((cut) => cut());
  }

  setOffline(isOffline: boolean): void {
    this.isOffline = isOffline;
    this.cutStreams();
  }

  #fails(): boolean {
    return this.simulation.chance(this.faults);
  }

  #delay(): Promise<void> {
    return this.simulation.sleep(this.simulation.below(this.#fails() ? 1500 : 20));
  }

  async #travel(): Promise<void> {
    await this.#delay();
    if (this.isOffline || this.#fails()) throw new Error("lost");
  }

  async #hangIfSilent(url: URL): Promise<void> {
    if (this.silentPeers.includes(url.origin)) await new Promise(() => {});
  }

  async #exchange(url: URL, init: RequestInit): Promise<object> {
    this.requests.push(url);
    await this.#travel();
    await this.#hangIfSilent(url);
    if (url.pathname === "/v1/outbox" && this.#fails()) {
      setTimeout(() => this.#respond(url, init), this.simulation.below(5000));
    }
    const { status, content } = this.#respond(url, init);
    const headers = new Map([["quorate-cursor", this.group.cursor()]]);
    if (status === 200 && /^\/v1\/collections\/(map|watch)/.test(url.pathname)) {
      expose(this.version(), init, content, headers);
    }
    await this.#travel();
    const getReader = () => {
      if (typeof content === "function") return (content as () => object)();
      const chunks = [Buffer.from(JSON.stringify(content))];
      return { read: () => Promise.resolve({ value: chunks.pop() }) };
    };
    return { status, headers, body: { getReader } };
  }

  #respond(url: URL, init: RequestInit): { status: number; content: object } {
    try {
      const { authorization } = (init.headers ?? {}) as Record<string, string>;
      if (authorization !== `Bearer ${this.token}`) throw new Refusal(401, "unauthorized");
      return { status: 200, content: this.#route(url, (init.body ?? "") as string) };
    } catch (error) {
      if (!(error instanceof Refusal)) throw error;
      const content = { error: error.code, message: error.text, hint: "none" };
      return { status: error.status, content };
    }
  }

  #route(url: URL, body: string): object {
    const refusal = this.intercept?.(url, body);
    if (refusal) throw refusal;
    const [, , route, kind] = url.pathname.split("/");
    if (url.pathname === "/ui") return {};
    if (route === "status") return { genesis: this.group.history, leader: "a" };
    if (route === "outbox") {
      const batch = JSON.parse(body) as Batch;
      if (batch.writes.length > this.batchWrites) throw new Refusal(413, "too_large");
      if (this.#fails()) batch.writes = batch.writes.slice(0, 1);
      return this.group.outbox(batch);
    }
    if (kind !== "watch") return this.#page(kind as Kind, url.searchParams);
    const [history, , from] = url.searchParams.get("from")!.split("/");
    const isGone = history !== this.group.history || Number(from) < this.compacted;
    if (isGone) throw new Refusal(410, "gone");
    const until = Number(url.searchParams.get("until")?.split("/")[2]);
    const { parts } = JSON.parse(body) as { parts: WatchedPart[] };
    assert(parts.length <= 64);
    return () => this.#watch(url, parts, Number(from), until);
  }

  #page(kind: Kind, query: URLSearchParams): object {
    if (query.has("snapshot") && this.#fails()) throw new Refusal(410, "gone");
    const index = Number(query.get("snapshot") ?? this.group.index);
    const { state } = this.group.log[index]!;
    const cursor = this.group.cursor(index);
    if (kind === "counter") return { cursor, result: state.counter };
    if (kind === "cell") return { cursor, result: state.cell ? { value: state.cell } : null };
    const snapshot = String(index);
    if (kind === "list") {
      const start = query.get("limit") === "1" ? state.list.length : Number(query.get("start"));
      const end = start + 10 * this.pageItems;
      const items = state.list.slice(start, end).map((value) => ({ value }));
      const next = end < state.list.length ? String(end) : null;
      return { cursor, result: { items, next, snapshot } };
    }
    const start = Buffer.from(query.get("start") ?? "", "base64url").toString();
    const isReverse = query.has("reverse");
    const keys = Object.keys(state[kind])
      .filter((key) => key.startsWith(query.get("prefix") ?? ""))
      .filter((key) => !start || (isReverse ? key <= start : key >= start))
      .sort();
    if (isReverse) keys.reverse();
    const limit = Math.min(this.pageItems, Number(query.get("limit")));
    const items = keys.slice(0, limit).map((key) => ({ key, value: state[kind][key] }));
    const next = Buffer.from(keys[limit] ?? "").toString("base64url") || null;
    this.listedItems += items.length;
    return { cursor, result: { items, next, snapshot } };
  }

  #watch(url: URL, parts: WatchedPart[], from: number, until: number): object {
    const { group, simulation } = this;
    let index = from;
    let unsent = "";
    let wake = () => {};
    const sendPosition = () => {
      unsent += `id: ${group.cursor(index)}\n${event("position", {})}`;
      wake();
    };
    const catchUp = () => {
      while (index < group.index) {
        index += 1;
        const events = eventsOf(parts, group.log[index]!.changes);
        // The client may not rely on the difference after a reset, so the model sends none.
        unsent += simulation.chance(this.faults / 20) ? event("reset", {}) : events;
        if (events || index === until) sendPosition();
      }
    };
    const keepAlive = setInterval(sendPosition, 10_000);
    const cut = () => {
      clearInterval(keepAlive);
      group.onAppend.delete(catchUp);
      this.streams.delete(cut);
      wake();
    };
    this.streams.add(cut);
    group.onAppend.add(catchUp);
    sendPosition();
    catchUp();
    const read = async () => {
      while (this.streams.has(cut) && (!unsent || this.silentPeers.includes(url.origin))) {
        await new Promise<void>((resolve) => (wake = resolve));
      }
      await this.#delay();
      if (simulation.chance(this.faults / 4)) cut();
      if (!this.streams.has(cut)) return {};
      const length = simulation.chance(0.5) ? unsent.length : 1 + simulation.below(unsent.length);
      const value = Buffer.from(unsent.slice(0, length));
      unsent = unsent.slice(length);
      return { value };
    };
    return { read, cancel: () => Promise.resolve(cut()) };
  }
}

/** From version 1 on, the map is exposed, and its pages show the version in each value. */
function expose(version: number, init: RequestInit, content: object, headers: Map<string, string>) {
  if (version === 0) return;
  if (typeof content === "function") {
    const { parts } = JSON.parse(init.body as string) as { parts: WatchedPart[] };
    const tags = parts.map(({ kind }) => (kind === "map" ? `v${version}` : "stored"));
    headers.set("quorate-representation", tags.join(", "));
    return;
  }
  const { result } = content as { result: { items: { value: number }[] } };
  Object.assign(content, { representation: `v${version}` });
  result.items.forEach((item) => (item.value += 100 * version));
}

function event(name: string, data: object): string {
  return `event: ${name}\ndata: ${JSON.stringify(data)}\n\n`;
}

function eventsOf(parts: WatchedPart[], changes: Change[]): string {
  let events = "";
  for (const [part, { kind, prefix = "" }] of parts.entries()) {
    for (const { kind: changed, ...change } of changes) {
      if (changed !== kind || !(change.key ?? prefix).startsWith(prefix)) continue;
      events += event("part", { part }) + event("change", change);
    }
  }
  return events;
}
