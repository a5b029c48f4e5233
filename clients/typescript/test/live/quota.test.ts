// The outbox while the browser refuses every put.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { QuorateError } from "quorate";
import { World, worldTest } from "./world.js";

async function drainAtQuota(world: World): Promise<void> {
  let isFull = false;
  world.limitStorage(() => isFull);
  world.network.faults = 0.1;
  world.network.batchWrites = 2;
  world.network.setOffline(true);
  const tabs = [await world.openTab(), await world.openTab()];
  const expected: number[] = [];
  for (let tag = 0; tag < 40; tag += 1) {
    const isRefused = world.chance(0.2);
    try {
      await world.pick(tabs).live.call("post", { tag, isRefused });
      if (!isRefused) expected.push(tag);
    } catch (error) {
      assert.equal((error as QuorateError).code, "storage_full");
    }
    if (world.chance(0.2)) isFull = !isFull;
    if (world.chance(0.2)) world.network.setOffline(world.chance(0.5));
    if (world.chance(0.2)) {
      await tabs.shift()!.client.close();
      tabs.push(await world.openTab());
    }
    await world.sleep(world.below(300));
  }
  isFull = true;
  world.network.setOffline(false);
  for (const { live } of tabs) {
    const list = live.list("list");
    await list.loaded();
    await world.until("the drain", () => live.status.get().pending.length === 0);
    assert.deepEqual(world.group.state.list, expected);
    await world.until("the view", () => list.get().items.length === expected.length);
  }
  isFull = false;
  await world.until("the recovery", () => tabs.every(({ live }) => !live.status.get().error));
}

test("tabs apply each write once and in order, however long the storage is full", async () => {
  for (let seed = 0; seed < 20; seed += 1) {
    const world = new World(seed);
    await world.run(() => drainAtQuota(world)).catch((cause: unknown) => {
      throw new Error(`the seed ${seed} fails: ${String(cause)}`, { cause });
    });
  }
});

worldTest("a full storage allows withdrawing, dismissing and discarding", async (world) => {
  let isFull = false;
  world.limitStorage(() => isFull);
  const { live } = await world.openTab();
  world.network.setOffline(true);
  const withdrawn = await live.call("post", { tag: 1 });
  const refused = await live.call("post", { tag: 2, isRefused: true });
  isFull = true;
  await live.withdraw(withdrawn.id);
  world.network.setOffline(false);
  assert.deepEqual(await refused.settled, { state: "refused", reason: "not allowed" });
  await world.sleep(11_000);
  assert.equal(live.status.get().refused.length, 1);
  await live.dismiss(refused.id);
  assert.equal(live.status.get().refused.length, 0);

  isFull = false;
  world.group.devices.clear();
  await live.call("post", { tag: 3 });
  isFull = true;
  await world.until("the stop", () => live.status.get().stopped);
  await assert.rejects(live.restart("resend"), { code: "storage_full" });
  await live.restart("discard");
  isFull = false;
  await (await live.call("post", { tag: 4 })).settled;
  assert.deepEqual(world.group.state.list, [4]);
});
