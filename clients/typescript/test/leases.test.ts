// Leases and claims across a suspend or an abort.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "quorate";
import { PATIENT, Peer } from "./peer.js";

const HOUR = 3_600_000;

test("a suspend that stops the monotonic clock and the timers loses a lease", async (context) => {
  const peer = await Peer.start(context);
  const group = new Client(peer.url, PATIENT);
  const grant = async () =>
    (await Promise.all([group.lease({ ttlMs: HOUR }), peer.answer({ lease: "1" })]))[0];
  const [asked, awaited] = [await grant(), await grant()];
  const [lost, now] = [awaited.lost(), Date.now()];
  assert.equal(asked.signal.aborted, false);
  context.mock.method(Date, "now", () => now + HOUR);
  assert.equal(asked.signal.aborted, true);
  assert.equal((await lost).kind, "lost");
});

test("a claim whose response was slow is renewed before it is returned", async (context) => {
  const peer = await Peer.start(context);
  const claiming = new Client(peer.url, PATIENT).queue("q").claim({ ttlMs: HOUR });
  await peer.answer({ result: 1 });
  await peer.answer({ lease: "7" });
  const [exchange, now] = [await peer.next(), Date.now()];
  context.mock.method(Date, "now", () => now + HOUR);
  peer.respond(exchange, { result: { id: 1, value: null, deliveries: 1, lease: "7" } });
  assert.match((await peer.answer({ lease: "7" })).url, /^\/v1\/leases\/7\/keep-alive/);
  const claim = await claiming;
  await Promise.all([claim.release(), peer.refuse(404, "lease_not_found")]);
  assert.equal(claim.signal.aborted, false);
});

test("a job that is claimed after an abort is given back", async (context) => {
  const [peer, stop] = [await Peer.start(context), new AbortController()];
  const queue = new Client(peer.url, PATIENT).queue("q");
  const claiming = queue.claim({ ttlMs: HOUR, signal: stop.signal });
  await peer.answer({ result: 1 });
  await peer.answer({ lease: "7" });
  const exchange = await peer.next();
  stop.abort(new Error("enough"));
  await assert.rejects(claiming, /enough/);
  peer.respond(exchange, { result: { id: 1, value: null, deliveries: 1, lease: "7" } });
  const { method, url } = await peer.answer({ revoked: true });
  assert.match(`${method} ${url}`, /^DELETE \/v1\/leases\/7\?/);
});

test("a job whose block ends without an ack comes back with a backoff", async (context) => {
  const peer = await Peer.start(context);
  const queue = new Client(peer.url, PATIENT).queue("q");
  for (const [deliveries, delay] of Object.entries({ 1: 1000, 3: 4000, 5000: 300_000 })) {
    const claiming = queue.claim({ ttlMs: HOUR });
    await peer.answer({ result: 1 });
    await peer.answer({ lease: "7" });
    await peer.answer({ result: { id: 1, value: null, deliveries: +deliveries, lease: "7" } });
    const disposed = (await claiming)[Symbol.asyncDispose]();
    const { body } = await peer.answer({ result: null });
    assert.deepEqual(JSON.parse(body), { id: 1, lease: "7", delay: `${delay}ms` });
    assert.equal((await peer.answer({ revoked: true })).method, "DELETE");
    await disposed;
  }
});

test("the lease of a claim is renewed while its job arrives", async (context) => {
  const peer = await Peer.start(context);
  const claiming = new Client(peer.url, PATIENT).queue("q").claim({ ttlMs: HOUR });
  await peer.answer({ result: 1 });
  const [grant, now] = [await peer.next(), Date.now()];
  context.mock.method(Date, "now", () => now + HOUR / 2);
  peer.respond(grant, { lease: "7" });
  const requests = [await peer.next(), await peer.next()];
  const claim = requests.find(({ url }) => url.includes("/claim?"));
  assert.ok(claim && requests.some(({ url }) => url.startsWith("/v1/leases/7/keep-alive?")));
  assert.deepEqual(JSON.parse(claim.body), { lease: "7" });
  peer.respond(claim, { error: "wrong_kind", message: "refused", hint: "none" }, 409);
  await assert.rejects(claiming, { code: "wrong_kind" });
  assert.equal((await peer.answer({ revoked: true })).method, "DELETE");
});

test("a long Retry-After does not cost a lease", async (context) => {
  const peer = await Peer.start(context);
  const granting = new Client(peer.url, PATIENT).lease({ ttlMs: 12_000 });
  const [lease] = await Promise.all([granting, peer.answer({ lease: "1" })]);
  (await peer.next()).response.writeHead(503, { "retry-after": "86400" }).end();
  assert.match((await peer.answer({ lease: "1" })).url, /keep-alive/);
  assert.equal(lease.signal.aborted, false);
});
