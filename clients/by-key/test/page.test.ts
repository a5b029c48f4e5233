// A page in Chromium that reaches three real members through a relay. The tests share the group.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import type { QuorateError } from "quorate";
import { eventually, Group } from "./group.js";
import { PATIENCE_MS, stop } from "./processes.js";
import { Site, type Visit } from "./site.js";

const group = new Group();
const site = new Site();

before(async () => {
  await group.startRelay();
  await group.bootstrap(3);
  await site.start(group.relay!.url);
});

after(() => Promise.all([site.stop(), group.stop()]));

/** Runs a test with a token for one collection. Checks what the page has contacted and logged. */
function inPage(title: string, name: string, run: (visit: Visit, string: string) => Promise<void>) {
  test(title, { timeout: 4 * PATIENCE_MS }, async (context) => {
    const string = await group.connectionString(name);
    const visit = await site.visit();
    context.after(() => visit.page.close());
    await run(visit, string);
    assert.deepEqual(visit.errors, []);
    const origins = new Set(visit.urls.map((url) => new URL(url).origin));
    assert.deepEqual(origins, new Set([site.origin, group.relay!.url.replace("http", "ws")]));
    const token = await visit.page.evaluate(async (string) => (await byKey(string)).token!, string);
    for (const text of [...visit.urls, ...visit.logs]) {
      assert.ok(!text.includes("qconnect") && !text.includes(token), "a secret has leaked");
    }
  });
}

/** Creates a client that keeps its latest connection string in `sessionStorage`. */
function connect({ page }: Visit, string: string) {
  return page.evaluateHandle(
    async ({ string, timeoutMs }) => {
      const onChange = (latest: string) => sessionStorage.setItem("latest", latest);
      return new Client(await byKey(string, { onChange }), { timeoutMs });
    },
    { string, timeoutMs: PATIENCE_MS },
  );
}

inPage("closed watches and clients free their streams", "hits", async (visit, string) => {
  const client = await connect(visit, string);
  // A connection has 256 streams, and a page would have six connections over HTTP.
  for (const round of [1, 2, 3]) {
    const seen = await client.evaluate(async (client) => {
      const hits = client.counter("hits");
      const watches = await Promise.all(Array.from({ length: 100 }, () => hits.watch()));
      await hits.add(1);
      const changes = await Promise.all(watches.map((watch) => watch.next()));
      watches.forEach((watch) => watch.close());
      return changes.map((change) => change.value?.value);
    });
    assert.deepEqual(seen, Array(100).fill(round));
  }
  await client.evaluate((client) => client.close());
  await eventually("the sockets to close", () => visit.openSockets === 0);
});

inPage("an error names the cause, and not the string", "errors", async (visit, string) => {
  const failureOf = (text: string) =>
    visit.page.evaluate((text) => byKey(text).then(() => "", String), text);
  await visit.page.route("**/*.wasm", (route) => route.fulfill({ status: 404 }), { times: 1 });
  assert.match(await failureOf(string), /cannot load dialer_bg.wasm/);

  const withoutRelay = new Group();
  const direct = await withoutRelay
    .bootstrap(1)
    .then(() => withoutRelay.connectionString("direct"))
    .finally(() => withoutRelay.stop());
  for (const [text, cause] of [
    ["", /is missing/],
    ["127.0.0.1:8080", /not a connection string/],
    [string.slice(0, -9), /cut short/],
    [direct, /names no relay.*--relay/],
  ] as const) {
    const message = await failureOf(text);
    assert.match(message, cause);
    assert.doesNotMatch(message, /qconnect\w/);
  }
  const client = await connect(visit, `"${string.toUpperCase()}"\n`);
  assert.equal(await client.evaluate((client) => client.counter("errors").get()), 0);
});

inPage("a revoked token is refused until it is replaced", "note", async (visit, string) => {
  const client = await connect(visit, string);
  const write = (length: number) =>
    client.evaluate(async (client, length) => {
      const written = client.cell("note").set("n".repeat(length));
      return written.then(() => "applied").catch((error: QuorateError) => error.code);
    }, length);
  assert.equal(await write(1), "applied");
  await group.command("token", "revoke", "note");
  const next = await group.connectionString("next", "note");
  // The member responds before it has read this body.
  assert.equal(await write(900_000), "unauthorized");
  await client.evaluate(async (client, next) => client.setToken((await byKey(next)).token!), next);
  assert.equal(await write(1), "applied");
});

inPage("live writes outlast the relay and a reload", "log", async (visit, string) => {
  const open = async () =>
    (await connect(visit, string)).evaluateHandle(async (client) => {
      const live = await Live.open(client, { storage: "log" });
      const log = live.list<number>("log");
      await log.loaded();
      const push = (value: number) =>
        live.transaction({ then: [client.list("log").step.push(value)] });
      return { live, log, push };
    });
  let app = await open();
  const shown = () =>
    app.evaluate(({ log }) =>
      log.get().items.map(({ value, pending }) => (pending ? `${value} pending` : `${value}`)),
    );
  const shows = (items: string) => eventually(items, async () => (await shown()).join() === items);
  await app.evaluate(async ({ push }) => void (await push(1)));
  await shows("1");

  await stop(group.relay!.process, "SIGKILL");
  await app.evaluate(async ({ push }) => void (await push(2)));
  await app.evaluate(({ live }) => live.close());
  await visit.page.reload();
  app = await open();
  await app.evaluate(async ({ push }) => void (await push(3)));
  await shows("1,2 pending,3 pending");
  await group.startRelay();
  await shows("1,2,3");
});

inPage("each write applies once while all members are replaced", "sum", async (visit, string) => {
  const client = await connect(visit, string);
  const load = await client.evaluateHandle(async (client) => {
    const sum = client.counter("sum");
    const watch = await sum.watch();
    const state = { results: [] as unknown[], changes: [] as unknown[], isStopped: false };
    const write = async () => {
      while (!state.isStopped) {
        state.results.push(await sum.add(1));
        state.changes.push((await watch.next()).value?.value);
        await new Promise((resolve) => setTimeout(resolve, 20));
      }
    };
    return { state, done: write() };
  });
  const count = () => load.evaluate(({ state }) => state.changes.length);
  const progress = async () => {
    const before = await count();
    await eventually("more writes", async () => (await count()) > before + 2);
  };
  const latest = () => visit.page.evaluate(() => sessionStorage.getItem("latest"));
  const known = async () =>
    visit.page.evaluate(async (text) => (await byKey(text)).peers, (await latest()) ?? string);

  const original = new Set(group.members.map((member) => member.name));
  const isNew = (name: string) =>
    !original.has(name) && group.members.some((member) => member.name === name);
  while (original.size > 0) {
    await progress();
    await eventually("a member that will survive", async () => {
      return original.size > 1 || (await known()).some(isNew);
    });
    const used = await client.evaluate((client) => client.peer ?? "");
    const victim = original.has(used) ? used : [...original][0]!;
    original.delete(victim);
    await group.replace(victim);
  }
  await progress();
  const { results, changes } = await load.evaluate(async ({ state, done }) => {
    state.isStopped = true;
    await done;
    return state;
  });
  const expected = results.map((_, index) => index + 1);
  assert.deepEqual({ results, changes }, { results: expected, changes: expected });

  // Only the watch is open now.
  const names = group.members.map((member) => member.name).sort();
  await eventually("the new members", async () => (await known()).join() === names.join());
  await visit.page.reload();
  const reloaded = await connect(visit, (await latest())!);
  assert.equal(await reloaded.evaluate((client) => client.counter("sum").get()), results.length);
});
