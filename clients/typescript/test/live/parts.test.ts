// Parts as views of the page's rows: their places, their overlaps, and their stored copies.

import assert from "node:assert/strict";
import { Refusal } from "./group.js";
import { type World, worldTest } from "./world.js";

function put(world: World, key: string, value: number): void {
  world.group.append({ kind: "map", type: "put", key, value });
}

const keysOf = ({ items }: { items: readonly { key: string }[] }) => items.map((item) => item.key);

worldTest("a part without subscribers gives up its place, and its store returns", async (world) => {
  put(world, "0/1", 1);
  const { live } = await world.openTab({ storage: undefined });
  const cell = live.cell("cell");
  cell.subscribe(() => {});
  const rooms = [];
  for (let room = 0; room < 80; room += 1) {
    rooms.push(live.map("map", { prefix: `${room}/` }));
    await rooms[room]!.loaded();
  }
  put(world, "0/2", 2);
  world.group.append({ kind: "cell", type: "put", value: 5 });
  await world.until("the subscribed part", () => cell.get().value === 5);
  assert(rooms[0]!.get().loading);
  assert.deepEqual(keysOf(await rooms[0]!.loaded()), ["0/1", "0/2"]);
  assert.equal(live.map("map", { prefix: "0/" }), rooms[0]);
});

worldTest("subscribers beyond the limit wait for a place, which is reported", async (world) => {
  const { live } = await world.openTab();
  const cells = Array.from({ length: 70 }, (_, at) => live.cell(`cell-${at}`));
  const unsubscribers = cells.map((cell) => cell.subscribe(() => {}));
  const loading = () => cells.filter((cell) => cell.get().loading);
  await world.until("the first parts", () => loading().length === 6);
  assert.equal(live.status.get().error?.code, "too_many_parts");
  const waiting = loading();
  for (const [at, cell] of cells.entries()) {
    if (!waiting.includes(cell)) unsubscribers[at]!();
  }
  await Promise.all(waiting.map((cell) => cell.loaded()));
  assert.equal(live.status.get().error, undefined);
});

for (const storage of ["test", undefined]) {
  worldTest(`a narrow part has a wide one's rows offline: storage ${storage}`, async (world) => {
    put(world, "a/1", 1);
    put(world, "b/2", 2);
    const { live } = await world.openTab({ storage });
    await live.map("map").loaded();
    world.network.setOffline(true);
    await live.call("post", { tag: 3 });
    assert.deepEqual(keysOf(await live.map("map", { prefix: "b/" }).loaded()), ["b/2", "b/3"]);
  });
}

worldTest("a part that has never loaded shows the page's own writes", async (world) => {
  put(world, "b/0", 0);
  world.network.setOffline(true);
  const { live } = await world.openTab();
  const [map, list, counter] = [live.map("map"), live.list("list"), live.counter("counter")];
  await live.call("post", { tag: 1 });
  assert.deepEqual(list.get().items, [{ value: 1, pending: true }]);
  assert(map.get().loading && map.get().pending);
  assert.equal(counter.get().value, 0);
  const seen = new Set<string>();
  map.subscribe((view) => seen.add(keysOf(view).join()));
  world.network.setOffline(false);
  await world.until("the echo", () => !map.get().loading && !map.get().pending);
  assert.deepEqual([...seen], ["b/1", "b/0,b/1"]);
});

worldTest("an overview shows offline what a detail page has shown", async (world) => {
  put(world, "a/1", 1);
  const overview = await world.openTab();
  await overview.live.map("map").loaded();
  await overview.client.close();
  put(world, "a/1", 2);
  // The overview's copy cannot catch up, and needs a load of its own.
  world.network.compacted = world.group.index;
  const detail = await world.openTab();
  const part = detail.live.map("map", { prefix: "a/" });
  await world.until("the change", () => part.get().get("a/1") === 2);
  await world.sleep(1000);
  await detail.client.close();
  world.network.setOffline(true);
  const { live } = await world.openTab();
  assert.equal((await live.map("map").loaded()).get("a/1"), 2);
});

worldTest("a tab without a network continues from another tab's state", async (world) => {
  const behind = await world.openTab();
  const cell = behind.live.cell("cell");
  await cell.loaded();
  behind.client.setToken("expired");
  await world.until("the refusal", () => behind.live.status.get().needsToken);
  world.group.append({ kind: "cell", type: "put", value: 5 });
  put(world, "a/1", 1);
  const ahead = await world.openTab();
  await ahead.live.map("map").loaded();
  assert.deepEqual(keysOf(await behind.live.map("map").loaded()), ["a/1"]);
  assert.equal(cell.get().value, 5);
});

worldTest("a closed part, and one that was not used for a week, cost no traffic", async (world) => {
  let watched = "";
  world.network.intercept = (url, body) => {
    if (url.pathname.endsWith("watch")) watched = body;
    return false;
  };
  const first = await world.openTab();
  await Promise.all([first.live.map("map").loaded(), first.live.set("set").loaded()]);
  first.live.set("set").close();
  await world.sleep(500);
  await first.client.close();
  const visit = async () => {
    const { client, live } = await world.openTab();
    await live.cell("cell").loaded();
    await world.sleep(500);
    await client.close();
    return ["map", "set"].filter((name) => watched.includes(name));
  };
  assert.deepEqual(await visit(), ["map"]);
  world.replace(Date, { now: () => 1e12 + world.now + 8 * 86_400_000 });
  assert.deepEqual(await visit(), []);
});

worldTest("the stored rows of a part are deleted when its right is gone", async (world) => {
  put(world, "a/1", 1);
  const first = await world.openTab();
  await first.live.map("map").loaded();
  await first.client.close();
  world.network.intercept = (url, body) =>
    (url.pathname + body).includes("map") && new Refusal(403, "missing_right");
  const second = await world.openTab();
  const refused = second.live.map("map", { prefix: "a/" });
  await world.until("the refusal", () => refused.get().error);
  await second.client.close();
  world.network.setOffline(true);
  const map = (await world.openTab()).live.map("map");
  await world.sleep(1000);
  assert.deepEqual(map.get().items, []);
});
