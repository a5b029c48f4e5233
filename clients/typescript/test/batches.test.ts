// Batches, against a mock peer that never answers the two requests before them.

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";

import { Client } from "quorate";

import { PATIENT, Peer } from "./peer.js";

function message(index: number, status: number, body: object): string {
  const text = JSON.stringify(body);
  return `${index} ${status} ${text.length}\nquorate-cursor: aa/1/1\n\n${text}\n`;
}

const refusal = (error: string) => ({ error, message: "refused", hint: "none" });

/** Returns a counter whose next reads, or writes, wait in a batch. */
async function start(context: TestContext, kind: "reads" | "writes") {
  // With a stopped clock, the two requests still count on a slow machine.
  const now = performance.now();
  context.mock.method(performance, "now", () => now);
  const peer = await Peer.start(context);
  const client = new Client(peer.url, { ...PATIENT, token: "first" });
  context.after(() => client.close());
  const counter = client.counter("c");
  for (let held = 0; held < 2; held++) {
    (kind === "reads" ? counter.get() : counter.add(0)).catch(() => {});
    assert.match((await peer.next()).url, /^\/v1\/collections/);
  }
  return { peer, client, counter };
}

void test("each operation of a batch ends by itself", async (context) => {
  const { peer, counter } = await start(context, "writes");
  const [slow, served, refused, alone] = [1, 2, 3, 4].map((delta) => counter.add(delta));
  const { response } = await peer.next();
  const second = message(1, 200, { result: 7 });
  response.write(message(2, 403, refusal("missing_right")) + second.slice(0, -3));
  await assert.rejects(refused!, { code: "missing_right" });
  response.write(second.slice(-3) + message(3, 421, refusal("send_alone")));
  assert.equal(await served, 7);
  assert.equal((await peer.answer({ result: 8 })).body, '{"delta":4}');
  assert.equal(await alone, 8);
  response.end(message(0, 200, { result: 9 }));
  assert.equal(await slow, 9);
});

for (const status of [404, 501, 200]) {
  void test(`after a batch fails with ${status}, its writes keep their keys`, async (context) => {
    const { peer, counter } = await start(context, "writes");
    const added = Promise.all([counter.add(1), counter.add(2)]);
    const batch = await peer.answer("a page of a proxy\n\n", status);
    for (let write = 0; write < 2; write++) {
      const { headers } = await peer.answer({ result: 1 });
      for (const name of ["quorate-request", "quorate-nonce"]) {
        assert.ok(batch.body.includes(`${name}: ${String(headers[name])}\n`));
      }
    }
    assert.deepEqual(await added, [1, 1]);
  });
}

for (const fault of ["busy", "lost"]) {
  void test(`a ${fault} batch does not end the batching`, async (context) => {
    const { peer, counter } = await start(context, "reads");
    const served = message(0, 200, { result: 1 }) + message(1, 200, { result: 1 });
    await Promise.all([counter.get(), counter.get(), peer.answer(served)]);
    const reads = Promise.all([counter.get(), counter.get()]);
    const { response } = await peer.next();
    if (fault === "lost") response.destroy();
    else response.writeHead(429, { "retry-after": "0" }).end(JSON.stringify(refusal("busy")));
    // The two retries may be too far apart for one batch.
    for (let left = 2; left > 0; ) {
      const retry = await peer.next();
      const isBatch = retry.url === "/v1/batch";
      peer.respond(retry, isBatch ? served : { result: 1 });
      left -= isBatch ? 2 : 1;
    }
    assert.deepEqual(await reads, [1, 1]);
    const later = Promise.all([counter.get(), counter.get()]);
    assert.equal((await peer.answer(served)).url, "/v1/batch");
    await later;
  });
}

void test("a batch has one token, and no operation that was aborted", async (context) => {
  const { peer, client, counter } = await start(context, "reads");
  const cancel = new AbortController();
  const aborted = counter.get({ signal: cancel.signal });
  const reads = [counter.get(), counter.get()];
  cancel.abort();
  client.setToken("second");
  reads.push(counter.get(), counter.get());
  await assert.rejects(aborted, { name: "AbortError" });
  for (const batch of [await peer.next(), await peer.next()]) {
    assert.equal(batch.body.match(/^GET /gm)?.length, 2);
    const result = batch.headers.authorization === "Bearer first" ? 1 : 2;
    peer.respond(batch, message(0, 200, { result }) + message(1, 200, { result }));
  }
  assert.deepEqual(await Promise.all(reads), [1, 1, 2, 2]);
});

void test("writes that outrun a slow one take a new registration", async (context) => {
  const peer = await Peer.start(context);
  const counter = new Client(peer.url, PATIENT).counter("c");
  const slow = counter.add(1);
  const held = await peer.next();
  for (let sequence = 2; sequence <= 4097; sequence++) {
    const [, { headers }] = await Promise.all([counter.add(1), peer.answer({ result: 1 })]);
    assert.equal(headers["quorate-request"], sequence <= 4096 ? `c1/${sequence}/1` : "c2/1/1");
  }
  peer.respond(held, { result: 7 });
  assert.equal(await slow, 7);
  const { method, url } = await peer.answer({});
  assert.match(`${method} ${url}`, /^DELETE \/v1\/clients\/c1/);
});
