// Live state against real peers. The tests report the figures of the book's page.

import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { symlinkSync } from "node:fs";
import { join, resolve } from "node:path";
import type { Page } from "playwright-core";
import type { Transaction } from "quorate";
import { type Draft, Live } from "quorate/live";
import { siteTest, TOKEN } from "./harness.js";
import { PATIENCE_MS, until } from "./processes.js";

const EXAMPLES = resolve(process.env.QUORATE_EXAMPLES ?? "../../target/debug/all-examples");

const KILLS = process.env.QUORATE_SOAK ? 20 : 3;
/** Each round has 100 writes. Four include a reload and a crash, both online and offline. */
const ROUNDS = process.env.QUORATE_SOAK ? 10 : 4;

const range = (length: number) => [...Array(length).keys()];
const drained = (page: Page) => page.waitForFunction(() => !app.live.status.get().pending.length);

siteTest(`React renders no wrong sum while its peer is killed ${KILLS} times`, async (site) => {
  const client = await site.start(3);
  // Short attempts keep the failovers quick, and a `Live` retries after any timeout.
  site.timeoutMs = 3000;
  const rival = site.client({ token: TOKEN, timeoutMs: site.timeoutMs });
  for (const each of [client, rival]) each.setAddresses(site.peers.map((peer) => peer.proxy));
  const page = await site.load();
  await page.evaluate(() => app.showBank());
  const other = await Live.open(rival);
  const then = [client.counter("from").step.add(-1), client.counter("to").step.add(1)];
  let transfers = 0;
  const transfer = async () => {
    for (let count = 0; count < 5; count += 1) {
      await Promise.all([other.transaction({ then }), page.evaluate(() => app.transfer())]);
      transfers += 2;
    }
  };
  for (let kills = 0; kills < KILLS; kills += 1) {
    await transfer();
    const used = await (await page.waitForFunction(() => app.live.status.get().peer)).jsonValue();
    const peer = site.peers.find(({ proxy }) => proxy === used)!;
    await Promise.all([transfer(), peer.kill().then(() => peer.start())]);
    await page.getByText(String(transfers), { exact: true }).waitFor();
  }
  assert.equal(await client.counter("to").get(), transfers);
  site.report(`${transfers} transfers, ${await page.evaluate(() => app.renders)} renders`);
});

siteTest("three tabs apply their writes once and in order, through crashes", async (site) => {
  const client = await site.start(3);
  const stored: string[] = [];
  const load = async (tab?: Page) => {
    const page = await site.load(tab);
    assert.equal(await page.evaluate(() => app.showLog()), stored.length);
    return page;
  };
  let tabs = [await load(), await load(), await load()];
  for (const round of range(ROUNDS)) {
    site.setOffline(round % 2 === 1);
    const write = async (tab: Page, at: number) => {
      const values = range(at === 0 ? 34 : 33).map((count) => `${round}/${at}/${count}`);
      const append = (all: string[]) => Promise.all(all.map((value) => app.append(value)));
      let last = 0;
      while (values.length > 0) {
        const burst = values.splice(0, 6);
        for (const id of await tab.evaluate(append, burst)) {
          assert(id > last);
          last = id;
          stored[id - 1] = burst.shift()!;
        }
      }
    };
    await Promise.all(tabs.map(write));
    if (round === 2 || round === 3) {
      await site.killBrowser();
      tabs = [await load(), await load(), await load()];
    } else {
      await load(tabs[round % 3]);
    }
    if (round % 4 === 0) await drained(tabs[0]!);
  }
  site.setOffline(false);
  for (const tab of tabs) {
    await tab.waitForFunction((count) => {
      const { items, pending } = app.live.list("log").get();
      return items.length === count && !pending;
    }, 100 * ROUNDS);
  }
  assert.deepEqual((await client.list("log").items()).items, stored);
});

siteTest("50 parts share one connection", async (site) => {
  const client = await site.start(1);
  const page = await site.load();
  const names = range(50).map((at) => `map-${at}`);
  await page.evaluate((all) => Promise.all(all.map((name) => app.live.map(name).loaded())), names);
  await client.transaction({ then: names.map((name) => client.map(name).step.insert("key", 1)) });
  const haveKey = (all: string[]) => all.every((name) => app.live.map(name).get().get("key"));
  await page.waitForFunction(haveKey, names);
  await until("one watch", () => site.peers[0]!.watches.size === 1);
});

siteTest("10,000 items reopen offline, and only their changes are fetched", async (site) => {
  const client = await site.start(3);
  // A repeated request would add to the bytes.
  site.timeoutMs = PATIENCE_MS;
  const map = client.map("items");
  for (const batch of range(10)) {
    const then = range(1000).map((at) => map.step.insert(`${batch}/${at}`, "x".repeat(100)));
    await client.transaction({ then });
  }
  const show = async () => {
    const { items } = await app.live.map("items").loaded();
    return { count: items.length, ms: Math.round(performance.now() - app.openedAt) };
  };
  const page = await site.load();
  await page.evaluate(show);
  site.setOffline(true);
  const { count, ms } = await (await site.load(page)).evaluate(show);
  assert.equal(count, 10_000);
  await page.goto("about:blank");
  for (const at of range(10)) await map.insert(`new/${at}`, "y".repeat(100));
  site.peers.forEach((peer) => (peer.bytes = 0));
  site.setOffline(false);
  await site.load(page);
  await page.waitForFunction(() => app.live.map("items").get().items.length === 10_010);
  const bytes = site.peers.reduce((sum, peer) => sum + peer.bytes, 0);
  site.report(`shown after ${ms} ms; ${bytes} bytes fetched`);
  assert(bytes < 10_000);
});

siteTest("the last 50 of many messages cost under 50 kB, and can be extended", async (site) => {
  const client = await site.start(1);
  const map = client.map("messages");
  const count = process.env.QUORATE_SOAK ? 100_000 : 3000;
  const insert = (at: number) => {
    return map.step.insert(`room/${String(at).padStart(6, "0")}`, { at, text: "x".repeat(200) });
  };
  for (const batch of range(count / 1000)) {
    await client.transaction({ then: range(1000).map((at) => insert(1000 * batch + at)) });
  }
  site.peers.forEach((peer) => (peer.bytes = 0));
  const page = await site.load();
  const tail = await page.evaluateHandle(() => {
    return app.live.map<{ at: number }>("messages", { prefix: "room/", last: 50 });
  });
  const expect = async (first: number, end: number) => {
    const args = [tail, first] as const;
    await page.waitForFunction(([store, at]) => store.get().items[0]?.value.at === at, args);
    const shown = await tail.evaluate((store) => store.get().items.map(({ value }) => value.at));
    assert.deepEqual(shown, range(end).slice(first));
  };
  await expect(count - 50, count);
  const bytes = site.peers.reduce((sum, peer) => sum + peer.bytes, 0);
  site.report(`${bytes} bytes fetched`);
  assert(bytes < 50_000);
  await client.transaction({ then: [insert(count)] });
  await expect(count - 49, count + 1);
  await tail.evaluate((store) => store.extend(200));
  await expect(count - 249, count + 1);
});

siteTest("an expired token leaves writes pending until a new one", async (site) => {
  const client = await site.start(1);
  const page = await site.load();
  const logIn = async (ttl: string) => {
    const token = await site.run(`token create user --read-in log --write-in log --ttl ${ttl}`);
    await page.evaluate((text) => app.client.setToken(text), token);
  };
  await page.evaluate(() => Promise.all([app.showLog(), app.live.cell("ready").loaded()]));
  await page.evaluate(() => {
    app.live.status.subscribe(({ error }) => {
      if (error?.code === "unauthorized" && error.kind !== "unauthorized") throw error;
    });
  });
  await logIn("1s");
  await page.waitForFunction(() => app.live.status.get().needsToken);
  await page.evaluate(() => app.append("late"));
  assert.equal(await client.list("log").size(), 0);
  await logIn("1h");
  await page.waitForFunction(() => !app.live.list("log").get().pending);
  assert.deepEqual((await client.list("log").items()).items, ["late"]);
  await page.waitForFunction(() => app.live.cell("ready").get().error?.code === "missing_right");
});

siteTest("a full disk costs only the copy, and an eviction is reported", async (site) => {
  const client = await site.start(1);
  const page = await site.blankTab();
  const { origin } = site;
  const devtools = await page.context().newCDPSession(page);
  await devtools.send("Storage.overrideQuotaForOrigin", { origin, quotaSize: 300_000 });
  await site.load(page);
  const large = randomBytes(450_000).toString("base64");
  await client.list("log").push(large);
  assert.equal(await page.evaluate(() => app.showLog()), 1);
  await page.waitForFunction(() => app.live.status.get().error?.code === "storage_full");
  await assert.rejects(page.evaluate((value) => app.append(value), `${large}2`), /quota/);
  assert.equal(await page.evaluate(() => app.showLog()), 1);
  await page.evaluate(() => app.append("small"));
  await drained(page);
  assert.equal(await client.list("log").size(), 2);
  await devtools.send("Storage.clearDataForOrigin", { origin, storageTypes: "indexeddb" });
  await page.waitForFunction(() => app.live.status.get().error?.code === "storage_lost");
});

siteTest("a queue that has filled the quota drains after a reload", async (site) => {
  const client = await site.start(1);
  const page = await site.blankTab();
  const { origin } = site;
  const devtools = await page.context().newCDPSession(page);
  await devtools.send("Storage.overrideQuotaForOrigin", { origin, quotaSize: 300_000 });
  site.setOffline(true);
  await site.load(page);
  const stored: string[] = [];
  await assert.rejects(async () => {
    for (;;) {
      const value = randomBytes(28_000).toString("base64");
      await page.evaluate((text) => app.append(text), value);
      stored.push(value);
    }
  }, /quota/);
  await site.load(page);
  site.setOffline(false);
  await drained(page);
  assert.equal(await page.evaluate(() => app.showLog()), stored.length);
  assert.deepEqual((await client.list("log").items()).items, stored);
});

siteTest("each operation is predicted as a peer applies it", async (site) => {
  const client = await site.start(1);
  const live = await Live.open(client);
  const [map, set, list] = [client.map("map"), client.set("set"), client.list("list")];
  const [cell, counter] = [client.cell("cell"), client.counter("counter")];
  const open = (of: Live) => [
    ...[of.map("map"), of.map("map", { prefix: "a/", start: "a/2?>" })],
    ...[of.set("set"), of.list("list"), of.cell("cell"), of.counter("counter")],
  ];
  const contents = async (of: Live) => {
    const views = await Promise.all(open(of).map((store) => store.loaded()));
    const unmark = (item: object) => ({ ...item, pending: false });
    return views.map((view) => ("items" in view ? view.items.map(unmark) : view.value));
  };
  const keys = ["a/3", "a/1", "", "a/😀", "a/\uffff", "b"];
  const fill = keys.flatMap((key) => [
    map.step.insert(key, { x: 1, y: [key] }),
    set.step.insert(key),
    list.step.push(key),
  ]);
  const conditions = [
    ...[map.ifExists("b"), map.ifEquals("b", { y: ["b"], x: 1 }), map.ifSizeLess(6)],
    ...[set.ifExists("b").not(), list.ifEquals(1, "x"), list.ifSizeEquals(6), cell.ifExists()],
    ...[counter.ifLess(0), counter.ifGreater(0), counter.ifEquals(3)],
  ];
  const changes = [
    [map.step.insertIfAbsent("b", 1), map.step.insertIfAbsent("c", null), map.step.remove("")],
    [map.step.compareExchange("c", { expect: null }), map.step.compareExchange("b", { value: 1 })],
    [map.step.removePrefix("a/3"), set.step.removePrefix("a/"), set.step.remove("b")],
    [list.step.push(1, { end: "front" }), list.step.insert(2, 2), list.step.set(3, 3)],
    [list.step.pop(), list.step.pop({ end: "front" }), list.step.remove(1), list.step.truncate(3)],
    [cell.step.set(null), counter.step.set(2n ** 60n), counter.step.add(1)],
    [cell.step.compareExchange({ expect: null, value: 1.5 })],
    [map.step.clear(), list.step.remove(9)],
    [list.step.clear(), counter.step.add(1, { max: 5 })],
    [map.step.clear(), set.step.clear(), list.step.clear(), cell.step.clear(), list.step.pop()],
    [...fill, cell.step.set(1)],
    [map, set, list, cell, counter].map((handle) => handle.step.drop()),
    fill,
  ];
  const branches = { then: [counter.step.add(1)], else: [counter.step.add(100)] };
  const transactions: Transaction[] = [
    { then: fill },
    ...conditions.map((condition) => ({ if: [condition], ...branches })),
    ...changes.map((then) => ({ then })),
  ];
  await contents(live);
  for (const transaction of transactions) {
    const write = await live.transaction(transaction);
    const predicted = await contents(live);
    await write.settled;
    assert.deepEqual(await contents(live), predicted);
    await until("the echo", () => open(live).every((store) => !store.get().pending));
    assert.deepEqual(await contents(live), predicted);
    using fresh = await Live.open(client);
    assert.deepEqual(await contents(fresh), predicted);
  }
  const order = live.set("set").get().items.map((item) => item.key);
  assert.deepEqual(order, (await set.items()).items);
  await assert.rejects(live.list("map").loaded(), { code: "wrong_kind" });
  const largest = await live.transaction({ then: [cell.step.set(Array(200_000).fill(0.1))] });
  assert.equal((await largest.settled).state, "refused");
});

siteTest("procedures return results, and a refused call is rolled back", async (site) => {
  symlinkSync(EXAMPLES, join(site.home, "booking"));
  await site.addPeer(join(site.home, "booking"), ["--data-dir", "data"]);
  const reserve = (draft: Draft) => draft.counter("guesses").add(1);
  const live = await Live.open(site.client(), { predict: { reserve } });
  const guesses = live.counter("guesses");
  const bookings = live.map("bookings");
  await guesses.loaded();
  await live.call("reserve", 3);
  const again = await live.call("reserve", 3);
  assert.equal(guesses.get().value, 2);
  assert.deepEqual(await again.settled, { state: "refused", reason: "seat 3 is taken" });
  const largest = await live.call("reserve", "x".repeat((1 << 20) - 70));
  assert.equal((await largest.settled).state, "refused");
  const misspelled = await live.call("resrve");
  const mine = await live.call("mine");
  await live.withdraw(misspelled.id);
  assert.deepEqual(await mine.settled, { state: "applied", result: [3] });
  await until("the echo", () => bookings.get().items.length === 1 && guesses.get().value === 0);
});
