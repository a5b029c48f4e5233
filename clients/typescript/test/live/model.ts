// One seeded run: tabs write, reload and change their parts, and every state they show is checked.

import assert from "node:assert/strict";
import type { Client } from "quorate";
import type { KeyRange, Live, PartStore, TailStore, View } from "quorate/live";
import { applied, changesOf, keyOf, type Kind, type Post, postOf, type State } from "./group.js";
import { type Library, World } from "./world.js";

type Scope = KeyRange & { kind: Kind; last?: number };

interface AnyView extends View {
  value?: unknown;
  items?: readonly { key?: unknown; value?: unknown }[];
  hasOlder?: boolean;
}

const CELL: Scope = { kind: "cell" };
const LIST: Scope = { kind: "list" };
const SCOPES: Scope[] = [
  CELL,
  LIST,
  { kind: "counter" },
  { kind: "set" },
  { kind: "map" },
  { kind: "map", prefix: "a/" },
  { kind: "map", prefix: "a/", start: "a/3" },
  { kind: "map", prefix: "b/" },
  { kind: "map", last: 1 },
  { kind: "map", prefix: "a/", last: 2 },
];

interface Tab {
  client: Client;
  live: Live;
  stores: Map<Scope, PartStore<AnyView>>;
  /** The rows that each store with `last` has asked for. */
  wanted: Map<Scope, number>;
  /** The lowest index of the log that explains all that the tab has shown, also before a reload. */
  index: number;
  /** The id of the last write that the tab has shown. */
  known: number;
  /** The tab's own writes that it has not yet reported as pending. */
  unstored: Post[];
  unsettled: number;
}

function expected({ kind, prefix = "", start = "" }: Scope, state: State): unknown {
  if (kind === "cell" || kind === "counter") return state[kind];
  if (kind === "list") return state.list.map((value) => [undefined, value]);
  const keys = Object.keys(state[kind]).filter((key) => key.startsWith(prefix) && key >= start);
  return keys.sort().map((key) => [key, state[kind][key]]);
}

/** Returns a test of whether a state has the contents of all shown parts. */
function matcher(tab: Tab): (state: State) => boolean {
  const shown = [...tab.stores].flatMap(([scope, store]) => {
    const { loading, items, value, hasOlder } = store.get();
    const json = JSON.stringify(items?.map((item) => [item.key, item.value]) ?? value);
    return loading ? [] : [{ scope, json, highest: hasOlder ? items!.length : undefined }];
  });
  return (state) =>
    shown.every(({ scope, json, highest }) => {
      const all = expected(scope, state) as unknown[];
      const rows = highest === undefined ? all : all.slice(Math.max(all.length - highest, 0));
      return JSON.stringify(rows) === json;
    });
}

/** Whether each store with `last` has as many rows as it has asked for, or else all. */
function hasWantedRows(tab: Tab, state: State): boolean {
  return [...tab.wanted].every(([scope, wanted]) => {
    const all = expected(scope, state) as unknown[];
    return tab.stores.get(scope)!.get().items!.length === Math.min(wanted, all.length);
  });
}

class Model extends World {
  readonly #isStored = this.chance(0.85);
  readonly #tabs: Tab[] = [];
  /** The stored writes. The write with the id 1 is the first. */
  readonly #posts: Post[] = [];
  readonly #violations: string[] = [];
  #tags = 0;

  async play(): Promise<void> {
    this.turnMs = this.pick([2, 5, 10]);
    this.channelLoss = this.pick([0, 0.5]);
    this.network.faults = this.pick([0, 0.05, 0.15]);
    this.network.batchWrites = this.pick([2, Infinity, Infinity]);
    const count = this.#isStored ? this.pick([1, 2, 3, 5]) : 1;
    while (this.#tabs.length < count) this.#tabs.push(await this.#open(0));
    for (let step = 0; step < 120; step += 1) {
      await this.#act(this.pick(this.#tabs));
      await this.sleep(this.below(this.pick([10, 100, 800])));
      assert.deepEqual(this.#violations, []);
    }
    // Messages are still lost, delayed and repeated from here on.
    this.network.setOffline(false);
    this.setHidden(false);
    this.#tabs.forEach((tab) => tab.client.setToken(this.network.token));
    await this.#checkStuckWrite();
    await this.#checkEnd();
    await this.#checkOffline();
    assert.deepEqual(this.#violations, []);
  }

  async #act(tab: Tab): Promise<void> {
    const { group, network } = this;
    const choice = this.below(100);
    if (choice < 30) void this.#write(tab);
    else if (choice < 34) await this.freeze(this.below(300));
    else if (choice < 57) this.#writeElsewhere();
    else if (choice < 60) this.#extend(tab);
    else if (choice < 72) this.#toggle(tab, this.pick(SCOPES));
    else if (choice < 76) await this.#reload(tab);
    else if (choice < 82) network.setOffline(this.chance(0.25));
    else if (choice < 86) group.isFull = this.chance(0.25);
    else if (choice < 90) this.setHidden(this.chance(0.25));
    else if (choice < 92) network.compacted = group.index;
    else if (choice < 93) network.token += "+";
    else this.#tabs.forEach((each) => each.client.setToken(network.token));
  }

  async #open(index: number, share = 0.5): Promise<Tab> {
    const opened = await this.openTab(this.#isStored ? {} : { storage: undefined });
    const parts = { stores: new Map(), wanted: new Map() };
    const tab: Tab = { ...opened, ...parts, index, known: 0, unstored: [], unsettled: 0 };
    tab.live.status.subscribe(() => this.#check(tab));
    SCOPES.filter(() => this.chance(share)).forEach((scope) => this.#toggle(tab, scope));
    return tab;
  }

  async #reload(tab: Tab, share?: number): Promise<Tab> {
    if (!this.#isStored) return tab;
    await tab.client.close();
    const reloaded = await this.#open(tab.index, share);
    this.#tabs[this.#tabs.indexOf(tab)] = reloaded;
    return reloaded;
  }

  #toggle(tab: Tab, scope: Scope): void {
    tab.stores.get(scope)?.close();
    tab.wanted.delete(scope);
    if (tab.stores.delete(scope)) return;
    if (scope.last) tab.wanted.set(scope, scope.last);
    const { kind, ...range } = scope;
    const store = kind === "map" ? tab.live.map(kind, range) : tab.live[kind as "cell"](kind);
    tab.stores.set(scope, store);
    store.subscribe(() => this.#check(tab));
  }

  #extend(tab: Tab): void {
    if (tab.wanted.size === 0) return;
    const [scope, wanted] = this.pick([...tab.wanted]);
    const store = tab.stores.get(scope) as TailStore<AnyView>;
    tab.wanted.set(scope, Math.max(wanted, store.get().items!.length + 2));
    store.extend(2);
  }

  async #write(tab: Tab): Promise<void> {
    const { client, live } = tab;
    const tag = ++this.#tags;
    const isRefused = this.chance(0.15);
    const transaction = {
      if: isRefused ? [client.cell("unseen").ifExists()] : [],
      then: [
        client.list("list").step.push(tag),
        client.counter("counter").step.add(1),
        client.map("map").step.insert(keyOf(tag), tag),
      ],
    };
    tab.unsettled += 1;
    tab.unstored.push({ tag });
    try {
      const storing = this.chance(0.5)
        ? live.call("post", { tag, isRefused })
        : live.transaction(transaction);
      this.#check(tab);
      const list = tab.stores.get(LIST)?.get().items;
      assert(!list || list.at(-1)?.value === tag, "a write does not show within its call");
      const write = await storing;
      assert(tab.known >= write.id, "a stored write is not shown");
      assert.equal((await write.settled).state, isRefused ? "refused" : "applied");
    } catch (error) {
      if (live.status.get().stopped !== "closed") this.#violations.push(String(error));
    }
    tab.unsettled -= 1;
  }

  #writeElsewhere(): void {
    const { group } = this;
    const type = this.chance(0.03) ? "remove_range" : this.pick(["put", "put", "remove"]);
    const key = type === "remove_range" ? undefined : keyOf(this.below(14));
    const index = this.below(group.state.list.length);
    group.append(
      { kind: "cell", type: "put", value: group.index + 1 },
      { kind: "map", type, key, value: -group.index },
      this.chance(0.5) || index === 0
        ? { kind: "set", type, key }
        : { kind: "list", type: this.pick(["insert", "remove"]), index, value: -1 },
    );
    if (this.chance(0.3)) group.append();
  }

  /** The parts must be one state of the log, with exactly the later known writes on top. */
  #check(tab: Tab): void {
    const { pending, stopped, error } = tab.live.status.get();
    for (const write of pending) this.#posts[write.id - 1] = postOf(write)!;
    tab.known = Math.max(tab.known, pending.at(-1)?.id ?? 0);
    if (stopped === "closed") return;
    if (stopped || error?.message.includes("a task failed")) this.#violations.push(String(error));
    const stored = new Set(pending.map((write) => postOf(write)!.tag));
    tab.unstored = tab.unstored.filter(({ tag }) => !stored.has(tag));
    const matches = matcher(tab);
    const withUnstored = (state: State) =>
      tab.unstored.reduce((last, post) => applied(last, changesOf(post, last)), state);
    for (; tab.index <= this.group.index; tab.index += 1) {
      let { state } = this.group.log[tab.index]!;
      let id = this.group.decisions.filter(({ index }) => index <= tab.index).length;
      for (;;) {
        if (id >= tab.known && matches(withUnstored(state))) return;
        const post = this.#posts[id];
        if (!post) break;
        id += 1;
        const isShown = !post.isRefused || pending.some((write) => write.id === id);
        if (isShown) state = applied(state, changesOf(post, state));
      }
    }
    this.#violations.push(`at ${this.now} ms, a tab goes back or shows an invented state`);
  }

  async #checkStuckWrite(): Promise<void> {
    const tab = this.pick(this.#tabs);
    await this.until("the earlier writes are decided", () => {
      this.group.isFull = false;
      return this.#tabs.every((each) => each.unsettled + each.live.status.get().pending.length < 1);
    });
    this.group.isFull = true;
    void this.#write(tab);
    await this.until("the write is stored", () => tab.live.status.get().pending.length);
    if (!tab.stores.has(CELL)) this.#toggle(tab, CELL);
    this.#writeElsewhere();
    const cell = tab.stores.get(CELL)!;
    const hasPassed = () => cell.get().value === this.group.state.cell;
    await this.until("changes pass a stuck write", hasPassed);
    // The other tabs must take over the write.
    if (this.#tabs.length > 1) this.#tabs.splice(this.#tabs.indexOf(tab), 1)[0]!.live.close();
    this.group.isFull = false;
  }

  async #checkEnd(): Promise<void> {
    const tags = (posts: { tag: number }[]) => posts.map((post) => post.tag);
    const refused = tags(this.#posts.filter((post) => post.isRefused));
    await this.until("all are decided", () => this.group.decisions.length >= this.#posts.length);
    for (const tab of this.#tabs) {
      const { status } = tab.live;
      await this.until("the tab is current", () => {
        const views = [...tab.stores.values()].map((store) => store.get());
        if (views.some((view) => view.loading || view.pending)) return false;
        if (tab.unsettled > 0 || status.get().pending.length > 0) return false;
        if (!hasWantedRows(tab, this.group.state)) return false;
        return status.get().refused.length >= refused.length && matcher(tab)(this.group.state);
      });
      assert.deepEqual(tags(status.get().refused.map((write) => postOf(write)!)), refused);
    }
    assert.deepEqual(tags(this.group.decisions), tags(this.#posts));
  }

  /** Each visit opens one part, and the last one must show them all without a network. */
  async #checkOffline(): Promise<void> {
    if (!this.#isStored) return;
    this.network.faults = 0;
    let tab = this.#tabs[0]!;
    for (const other of this.#tabs.splice(1)) await other.client.close();
    for (const scope of SCOPES.filter(({ prefix, last }) => !prefix && !last)) {
      tab = await this.#reload(tab, 0);
      this.#toggle(tab, scope);
      this.#writeElsewhere();
      await this.sleep(3000);
    }
    this.network.setOffline(true);
    tab = await this.#reload(tab, 1);
    const stores = [...tab.stores.values()];
    await this.until("all parts show offline", () => stores.every((one) => !one.get().loading));
    assert(matcher(tab)(this.group.state));
  }
}

export function play(seed: number, library?: Library): Promise<void> {
  const model = new Model(seed);
  if (library) model.library = library;
  return model.run(() => model.play());
}
