// The stored format, and databases that are not as expected.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import type { Change } from "./group.js";
import { worldTest } from "./world.js";

/** The keys and records of each object store. */
type Dump = Record<string, [IDBValidKey, unknown][]>;

function createDatabase(version: number, dump: Dump): Promise<void> {
  const request = indexedDB.open("test", version);
  request.onupgradeneeded = () => {
    for (const [name, records] of Object.entries(dump)) {
      const store = request.result.createObjectStore(name);
      records.forEach(([key, record]) => store.put(record, key));
    }
  };
  return new Promise((resolve) => (request.onsuccess = () => resolve(request.result.close())));
}

// Browsers hold such databases, so the fixture must never change.
worldTest("a database of version 1 opens offline, and its writes resume", async (world) => {
  await createDatabase(1, JSON.parse(readFileSync("test/live/storage-v1.json", "utf8")) as Dump);
  world.network.setOffline(true);
  const { live } = await world.openTab();
  const map = await live.map("map", { prefix: "b/", start: "b/1" }).loaded();
  assert.deepEqual(map.items, [
    { key: "b/1", value: 1, pending: false },
    { key: "b/3", value: 3, pending: true },
  ]);
  const list = await live.list<number>("list").loaded();
  assert.equal(list.items.map((item) => item.value).join(), "0,1,3,4");
  assert.equal((await live.counter("counter").loaded()).value, 2);
  assert.equal((await live.cell("cell").loaded()).value, 7);
  assert((await live.set("set").loaded()).has("member"));
  assert.equal(live.status.get().refused[0]?.reason, "not allowed");

  const chains = ["0", "1", "2"].map((digit) => digit.repeat(32));
  world.group.devices.set("d".repeat(32), { chains, receipts: new Map() });
  while (world.group.index < 3) world.group.append();
  world.network.setOffline(false);
  await world.until("the drain", () => live.status.get().pending.length === 0);
  assert.deepEqual(world.group.state.list, [3, 4]);
});

/** A database as a release has left it, and the group's side of its history. */
interface Released {
  version: number;
  database: Dump;
  device: string;
  chains: string[];
  changes: Change[][];
}

// The post 1 is applied and 2 is refused. The call 3, the withdrawn call 4 and the transaction 5
// are pending. These fixtures must never change either.
for (const release of ["0.1.4", "0.1.5"]) {
  worldTest(`a database of release ${release} opens offline, and resumes`, async (world) => {
    const path = `test/live/storage-${release}.json`;
    const stored = JSON.parse(readFileSync(path, "utf8")) as Released;
    await createDatabase(stored.version, stored.database);
    world.group.devices.set(stored.device, { chains: stored.chains, receipts: new Map() });
    stored.changes.forEach((changes) => world.group.append(...changes));
    world.network.setOffline(true);
    const { live } = await world.openTab();
    const { items } = await live.list<number>("list").loaded();
    const shown = items.map((item) => `${item.value} ${item.pending}`);
    assert.deepEqual(shown, ["1 false", "3 true", "5 true"]);
    assert.equal((await live.counter("counter").loaded()).value, 2);
    const map = await live.map("map").loaded();
    assert.equal(map.items.map((item) => item.key).join(), "b/1,b/3");
    assert.equal(live.status.get().refused[0]?.reason, "not allowed");

    world.network.setOffline(false);
    await world.until("the drain", () => live.status.get().pending.length === 0);
    assert.deepEqual(world.group.state.list, [1, 3, 5]);
  });

  worldTest(`the rows of release ${release} are loaded again before they show`, async (world) => {
    const path = `test/live/storage-${release}.json`;
    const stored = JSON.parse(readFileSync(path, "utf8")) as Released;
    await createDatabase(stored.version, stored.database);
    world.group.devices.set(stored.device, { chains: stored.chains, receipts: new Map() });
    stored.changes.forEach((changes) => world.group.append(...changes));
    world.network.version = () => 1;
    const { live } = await world.openTab();
    assert.equal((await live.map("map").loaded()).get("b/1"), 101);
    await world.until("the drain", () => live.status.get().pending.length === 0);
    assert.deepEqual(world.group.state.list, [1, 3, 5]);
  });
}

worldTest("a newer release closes open tabs, and older code refuses its data", async (world) => {
  const { live } = await world.openTab();
  await createDatabase(2, {});
  assert.equal(live.status.get().stopped, "closed");
  await assert.rejects(live.call("post"), { code: "storage_lost" });
  await assert.rejects(world.openTab(), { code: "storage_newer" });
});

worldTest("a tab does not start an outbox again that the browser has lost", async (world) => {
  world.network.setOffline(true);
  const { live } = await world.openTab();
  await live.call("post", { tag: 1 });
  const request = indexedDB.open("test");
  await new Promise((resolve) => (request.onsuccess = resolve));
  const transaction = request.result.transaction("outbox", "readwrite");
  transaction.objectStore("outbox").delete(["state", 0]);
  await new Promise((resolve) => (transaction.oncomplete = resolve));
  request.result.close();
  await assert.rejects(live.call("post", { tag: 2 }), { code: "storage_failed" });
  assert.equal(live.status.get().pending.length, 1);
});

worldTest("another program's database and a platform without one are refused", async (world) => {
  await createDatabase(1, { notes: [] });
  await assert.rejects(world.openTab(), /belongs to other code/);
  world.replace(globalThis, { indexedDB: undefined });
  await assert.rejects(world.openTab(), /omit `storage`/);
});

worldTest("a freeze aborts a transaction, which runs again afterwards", async (world) => {
  const { live } = await world.openTab();
  const write = live.call("post", { tag: 1 });
  await world.sleep(world.turnMs);
  await world.freeze(5000);
  assert.equal(live.status.get().pending.length + world.group.index, 0);
  await (await write).settled;
  assert.deepEqual(world.group.state.list, [1]);
});

worldTest("the oldest copies make room for new ones", async (world) => {
  const { live } = await world.openTab();
  for (let count = 0; count <= 256; count += 1) {
    const cell = live.cell(`cell-${count}`);
    await cell.loaded();
    cell.close();
  }
  world.network.setOffline(true);
  const oldest = live.cell("cell-0");
  await live.cell("cell-1").loaded();
  assert(oldest.get().loading);
});
