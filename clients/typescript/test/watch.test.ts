// Watches whose streams are cut, reset or ended.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { Client } from "quorate";
import { PATIENT, Peer } from "./peer.js";

function put(key: string, index?: number): string {
  const id = index ? `id: aa/1/${index}\n` : "";
  return `${id}event: change\ndata: {"type":"put","key":"${key}","value":1}\n\n`;
}

async function open(peer: Peer, events: string, signal?: AbortSignal) {
  const map = new Client(peer.url, PATIENT).map("m");
  const [watch, { response }] = await Promise.all([map.watch({ signal }), peer.stream(events)]);
  return { watch, response };
}

test("a transaction that is cut off is delivered once, and break closes", async (context) => {
  const peer = await Peer.start(context);
  const { watch, response } = await open(peer, put("a", 2) + put("b"));
  response.end();
  const resumed = peer.stream(put("b") + put("c\u2028", 3));
  const closed = resumed.then((it) => once(it.response, "close"));
  const seen = [];
  for await (const change of watch) if (seen.push([change.key, watch.cursor]) === 3) break;
  assert.deepEqual(seen, [["a", "aa/1/2"], ["b", "aa/1/2"], ["c\u2028", "aa/1/3"]]);
  assert.match((await resumed).url, /from=aa%2F1%2F2&/);
  await closed;
});

test("a reset precedes its difference", async (context) => {
  const reset = "event: reset\ndata: {}\n\n";
  const position = "id: aa/1/9\nevent: position\ndata: {}\n\n";
  const { watch } = await open(await Peer.start(context), reset + put("a") + position);
  assert.deepEqual((await watch.next()).value, { type: "reset" });
  assert.deepEqual((await watch.next()).value, { type: "put", key: "a", value: 1 });
  assert.equal(watch.cursor, "aa/1/9");
  watch.close();
});

test("a cursor expires only if no peer has the changes", async (context) => {
  const [first, second] = [await Peer.start(context), await Peer.start(context)];
  const map = new Client([first.url, second.url], PATIENT).map("m");
  const serve = async (peer: Peer) => {
    for (;;) await peer.refuse(410, "gone");
  };
  void serve(first);
  const [watch] = await Promise.all([map.watch({ after: "aa/1/1" }), second.stream(put("a", 2))]);
  assert.equal((await watch.next()).value?.key, "a");
  watch.close();
  void serve(second);
  await assert.rejects(map.watch({ after: "aa/1/1" }), { kind: "cursor_expired" });
});

test("a batch beyond the limit fails", async (context) => {
  const { watch } = await open(await Peer.start(context), put("k".repeat(1 << 20)).repeat(65));
  await assert.rejects(watch.next(), { kind: "cursor_expired" });
});

test("close ends a waiting next, and an abort rejects it", async (context) => {
  const [peer, stop] = [await Peer.start(context), new AbortController()];
  const [closed, aborted] = [await open(peer, ""), await open(peer, "", stop.signal)];
  const [ended, rejected] = [closed.watch.next(), aborted.watch.next()];
  closed.watch.close();
  assert.equal((await ended).done, true);
  stop.abort(new Error("enough"));
  await assert.rejects(rejected, /enough/);
});

test("a watch ends at a peer with other types, but not at one that names none", async (context) => {
  const peer = await Peer.start(context);
  peer.representation = "old";
  const opened = await open(peer, "");
  const { watch } = opened;
  let { response } = opened;
  const resumeWith = async (representation: string | undefined, index: number) => {
    peer.representation = representation;
    response.end();
    const [next, exchange] = await Promise.all([watch.next(), peer.stream(put("a", index))]);
    response = exchange.response;
    return next.value?.key;
  };
  assert.equal(await resumeWith("old", 2), "a");
  assert.equal(await resumeWith(undefined, 3), "a");
  await assert.rejects(resumeWith("new", 4), { kind: "cursor_expired", message: /other types/ });
  assert.deepEqual([watch.representation, watch.cursor], ["old", "aa/1/3"]);
});
