// Transfers that are slower than the timeout, and transfers that stall.

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "quorate";
import { Peer } from "./peer.js";

const SHORT = { timeoutMs: 3000 };
const LARGE = "x".repeat(500_000);

test("a download that makes progress outlasts the timeout", async (context) => {
  const peer = await Peer.start(context);
  const read = new Client(peer.url, SHORT).kv.get("k");
  const { response } = await peer.next();
  for (let count = 0; count < 40; count++) {
    response.write("x".repeat(1000));
    await sleep(SHORT.timeoutMs / 30);
  }
  response.end();
  assert.equal((await read)?.length, 40_000);
  assert.equal(peer.unanswered, 0);
});

test("a download that stalls is repeated, even after the timeout", async (context) => {
  const peer = await Peer.start(context);
  const read = new Client(peer.url, SHORT).kv.get("k");
  (await peer.next()).response.write(LARGE);
  await peer.answer("whole");
  assert.equal((await read)?.length, 5);
});

test("single bytes do not hold a call", async (context) => {
  const peer = await Peer.start(context);
  const read = new Client(peer.url, SHORT).kv.get("k");
  const { response } = await peer.next();
  const trickle = setInterval(() => response.write("x"), 100);
  context.after(() => clearInterval(trickle));
  await assert.rejects(read, { kind: "unavailable" });
});

test("an upload outlasts the timeout while its peer answers probes", async (context) => {
  const peer = await Peer.start(context);
  const pushed = new Client(peer.url, SHORT).queue("q").push(LARGE);
  const exchange = await peer.next();
  await sleep(SHORT.timeoutMs * 1.5);
  peer.respond(exchange, { result: 1 });
  assert.equal(await pushed, 1);
  assert.equal(peer.unanswered, 0);
});

test("an upload ends if a proxy answers the probes for a peer that is gone", async (context) => {
  const peer = await Peer.start(context);
  peer.probeStatus = 502;
  const pushed = new Client(peer.url, SHORT).queue("q").push(LARGE);
  await assert.rejects(pushed, { kind: "outcome_unknown" });
});

test("the retries of a large request back off", async (context) => {
  const peer = await Peer.start(context);
  const pushed = new Client(peer.url, { timeoutMs: 600_000 }).queue("q").push(LARGE);
  await peer.refuse(503, "no_quorum");
  const began = performance.now();
  for (let count = 0; count < 3; count++) await peer.refuse(503, "no_quorum");
  await Promise.all([pushed, peer.answer({ result: 1 })]);
  assert.ok(performance.now() - began > 1400);
});
