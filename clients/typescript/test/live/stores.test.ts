// The stores: their contract, their errors, and the package's size.

import assert from "node:assert/strict";
import { test } from "node:test";
import { gzipSync } from "node:zlib";
import { build } from "esbuild";
import type { Draft } from "quorate/live";
import { derived, get } from "svelte/store";
import { Refusal } from "./group.js";
import { worldTest } from "./world.js";

worldTest("a derived Svelte store never sees half of a transaction", async (world) => {
  const { live } = await world.openTab();
  const [list, counter] = [live.list("list"), live.counter("counter")];
  const both = derived([list, counter], ([{ items }, { value }]) => `${items.length}=${value}`);
  const seen: string[] = [];
  both.subscribe((text) => seen.push(text));
  await counter.loaded();
  await live.call("post", { tag: 1 });
  await world.until("the echo", () => !get(counter).pending);
  assert.deepEqual(seen, ["0=0", "1=1"]);
});

worldTest("parts that are opened together appear together, beside writes", async (world) => {
  // The map takes many pages, and each write prompts a new look at the loaded counter.
  for (let value = 0; value < 300; value += 1) {
    world.group.append({ kind: "map", type: "put", key: `z/${value}`, value });
  }
  const { live } = await world.openTab();
  const parts = [live.counter("counter"), live.map("map")];
  const seen: string[] = [];
  const loading = derived(parts, (views) => views.map((view) => view.loading).join());
  loading.subscribe((text) => seen.push(text));
  let tag = 0;
  while (seen.at(-1) !== "false,false") await live.call("post", { tag: (tag += 1) });
  assert(tag > 3);
  assert.deepEqual(seen, ["true,true", "false,false"]);
});

worldTest("a part whose load keeps failing holds up no other", async (world) => {
  world.network.intercept = (url) => url.pathname.includes("map") && new Refusal(500, "internal");
  const { live } = await world.openTab();
  const [map, cell] = [live.map("map"), live.cell("cell")];
  await world.until("the other part", () => !cell.get().loading);
  assert(map.get().loading);
});

worldTest("views and rows keep their identity, and cannot be changed", async (world) => {
  world.group.append({ kind: "map", type: "put", key: "z", value: 0 });
  world.group.isFull = true;
  const { live } = await world.openTab();
  const [map, cell] = [live.map("map"), live.cell("cell")];
  await world.until("a connection", () => live.status.get().connected && !map.get().loading);
  const [confirmed] = map.get().items;
  await live.call("post", { tag: 1 });
  const view = map.get();
  assert.deepEqual(view.items[0], { key: "b/1", value: 1, pending: true });
  assert.equal(view.items[1], confirmed);
  world.group.append({ kind: "cell", type: "put", value: 5 });
  await world.until("the change", () => cell.get().value === 5);
  assert.equal(live.map("map").get(), view);
  assert(Object.isFrozen(view.items) && Object.isFrozen(confirmed));
});

worldTest("a wrong prediction ends soon, and one that throws changes nothing", async (world) => {
  const post = (draft: Draft, { tag }: { tag: number }) => {
    draft.cell("cell").set(tag);
    if (tag === 2) throw new Error("mistake");
  };
  const { live } = await world.openTab({ predict: { post } });
  const cell = live.cell("cell");
  await cell.loaded();
  await live.call("post", { tag: 1 });
  await live.call("post", { tag: 2 });
  assert.equal(cell.get().value, 1);
  assert.equal(live.status.get().error?.code, "prediction_failed");
  await world.until("the prediction ends", () => cell.get().value === undefined, 3000);
});

worldTest("a part without a right fails alone, until a new token", async (world) => {
  const { client, live } = await world.openTab();
  const [map, cell] = [live.map("map"), live.cell("cell")];
  await map.loaded();
  live.status.subscribe(({ needsToken }) => assert(!needsToken));
  world.network.intercept = (url, body) =>
    (url.pathname + body).includes("map") && new Refusal(403, "missing_right");
  client.setToken("first");
  world.group.append({ kind: "cell", type: "put", value: 5 });
  await world.until("the other part", () => cell.get().value === 5);
  await assert.rejects(map.loaded(), { code: "missing_right" });
  world.network.intercept = undefined;
  client.setToken("first");
  await map.loaded();
});

worldTest("a part that grows beyond its limit fails alone", async (world) => {
  const { live } = await world.openTab({ storage: undefined });
  const [set, cell] = [live.set("set"), live.cell("cell")];
  await set.loaded();
  for (let count = 0; count < 33; count += 1) {
    world.group.append({ kind: "set", type: "put", key: String(count).padEnd(1 << 20) });
    await world.sleep(200);
  }
  world.group.append({ kind: "cell", type: "put", value: 5 });
  await world.until("the other part", () => cell.get().value === 5);
  assert.equal(set.get().error?.code, "too_large");
});

worldTest("peers without the route are reported with backoff, and passed over", async (world) => {
  const { network } = world;
  const lacks = (url: URL) => url.pathname.endsWith("watch") && new Refusal(404, "no_such_address");
  network.intercept = lacks;
  const { live } = await world.openTab();
  live.cell("cell");
  await world.sleep(30_000);
  assert.equal(live.status.get().error?.code, "upgrade_required");
  assert(network.requests.length < 60);
  network.intercept = (url) => url.host === "a.invalid" && lacks(url);
  await world.until("the other peer", () => live.status.get().peer === "http://b.invalid");
});

worldTest("a hidden tab frees its connection, and its views age", async (world) => {
  const { live } = await world.openTab();
  const cell = live.cell("cell");
  await world.until("a connection", () => live.status.get().connected);
  world.setHidden(true);
  await world.until("an age", () => cell.get().ageMs > 15_000);
  assert.equal(world.network.streams.size, 0);
  world.setHidden(false);
  await world.until("a connection", () => cell.get().ageMs === 0, 1000);
});

worldTest("bad arguments are refused, and closing ends every wait", async (world) => {
  world.network.setOffline(true);
  await assert.rejects(world.openTab({ storage: "" }), /storage is empty/);
  await assert.rejects(world.openTab({ predict: { post: 1 as never } }), /a function/);
  const { live } = await world.openTab();
  assert.throws(() => live.map("map", { prefx: "a" } as never), /unknown option/);
  assert.throws(() => live.map("map", { prefix: "a/", start: "3" }), /whole key/);
  await assert.rejects(live.call("post", { at: new Date() }), /arguments.at is Date/);
  await assert.rejects(live.call("post", "é".repeat(1 << 19)), /the limit is 1048576/);
  const closed = live.cell("closed");
  closed.close();
  await assert.rejects(closed.loaded(), /the part is closed/);
  const write = await live.call("post", { tag: 1 });
  const loaded = live.cell("cell").loaded();
  live.close();
  await assert.rejects(loaded, /closed/);
  await assert.rejects(write.settled, { kind: "outcome_unknown" });
  await assert.rejects(live.call("post"), /closed/);
});

test("live state adds less than 18 kB to a bundle, and no dependency", async (context) => {
  const size = async (contents: string) => {
    const stdin = { contents, resolveDir: "." };
    const options = { bundle: true, minify: true, format: "esm" } as const;
    const result = await build({ ...options, stdin, write: false, metafile: true });
    assert(!Object.keys(result.metafile.inputs).some((path) => path.includes("node_modules")));
    return gzipSync(result.outputFiles[0]!.contents).length;
  };
  const client = 'export * from "quorate";';
  const added = (await size(`${client} export * from "quorate/live";`)) - (await size(client));
  context.diagnostic(`${added} bytes`);
  assert(added < 18_000);
});
