// A client in trouble sends fewer requests, and a burst is no trouble.

import assert from "node:assert/strict";
import { test } from "node:test";

import { Client } from "quorate";

import { PATIENT, Peer } from "./peer.js";

/** A timer can fire slightly early. */
const SLACK = 10;

void test("a call waits for Retry-After, but not at another peer", async (context) => {
  const peers = [await Peer.start(context), await Peer.start(context)];
  const client = new Client(peers[0]!.url, PATIENT);
  const read = client.counter("n").get();
  const first = await peers[0]!.next();
  const refused = performance.now();
  first.response.writeHead(429, { "retry-after": "1" }).end();
  const second = await peers[0]!.next();
  assert.ok(performance.now() - refused >= 1000 - SLACK);
  client.setAddresses([peers[1]!.url]);
  second.response.writeHead(429, { "retry-after": "86400" }).end();
  await peers[1]!.answer({ result: 1 });
  assert.equal(await read, 1);
});

void test("a busy proxy is not asked for the status during its Retry-After", async (context) => {
  const fetch = context.mock.method(globalThis, "fetch", () => {
    return Promise.resolve(new Response("", { status: 429, headers: { "retry-after": "60" } }));
  });
  const client = new Client("http://proxy.invalid", { timeoutMs: 2000 });
  await assert.rejects(client.counter("n").get(), { kind: "unavailable" });
  assert.ok(fetch.mock.callCount() <= 3);
});

void test("the first retry after a stopped peer has no pause", async (context) => {
  const peers = [await Peer.start(context), await Peer.start(context)];
  const urls = peers.map((peer) => peer.url);
  const read = new Client(urls, PATIENT).counter("n").get();
  const first = await peers[0]!.next();
  // With this jitter, any backoff would last half of the call's time.
  context.mock.method(Math, "random", () => 1e6);
  const stopped = performance.now();
  first.response.destroy();
  await Promise.all([read, peers[1]!.answer({ result: 1 })]);
  assert.ok(performance.now() - stopped < PATIENT.timeoutMs / 3);
});

void test("the pauses of a call grow", async (context) => {
  const [peer, began] = [await Peer.start(context), performance.now()];
  const read = new Client(peer.url, PATIENT).counter("n").get();
  for (let attempt = 0; attempt < 4; attempt++) await peer.refuse(503, "no_quorum");
  await Promise.all([read, peer.answer({ result: 1 })]);
  assert.ok(performance.now() - began >= 100 + 150 + 225 + 337 - 4 * SLACK);
});

for (const isOutage of [false, true]) {
  const end = isOutage ? "fails with an outage" : "outlasts its timeout";
  void test(`a call that waits for its turn ${end}`, async (context) => {
    const [peer, now] = [await Peer.start(context), performance.now.bind(performance)];
    const client = new Client(peer.url, PATIENT);
    // Calls of procedures share no batch.
    const calls = Array.from({ length: 65 }, () => client.callProcedure("p", null));
    const settled = Promise.allSettled(calls);
    const running = [];
    while (running.length < 64) running.push(await peer.next());
    context.mock.method(performance, "now", () => now() + 2 * PATIENT.timeoutMs);
    for (const exchange of running) peer.respond(exchange, { result: 1 }, isOutage ? 429 : 200);
    if (isOutage) await assert.rejects(calls[64]!, /behind earlier calls/);
    else await Promise.all([calls[64], peer.answer({ result: 1 })]);
    await settled;
  });
}
