// Deadlines, hung peers, outages, and the end of a client.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "quorate";
import { PATIENT, Peer } from "./peer.js";

const HOUR = 3_600_000;

test("an aborted call leaves its peer", async (context) => {
  const peers = [await Peer.start(context), await Peer.start(context)];
  const urls = peers.map((it) => it.url);
  const [counter, stop] = [new Client(urls, PATIENT).counter("n"), new AbortController()];
  const requests = peers.map((it) => it.next());
  const read = counter.get({ signal: stop.signal });
  await Promise.race(requests);
  stop.abort(new Error("enough"));
  await assert.rejects(read, /enough/);
  const again = counter.get();
  for (const exchange of await Promise.all(requests)) peers[0]!.respond(exchange, { result: 1 });
  assert.equal(await again, 1);
});

test("the last attempt of a call gets only the time that is left", async (context) => {
  const peer = await Peer.start(context);
  const read = new Client(peer.url, PATIENT).counter("n").get();
  const [first, now] = [await peer.next(), performance.now.bind(performance)];
  context.mock.method(performance, "now", () => now() + PATIENT.timeoutMs - 100_000);
  first.response.destroy();
  const { url } = await peer.answer({ result: 1 });
  assert.ok(Number(/timeout_ms=(\d+)/.exec(url)?.[1]) <= 80_000, url);
  assert.equal(await read, 1);
});

test("a lock, a claim and a watch outlast an outage at their first request", async (context) => {
  const [peer, now] = [await Peer.start(context), performance.now.bind(performance)];
  let offset = 0;
  context.mock.method(performance, "now", () => now() + offset);
  const group = new Client(peer.url, PATIENT);
  const outage = async () => {
    const exchange = await peer.next();
    offset += 2 * PATIENT.timeoutMs;
    exchange.response.destroy();
  };

  const [watch, { response }] = await Promise.all([group.map("m").watch(), peer.stream("")]);
  response.end('event: end\ndata: {"error":"no_quorum","message":"","hint":""}\n\n');
  const change = watch.next();
  await outage();
  const resumed = await peer.stream('id: aa/1/2\nevent: change\ndata: {"type":"clear"}\n\n');
  assert.match(resumed.url, /\/watch\?/);
  assert.deepEqual((await change).value, { type: "clear" });
  watch.close();

  const locking = group.lock("l", { ttlMs: 24 * HOUR });
  await outage();
  await peer.answer({ lease: "1" });
  await peer.answer({ acquired: true, token: "5" });
  const lock = await locking;
  assert.equal(lock.token, 5n);
  await Promise.all([lock.release(), peer.answer({ revoked: true })]);

  const claiming = group.queue("q").claim({ ttlMs: 24 * HOUR });
  await outage();
  await peer.answer({ result: 1 });
  await peer.answer({ lease: "2" });
  await peer.answer({ result: { id: 3, value: null, deliveries: 1, lease: "2" } });
  const job = await claiming;
  assert.equal(job.id, 3);
  await Promise.all([job.release(), peer.answer({ revoked: true })]);
});

test("a claim at an address that has never answered fails", async (context) => {
  const peer = await Peer.start(context);
  peer.respond = ({ response }) => void response.destroy();
  const claiming = new Client(peer.url, { timeoutMs: 300 }).queue("q").claim();
  await assert.rejects(claiming, { kind: "unavailable" });
});

test("close ends waits, revokes leases and releases the registration", async (context) => {
  const peer = await Peer.start(context);
  const group = new Client(peer.url, PATIENT);
  await Promise.all([group.counter("n").add(1), peer.answer({ result: 1 })]);
  const [lease] = await Promise.all([group.lease({ ttlMs: HOUR }), peer.answer({ lease: "7" })]);
  const [watch] = await Promise.all([group.map("m").watch(), peer.stream("")]);
  const [change, claiming] = [watch.next(), assert.rejects(group.queue("q").claim(), /closed/)];
  await peer.next();
  const closing = group.close();
  assert.equal(lease.signal.aborted, true);
  assert.match((await peer.answer({ revoked: true })).url, /^\/v1\/leases\/7\?/);
  const { method, url } = await peer.refuse(404, "no_route");
  assert.match(`${method} ${url}`, /^DELETE \/v1\/clients\/c1\?/);
  await Promise.all([closing, claiming, group.close()]);
  assert.equal((await change).done, true);
  await assert.rejects(group.counter("n").add(1), { kind: "invalid_input" });
});

test("close keeps the registration of a write in progress", async (context) => {
  const peer = await Peer.start(context);
  const group = new Client(peer.url, PATIENT);
  const added = assert.rejects(group.counter("n").add(1), { kind: "outcome_unknown" });
  await peer.next();
  await Promise.all([group.close(), added]);
  assert.equal(peer.unanswered, 0);
});
