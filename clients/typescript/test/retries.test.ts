// Idempotency keys, failover between histories, and aborted calls.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { Client } from "quorate";
import { type Exchange, PATIENT, Peer } from "./peer.js";

const keyOf = (exchange: Exchange) => exchange.headers["quorate-request"];

test("a retry keeps its key, which names the lowest open write", async (context) => {
  const peer = await Peer.start(context);
  const counter = new Client(peer.url, PATIENT).counter("n");
  const first = counter.add(1);
  const slow = await peer.next();
  const second = counter.add(1);
  const lost = await peer.next();
  assert.equal(keyOf(lost), "c1/2/1");
  peer.respond(slow, { result: 1 });
  assert.equal(await first, 1);
  lost.response.destroy();
  assert.equal(keyOf(await peer.answer({ result: 2 })), "c1/2/2");
  assert.equal(await second, 2);
});

test("an expired client registers again if nothing was applied", async (context) => {
  const peer = await Peer.start(context);
  const added = new Client(peer.url, PATIENT).counter("n").add(1);
  await peer.refuse(503, "no_quorum");
  await peer.refuse(410, "client_expired");
  assert.equal(keyOf(await peer.answer({ result: 1 })), "c2/1/1");
  assert.equal(await added, 1);
});

test("after a proxy's 503, an expired client leaves the outcome unknown", async (context) => {
  const peer = await Peer.start(context);
  const added = new Client(peer.url, PATIENT).counter("n").add(1);
  await peer.answer("<h1>Service Unavailable</h1>", 503);
  await peer.refuse(410, "client_expired");
  await assert.rejects(added, { kind: "outcome_unknown", code: "client_expired" });
});

test("a success that is not a peer's leaves the outcome unknown", async (context) => {
  const peer = await Peer.start(context);
  const added = new Client(peer.url, PATIENT).counter("n").add(1);
  await peer.answer({});
  await assert.rejects(added, { kind: "outcome_unknown", message: /not from a Quorate peer/ });
});

test("a peer that is behind is the last choice", async (context) => {
  const [stale, current] = [await Peer.start(context), await Peer.start(context)];
  const respond = stale.respond.bind(stale);
  const status = { genesis: "aa", leader: "a", behind: "a full disk" };
  // The stale peer answers last, so the survey cannot end without the other one.
  const hasAnswered = new Promise<void>((resolve) => {
    const respondAtOnce = current.respond.bind(current);
    current.respond = (exchange, body) => resolve(respondAtOnce(exchange, body));
  });
  stale.respond = (exchange) => void hasAnswered.then(() => respond(exchange, status));
  const read = new Client([stale.url, current.url], PATIENT).counter("n").get();
  await current.answer({ result: 2 });
  assert.equal(await read, 2);
  assert.equal(stale.unanswered, 0);
});

test("a client does not choose between two histories", async (context) => {
  const peer = await Peer.start(context);
  const status = { genesis: "aa", leader: "a", conflict: "bb" };
  const respond = peer.respond.bind(peer);
  peer.respond = (exchange) => respond(exchange, status);
  await assert.rejects(new Client(peer.url, PATIENT).counter("n").get(), { kind: "split_brain" });
});

test("a client does not follow its peer into another history", async (context) => {
  const peer = await Peer.start(context);
  const counter = new Client(peer.url, PATIENT).counter("n");
  const read = counter.get();
  const exchange = await peer.next();
  const deadline = performance.now() + PATIENT.timeoutMs;
  context.mock.method(performance, "now", () => deadline);
  peer.genesis = "bb";
  peer.respond(exchange, { result: 1 });
  await assert.rejects(read, { kind: "split_brain" });
});

test("an abort closes the request, and frees the turns of queued calls", async (context) => {
  const peer = await Peer.start(context);
  const [counter, stop] = [new Client(peer.url, PATIENT).counter("n"), new AbortController()];
  const calls = Array.from({ length: 200 }, () => counter.get({ signal: stop.signal }));
  const closed = once((await peer.next()).response, "close");
  stop.abort(new Error("enough"));
  await Promise.all([closed, ...calls.map((call) => assert.rejects(call, /enough/))]);
  const added = counter.add(1);
  let exchange = await peer.next();
  while (exchange.method !== "POST") exchange = await peer.next();
  peer.respond(exchange, { result: 1 });
  assert.equal(await added, 1);
});

test("a write has one nonce, and leaves a key that is in use", async (context) => {
  const peer = await Peer.start(context);
  const counter = new Client(peer.url, PATIENT).counter("n");
  const added = counter.add(1);
  const sent = [await peer.refuse(409, "name_in_use"), await peer.answer({ result: 1 })];
  assert.equal(await added, 1);
  const doubted = assert.rejects(counter.add(1), { kind: "outcome_unknown", code: "name_in_use" });
  sent.push(await peer.refuse(504, "unknown"), await peer.refuse(409, "name_in_use"));
  await doubted;
  assert.deepEqual(sent.map(keyOf), ["c1/1/1", "c2/1/1", "c2/2/2", "c2/2/2"]);
  const [first, , second, retry] = sent.map((it) => String(it.headers["quorate-nonce"]));
  assert.match(first!, /^[0-9a-f]{32}$/);
  assert.notEqual(first, second);
  assert.equal(second, retry);
});

test("a browser sends no nonce", async (context) => {
  const peer = await Peer.start(context);
  const own = Object.getOwnPropertyDescriptor(globalThis, "navigator") ?? { value: undefined };
  const value = { userAgent: "Mozilla/5.0" };
  Object.defineProperty(globalThis, "navigator", { value, configurable: true });
  const counter = new Client(peer.url, PATIENT).counter("n");
  Object.defineProperty(globalThis, "navigator", own);
  const [, { headers }] = await Promise.all([counter.add(1), peer.answer({ result: 1 })]);
  assert.equal(headers["quorate-nonce"], undefined);
});

test("a refused token says nothing about an earlier attempt", async (context) => {
  const peer = await Peer.start(context);
  const counter = new Client(peer.url, PATIENT).counter("n");
  for (const status of [401, 403]) {
    const added = assert.rejects(counter.add(1), { kind: "outcome_unknown" });
    await peer.refuse(504, "unknown");
    await Promise.all([added, peer.refuse(status, "unauthorized")]);
  }
});

test("results are acknowledged when they are large, or a write is held back", async (context) => {
  const peer = await Peer.start(context);
  const list = new Client([peer.url], PATIENT).list("work");
  const slow = list.pop();
  const stalled = await peer.next();
  let acknowledged = once(peer.acknowledgements, "body");
  await Promise.all([list.pop(), peer.answer({ result: { value: "x".repeat(20_000) } })]);
  assert.deepEqual(await acknowledged, [{ last: 2, open: [1] }]);

  await Promise.all([list.pop(), peer.answer({ result: null })]);
  acknowledged = once(peer.acknowledgements, "body");
  peer.respond(stalled, { error: "busy", message: "no room", hint: "none" }, 429);
  assert.deepEqual(await acknowledged, [{ last: 3, open: [1] }]);
  await Promise.all([slow, peer.answer({ result: null })]);
});

test("a fragile key is escaped, unless the peer lacks that form", async (context) => {
  const peer = await Peer.start(context);
  const { kv } = new Client([peer.url], PATIENT);
  const cases = [
    { key: "a/b", served: "kv/a%2Fb" },
    { key: "k#%", served: "escaped/kv/k~23~25" },
    { key: "~//", served: "escaped/kv/~7E~2F~2F" },
    { key: "\0", unknown: "escaped/kv/~00", served: "kv/%00" },
    { key: "a/..", size: 9000, unknown: "escaped/kv/", served: "kv/a%2F.." },
  ];
  const routeOf = ({ url }: { url: string }) => url.slice("/v1/".length, url.search(/\?|$/));
  for (const { key, size = 1, unknown, served } of cases) {
    const put = kv.put(key, "x".repeat(size));
    if (unknown) assert.equal(routeOf(await peer.refuse(404, "no_such_address")), unknown);
    assert.equal(routeOf(await peer.answer({ existed: false, cursor: "aa/1/1" })), served);
    await put;
  }
});
