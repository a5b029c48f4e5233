// Parts that follow the highest keys of a prefix.

import assert from "node:assert/strict";
import type { MapView } from "quorate/live";
import { type World, worldTest } from "./world.js";

const keyOf = (number: number) => `a/${String(number).padStart(4, "0")}`;
const valuesOf = ({ items }: MapView) => items.map((item) => item.value);
const numbers = (first: number, end: number) =>
  Array.from({ length: end - first }, (_, at) => first + at);

function put(world: World, first: number, end: number): void {
  const changes = numbers(first, end).map((value) => ({ type: "put", key: keyOf(value), value }));
  world.group.append(...changes.map((change) => ({ ...change, kind: "map" as const })));
}

worldTest("a tail loads few rows, follows new ones, and extends to the first", async (world) => {
  world.network.pageItems = 1000;
  put(world, 0, 500);
  world.group.append({ kind: "map", type: "put", key: "b/0", value: -1 });
  const { live } = await world.openTab();
  const tail = live.map("map", { prefix: "a/", last: 8 });
  assert.deepEqual(valuesOf(await tail.loaded()), numbers(492, 500));
  assert.equal(world.network.listedItems, 10);
  put(world, 500, 503);
  await world.until("the new rows", () => tail.get().items[0]?.value === 495);
  while (tail.get().hasOlder) {
    const shown = tail.get().items.length;
    tail.extend(8);
    tail.extend(8);
    await world.until("older rows", () => tail.get().items.length > shown);
    await world.until("all of them", () => tail.get().items.length === Math.min(shown + 8, 503));
    assert(!tail.get().loading);
  }
  assert.deepEqual(valuesOf(tail.get()), numbers(0, 503));
  assert(world.network.listedItems < 3 * 503, `${world.network.listedItems} rows were fetched`);
});

worldTest("older rows replace removed ones", async (world) => {
  put(world, 0, 40);
  const { live } = await world.openTab();
  const tail = live.map("map", { last: 4 });
  await tail.loaded();
  for (const number of numbers(20, 40)) {
    world.group.append({ kind: "map", type: "remove", key: keyOf(number) });
  }
  await world.until("the older rows", () => tail.get().items[0]?.value === 16);
  assert.deepEqual(valuesOf(tail.get()), numbers(16, 20));
});

worldTest("a tail forgets old rows, and reopens and extends offline", async (world) => {
  put(world, 0, 10);
  const first = await world.openTab();
  const tail = first.live.map("map", { prefix: "a/", last: 4 });
  for (const number of numbers(10, 100)) {
    await tail.loaded();
    put(world, number, number + 1);
    await world.until("the row", () => tail.get().get(keyOf(number)));
  }
  await first.client.close();
  world.network.setOffline(true);
  const { live } = await world.openTab();
  const reopened = live.map("map", { prefix: "a/", last: 1 });
  assert.deepEqual(valuesOf(await reopened.loaded()), [99]);
  reopened.extend(100);
  await world.until("the stored rows", () => reopened.get().items.length >= 5);
  await world.sleep(5000);
  const { length } = reopened.get().items;
  assert(length <= 15 && reopened.get().hasOlder, `the page has ${length} rows`);
  assert.deepEqual(valuesOf(reopened.get()), numbers(100 - length, 100));
  assert(live.map("map", { prefix: "a/" }).get().loading);
});

worldTest("a wrong count is refused", async (world) => {
  const { live } = await world.openTab();
  for (const last of [0, -1, 1.5, "5" as never]) {
    assert.throws(() => live.map("map", { last }), /last is .* must be a positive integer/);
  }
  assert.throws(() => live.map("map", { last: 1, start: "a" } as never), /either/);
  assert.throws(() => live.map("map", { last: 1 }).extend(0), /count is 0/);
});
