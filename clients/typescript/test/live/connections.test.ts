// What a page asks of its peers: streams, polls, probes and retries.

import assert from "node:assert/strict";
import { Refusal } from "./group.js";
import { worldTest } from "./world.js";

worldTest("twelve windows hold three streams, and all see each change", async (world) => {
  const tabs = [];
  for (let count = 0; count < 12; count += 1) {
    tabs.push(await world.openTab({ storage: count % 2 ? "test" : undefined }));
  }
  const cells = tabs.map(({ live }) => live.cell("cell"));
  await world.sleep(5000);
  assert.equal(world.network.streams.size, 3);
  assert(tabs.every(({ live }) => live.status.get().connected));
  world.group.append({ kind: "cell", type: "put", value: 5 });
  await world.until("the change", () => cells.every((cell) => cell.get().value === 5), 3000);

  const oldest = tabs[0]!.live;
  const list = oldest.list("list");
  await list.loaded();
  await oldest.call("post", { tag: 1 });
  await world.until("the echo of a window that polls", () => !list.get().pending, 500);
  tabs.slice(2).forEach(({ live }) => live.close());
  await world.sleep(1000);
  assert.equal(world.network.streams.size, 2);
});

worldTest("one client outlasts any number of hot reloads", async (world) => {
  const { client } = await world.openTab();
  const cells = [];
  for (let count = 0; count < 20; count += 1) {
    const live = await world.library.Live.open(client, { storage: "test" });
    cells.push(live.cell("cell"));
    await world.sleep(500);
  }
  world.group.append({ kind: "cell", type: "put", value: 5 });
  const newest = cells.at(-1)!;
  await world.until("the change", () => newest.get().value === 5, 200);
});

worldTest("a page that only reads leaves a silent peer within 6 s", async (world) => {
  const { live } = await world.openTab();
  const cell = live.cell("cell");
  await cell.loaded();
  await world.sleep(20_000);
  const watches = world.network.requests.filter((url) => url.pathname.endsWith("watch"));
  assert.equal(watches.length, 1);
  world.network.silentPeers = [live.status.get().peer!];
  world.group.append({ kind: "cell", type: "put", value: 5 });
  await world.until("the other peer", () => cell.get().value === 5, 6000);
});

worldTest("a call that no peer knows is reported at once, and backs off", async (world) => {
  const { network } = world;
  const unknown = new Refusal(503, "no_such_procedure");
  network.intercept = (_url, body) => body.includes("psot") && unknown;
  const { live } = await world.openTab();
  await live.call("psot");
  await world.until("the error", () => live.status.get().error?.code === "no_such_procedure", 1000);
  await world.sleep(10_000);
  network.requests.length = 0;
  await world.sleep(25_000);
  assert(network.requests.length <= 20, `${network.requests.length} requests`);
});
