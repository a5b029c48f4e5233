// A page across deployments and rollbacks of its program.

import assert from "node:assert/strict";
import type { Live, LiveOptions } from "quorate/live";
import { Refusal } from "./group.js";
import { PEERS } from "./network.js";
import { type World, worldTest } from "./world.js";

/** Returns each value of the row `a` that the page is given, from now on. */
function follow(live: Live): unknown[] {
  const seen: unknown[] = [];
  live.map("map").subscribe((view) => {
    if (!view.loading && view.get("a") !== seen.at(-1)) seen.push(view.get("a"));
  });
  return seen;
}

async function visit(world: World, options: LiveOptions, ms = 5000): Promise<unknown[]> {
  const { live } = await world.openTab(options);
  const seen = follow(live);
  await world.sleep(ms);
  live.close();
  return seen;
}

function deploy(world: World, version: number): void {
  if (world.group.index === 0) world.group.append({ kind: "map", type: "put", key: "a", value: 1 });
  world.network.version = () => version;
  world.network.cutStreams();
}

worldTest("a new build gets only its peer's types, also after a rollback", async (world) => {
  for (const version of [0, 1, 2, 1, 0]) {
    deploy(world, version);
    const [options, rows] = [{ build: `v${version}` }, [100 * version + 1]];
    assert.deepEqual(await visit(world, options), rows);
    // The same build waits for no peer.
    world.network.silentPeers = PEERS;
    assert.deepEqual(await visit(world, options, 500), rows);
    world.network.silentPeers = [];
  }
});

worldTest("the default build is the URLs of the scripts", async (world) => {
  for (const version of [1, 2]) {
    deploy(world, version);
    world.replace(globalThis.document, { scripts: [{ src: `/main-${version}.js` }] });
    assert.deepEqual(await visit(world, {}), [100 * version + 1]);
  }
});

worldTest("a new build with the same types loads nothing, and waits only once", async (world) => {
  deploy(world, 1);
  await visit(world, { build: "old" });
  world.network.listedItems = 0;
  assert.deepEqual(await visit(world, { build: "new" }, 1000), [101]);
  assert.equal(world.network.listedItems, 0);
  world.network.silentPeers = PEERS;
  assert.deepEqual(await visit(world, { build: "new" }, 500), [101]);
});

worldTest("without a peer, a new build shows the old rows and confirms nothing", async (world) => {
  deploy(world, 1);
  await visit(world, { build: "old" });
  deploy(world, 2);
  world.network.silentPeers = PEERS;
  assert.deepEqual(await visit(world, { build: "new" }, 2000), []);
  assert.deepEqual(await visit(world, { build: "new" }, 4000), [101]);
  world.network.silentPeers = [];
  world.network.setOffline(true);
  assert.deepEqual(await visit(world, { build: "new" }, 1000), [101]);
  world.network.setOffline(false);
  assert.deepEqual(await visit(world, { build: "new" }), [201]);
});

worldTest("a blocked call does not release the rows of another build", async (world) => {
  const unknown = new Refusal(503, "no_such_procedure");
  const busy = new Refusal(429, "busy");
  deploy(world, 2);
  world.network.intercept = (_url, body) => body.includes('"next"') && unknown;
  const { live } = await world.openTab({ build: "new" });
  await live.map("map").loaded();
  await live.call("next");
  live.close();
  deploy(world, 1);
  const slowUntil = performance.now() + 1000;
  world.network.intercept = (url, body) => {
    if (url.pathname.endsWith("watch")) return performance.now() < slowUntil && busy;
    return body.includes('"next"') && unknown;
  };
  assert.deepEqual(await visit(world, { build: "old" }), [101]);
});

worldTest("open windows follow a deployment without a write, also by polling", async (world) => {
  deploy(world, 1);
  const windows: unknown[][] = [];
  for (let count = 0; count < 5; count += 1) windows.push(follow((await world.openTab()).live));
  await world.sleep(5000);
  deploy(world, 2);
  await world.sleep(15_000);
  assert.deepEqual(windows, Array(5).fill([101, 201]));
});

worldTest("a proxy that alternates between two versions causes few loads", async (world) => {
  deploy(world, 1);
  let requests = 0;
  world.network.version = () => 1 + (requests++ % 2);
  const seen = follow((await world.openTab()).live);
  await world.sleep(60_000);
  assert(world.network.listedItems > 5 && world.network.listedItems < 20);
  deploy(world, 2);
  await world.until("the new rows", () => seen.at(-1) === 201);
});

worldTest("the pages of one load have one representation", async (world) => {
  for (const key of "abcd") world.group.append({ kind: "map", type: "put", key, value: 1 });
  let requests = 0;
  world.network.version = () => (requests++ === 0 ? 1 : 2);
  const { items } = await (await world.openTab()).live.map<number>("map").loaded();
  assert.equal(items.map((item) => item.value).join(), "201,201,201,201");
});

for (const refusal of [
  new Refusal(503, "no_such_procedure"),
  new Refusal(503, "outdated_peer"),
  new Refusal(504, "unknown", 'the call of "next" has not completed in time'),
  new Refusal(507, "quota_exceeded"),
]) {
  worldTest(`${refusal.code} shows the blocked call, until it is withdrawn`, async (world) => {
    world.network.intercept = (_url, body) => body.includes('"next"') && refusal;
    const { live } = await world.openTab();
    const blockers = new Set<number | undefined>();
    live.status.subscribe(({ blocked }) => blockers.add(blocked?.id));
    const { id } = await live.call("next", { tag: 1 });
    const later = await live.call("post", { tag: 2 });
    await world.until("the report", () => !!live.status.get().blocked, 2000);
    const { blocked } = live.status.get();
    assert.equal(blocked?.call?.procedure, "next");
    assert.equal(blocked.reason, `${refusal.text}; none`);
    await world.sleep(20_000);
    assert.equal(live.status.get().blocked, blocked);
    await live.withdraw(id);
    assert.equal(live.status.get().blocked, undefined);
    await later.settled;
    assert.deepEqual([...blockers], [undefined, id]);
  });
}

worldTest("an outage blocks no call, and an outdated peer is left", async (world) => {
  const { network } = world;
  const refuse = (refusal: Refusal, peers: string[]) => (url: URL) => {
    return url.pathname === "/v1/outbox" && peers.includes(url.origin) && refusal;
  };
  network.intercept = refuse(new Refusal(504, "unknown"), PEERS);
  const { live } = await world.openTab();
  await live.call("post", { tag: 1 });
  await world.until("the error", () => !!live.status.get().error, 60_000);
  assert.equal(live.status.get().blocked, undefined);
  for (const [tag, peer] of PEERS.entries()) {
    network.intercept = refuse(new Refusal(503, "outdated_peer"), [peer]);
    await (await live.call("post", { tag })).settled;
  }
});

worldTest("a prediction gets its user", async (world) => {
  world.network.token = "qt_secret.ada";
  world.network.setOffline(true);
  const { live } = await world.openTab({
    predict: { post: (draft) => draft.cell("cell").set(draft.user ?? "") },
  });
  const cell = live.cell("cell");
  await live.call("post");
  assert.equal(cell.get().value, "ada");
});
