// What the client sends for a value, what it reads, and which input it refuses.

import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import { Client, Float } from "quorate";
import { PATIENT, Peer } from "./peer.js";

const INVALID = { kind: "invalid_input" };

test("integers stay exact, and floats stay floats", async (context) => {
  const peer = await Peer.start(context);
  const cell = new Client(peer.url, PATIENT).cell("c");
  const numbers = [1, 2n ** 64n - 1n, -(2n ** 63n), 2 ** 63, 0.5, -0];
  const [, { body }] = await Promise.all([
    cell.set([...numbers, new Float(2)]),
    peer.answer({ result: null }),
  ]);
  const sent = "1,18446744073709551615,-9223372036854775808,9.223372036854776e+18,5e-1,-0.0,2e+0";
  assert.equal(body, `{"value":[${sent}]}`);
  const [read] = await Promise.all([cell.get(), peer.answer(`{"result":${body}}`)]);
  assert.deepEqual(read, [...numbers, 2]);
});

test("strings and the key __proto__ stay data beside a large integer", async (context) => {
  const peer = await Peer.start(context);
  const cell = new Client(peer.url, PATIENT).cell("c");
  const strings = ['":9007199254740993', "\\", "\n".repeat(999_000)];
  const value = { ["__proto__"]: { a_base64: "YQ==" }, strings, n: 2n ** 53n };
  const [, { body }] = await Promise.all([cell.set(value), peer.answer({ result: null })]);
  const [read] = await Promise.all([cell.get(), peer.answer(`{"result":${body}}`)]);
  assert.deepEqual(read, value);
});

test("a field that ends in _base64 is read as bytes", async (context) => {
  const peer = await Peer.start(context);
  const map = new Client(peer.url, PATIENT).map<Uint8Array, Uint8Array>("m");
  const answered = peer.answer({ result: { value_base64: "/wA=" } });
  assert.deepEqual(await map.get(Uint8Array.of(0xfb)), Uint8Array.of(255, 0));
  assert.match((await answered).url, /&key_base64=%2Bw%3D%3D&/);
});

test("values that JSON would change are refused", async (context) => {
  const cell = new Client((await Peer.start(context)).url).cell<unknown>("c");
  const cycle: unknown[] = [];
  cycle.push(cycle);
  const objects = [new Map(), new Set(), new Date(), new Uint8Array(1), new Array(1), cycle];
  for (const value of [undefined, NaN, Infinity, 2n ** 64n, "\ud800", Symbol(), test, ...objects]) {
    await assert.rejects(cell.set(value), INVALID, inspect(value));
  }
  await assert.rejects(cell.set({ a: [1, undefined] }), /value\.a\[1\] is undefined/);
  await assert.rejects(cell.compareExchange({ expect: 1, value: undefined }), INVALID);
});

test("bad names, options and steps are refused", async (context) => {
  const { url } = await Peer.start(context);
  const group = new Client(url);
  for (const name of ["", ".", "..", "\udc00"]) {
    assert.throws(() => group.map(name), INVALID);
    await assert.rejects(group.kv.get(name), INVALID);
    await assert.rejects(group.lock(name), INVALID);
  }
  await assert.rejects(group.kv.get(Uint8Array.of(46, 46)), INVALID);
  await assert.rejects(group.map("m").insert("k", 1, { ttl: 30 } as never), /unknown option "ttl"/);
  await assert.rejects(group.queue("q").claim(30_000 as never), INVALID);
  await assert.rejects(group.lease({ ttlMs: 30 }), INVALID);
  await assert.rejects(group.transaction({ then: [Promise.resolve() as never] }), INVALID);
  for (const addresses of [[], "", `${url}?a`, url.replace("http", "ftp")]) {
    assert.throws(() => new Client(addresses), INVALID);
  }
});

test("the token is sent, and never shown", async (context) => {
  const peer = await Peer.start(context);
  const group = new Client(peer.url, { ...PATIENT, token: "secret" });
  const counter = group.counter("n");
  const [error, { headers }] = await Promise.all([
    counter.get().catch((it: unknown) => it),
    peer.refuse(401, "unauthorized"),
  ]);
  assert.equal(headers.authorization, "Bearer secret");
  const shown = inspect([group, counter, error], { depth: null, showHidden: true });
  assert.match(shown, /kind: 'unauthorized'/);
  assert.doesNotMatch(shown, /secret/);
});

test("a negated condition keeps the value that it was given", async (context) => {
  const peer = await Peer.start(context);
  const [group, value] = [new Client(peer.url, PATIENT), { left: 7 }];
  const equals = group.cell("c").ifEquals(value);
  value.left = 6;
  const [, { body }] = await Promise.all([
    group.transaction({ if: [equals.not(), equals.not().not()] }),
    peer.answer({ succeeded: false, results: [] }),
  ]);
  const sent = { kind: "cell", name: "c", test: "equals", value: { left: 7 } };
  assert.deepEqual(JSON.parse(body), { if: [{ ...sent, not: true }, sent], then: [], else: [] });
});

test("an address may have a path prefix", async (context) => {
  const peer = await Peer.start(context);
  const read = new Client(`${peer.url}/db/`, PATIENT).counter("n").get();
  assert.equal((await peer.answer({ genesis: "aa", leader: "a" })).url, "/db/v1/status");
  assert.match((await peer.answer({ result: 1 })).url, /^\/db\/v1\/collections\//);
  assert.equal(await read, 1);
});
