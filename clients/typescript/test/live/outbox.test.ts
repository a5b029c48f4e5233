// The rare events in the life of an outbox, which the model leaves out.

import assert from "node:assert/strict";
import { type Batch, Refusal } from "./group.js";
import { type World, worldTest } from "./world.js";

/** Returns a tab that has applied the post 1. */
async function usedTab(world: World) {
  const tab = await world.openTab();
  const list = tab.live.list("list");
  await list.loaded();
  await tab.live.call("post", { tag: 1 });
  await world.until("the echo", () => !list.get().pending);
  return { ...tab, list };
}

worldTest("a refusal survives a reload, until any tab dismisses it", async (world) => {
  const { live } = await world.openTab();
  const { id, settled } = await live.call("post", { tag: 1, isRefused: true });
  assert.deepEqual(await settled, { state: "refused", reason: "not allowed" });
  const other = await world.openTab();
  const call = { procedure: "post", arguments: { tag: 1, isRefused: true } };
  const { refused } = other.live.status.get();
  assert.deepEqual(refused, [{ id, call, transaction: null, reason: "not allowed" }]);
  await other.live.dismiss(id);
  await world.until("the dismissal", () => live.status.get().refused.length === 0);
});

worldTest("a stuck write can be withdrawn", async (world) => {
  const { live, list } = await usedTab(world);
  world.group.isFull = true;
  const write = await live.call("post", { tag: 2 });
  await world.until("the error", () => live.status.get().error?.code === "quota_exceeded");
  await live.withdraw(write.id);
  assert.equal(list.get().items.length, 1);
  assert.equal((await write.settled).state, "refused");
  assert.deepEqual(live.status.get().refused, []);
});

worldTest("a write that is too large is refused, unless it has been applied", async (world) => {
  const { live } = await usedTab(world);
  world.network.intercept = (_url, body) => {
    if (body.includes("arrives")) world.group.outbox(JSON.parse(body) as Batch);
    return body.includes("large") && new Refusal(413, "too_large");
  };
  const posts = [{ tag: 2 }, { tag: 3, size: "large" }, { tag: 4 }];
  const writes = await Promise.all(posts.map((post) => live.call("post", post)));
  await writes[2]!.settled;
  assert.deepEqual(await writes[1]!.settled, { state: "refused", reason: "no; none" });
  const arrived = await live.call("post", { tag: 5, size: "large, but arrives" });
  assert.equal((await arrived.settled).state, "applied");
  assert.equal(live.status.get().refused.length, 1);
  assert.deepEqual(world.group.state.list, [1, 2, 4, 5]);
});

for (const choice of ["resend", "discard"] as const) {
  worldTest(`a restored group stops pending writes, until a restart: ${choice}`, async (world) => {
    const old = await usedTab(world);
    world.group.history = "bb";
    world.group.log.length = 1;
    world.network.cutStreams();
    await old.live.call("post", { tag: 2 });
    await world.until("the error", () => old.live.status.get().error?.kind === "split_brain");
    await assert.rejects(old.live.restart(choice), /reload the page/);
    const { live } = await world.openTab();
    const list = live.list("list");
    await list.loaded();
    await world.until("the restored state", () => list.get().items.length === 0);
    assert.equal(live.status.get().stopped, "other_history");
    assert.equal(live.status.get().pending.length, 1);
    await Promise.all([live.restart(choice), live.restart(choice)]);
    await live.call("post", { tag: 3 });
    await world.until("the echo", () => !list.get().pending);
    const values = list.get().items.map((item) => item.value);
    assert.deepEqual(values, choice === "resend" ? [2, 3] : [3]);
    await world.until("the old tab closes", () => old.live.status.get().stopped === "closed");
    await assert.rejects(old.live.call("post", { tag: 4 }), /reload the page/);
    assert.equal(old.list.get().items.length, 2);
  });
}

worldTest("a forgotten device stops only if it has pending writes", async (world) => {
  (await usedTab(world)).live.close();
  world.group.devices.clear();
  const { live } = await world.openTab();
  await world.sleep(1000);
  assert.equal((await (await live.call("post", { tag: 2 })).settled).state, "applied");
  world.group.devices.clear();
  await live.call("post", { tag: 3 });
  await world.until("the stop", () => live.status.get().stopped === "outbox_diverged");
});

worldTest("a full outbox refuses writes, and has room again once it drains", async (world) => {
  world.network.setOffline(true);
  const { live } = await world.openTab();
  const post = (tag: number) => live.call("post", { tag, padding: "x".repeat(1_000_000) });
  const fitting = [...Array(16).keys()].map(post);
  await assert.rejects(post(16), { code: "outbox_full" });
  await Promise.all(fitting);
  world.network.setOffline(false);
  await world.until("the drain", () => live.status.get().pending.length === 0);
  await (await post(16)).settled;
  assert.deepEqual(world.group.state.list, [...Array(17).keys()]);
});

worldTest("a tab that has missed a pruned receipt counts the write once", async (world) => {
  const sleeper = await usedTab(world);
  sleeper.client.setToken("expired");
  await world.until("the refusal", () => sleeper.live.status.get().needsToken);
  world.channelLoss = 1;
  const missed = await sleeper.live.call("post", { tag: 2 });
  const counts = new Set<number>();
  sleeper.list.subscribe(({ items }) => {
    counts.add(items.filter(({ value }) => value === 2).length);
  });
  const { live } = await world.openTab();
  world.turnMs = 0.1;
  for (let tag = 3; tag < 10; tag += 1) {
    await (await live.call("post", { tag, padding: "x".repeat(1_000_000) })).settled;
  }
  world.turnMs = 2;
  sleeper.client.setToken("first");
  await assert.rejects(missed.settled, { kind: "outcome_unknown" });
  await world.until("the echoes", () => !sleeper.list.get().pending);
  assert.equal(sleeper.list.get().items.length, 9);
  assert.deepEqual([...counts], [1]);
});

worldTest("each write of a burst shows within its call, with few renders", async (world) => {
  const { live, list } = await usedTab(world);
  let renders = 0;
  list.subscribe(() => (renders += 1));
  const writes = [live.call("post", { tag: 2 })];
  assert.equal(renders, 2);
  for (let tag = 3; tag <= 100; tag += 1) writes.push(live.call("post", { tag }));
  assert.equal(list.get().items.length, 100);
  await Promise.all(writes);
  assert(renders < 20);
});

worldTest("a write that cannot be stored is rolled back and reported", async (world) => {
  const { live, list } = await usedTab(world);
  let isFull = true;
  world.limitStorage(() => isFull);
  const write = live.call("post", { tag: 2 });
  assert.equal(list.get().items.length, 2);
  await assert.rejects(write, { code: "storage_full" });
  assert.equal(list.get().items.length, 1);
  assert.equal(live.status.get().error?.code, "storage_full");
  isFull = false;
  await (await live.call("post", { tag: 3 })).settled;
  assert.deepEqual(world.group.state.list, [1, 3]);
});

worldTest("a write at any moment of a part's arrival shows all its rows", async (world) => {
  const { live } = await world.openTab({ storage: undefined });
  await live.map("map").loaded();
  world.group.append({ kind: "map", type: "put", key: "z/1", value: 1 });
  await world.until("the row", () => live.map("map").get().items.length === 1);
  world.network.setOffline(true);
  for (let microtasks = 0; microtasks < 40; microtasks += 1) {
    const part = live.map("map", { prefix: "z/" });
    const writes = [live.call("post", { tag: 1 })];
    for (let count = 0; count < microtasks; count += 1) await Promise.resolve();
    writes.push(live.call("post", { tag: 1 }));
    assert.equal(part.get().items.length, part.get().loading ? 0 : 1);
    await Promise.all(writes);
    part.close();
    await world.sleep(10);
  }
});
