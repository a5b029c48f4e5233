// Listings of several pages.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "quorate";
import { PATIENT, Peer } from "./peer.js";

function page(key: string, cursor: string, next?: string, snapshot?: string) {
  return { result: { items: [{ key }], next, snapshot }, cursor };
}

test("a listing starts again if the peer lacks its snapshot", async (context) => {
  const peer = await Peer.start(context);
  const listing = new Client(peer.url, PATIENT).set("s").items();
  for (const [status, code] of [[410, "gone"] as const, [400, "malformed"] as const]) {
    await peer.answer(page("old", "aa/1/1", "n", "s1"));
    await peer.refuse(status, code);
  }
  assert.doesNotMatch((await peer.answer(page("a", "aa/1/2", "n", "s2"))).url, /start|snapshot/);
  assert.match((await peer.answer(page("b", "aa/1/2"))).url, /start=n&snapshot=s2&/);
  assert.deepEqual(await listing, { items: ["a", "b"], cursor: "aa/1/2", isExact: true });
});

test("a listing from several cursors says so", async (context) => {
  const peer = await Peer.start(context);
  const listing = new Client(peer.url, PATIENT).set("s").items();
  await peer.answer(page("a", "aa/1/1", "n"));
  assert.doesNotMatch((await peer.answer(page("b", "aa/1/2"))).url, /snapshot/);
  assert.deepEqual(await listing, { items: ["a", "b"], cursor: "aa/1/1", isExact: false });
});

test("a listing that never finds its snapshot goes on without one", async (context) => {
  const peer = await Peer.start(context);
  const listing = new Client(peer.url, PATIENT).set("s").items();
  for (let restart = 0; restart < 3; restart++) {
    await peer.answer(page("old", "aa/1/1", "n", "s1"));
    await peer.refuse(410, "gone");
  }
  await peer.answer(page("a", "aa/1/1", "n", "s1"));
  assert.doesNotMatch((await peer.answer(page("b", "aa/1/2"))).url, /snapshot/);
  assert.deepEqual(await listing, { items: ["a", "b"], cursor: "aa/1/1", isExact: false });
});
