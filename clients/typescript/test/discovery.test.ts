// Learning the members' URLs.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "quorate";
import { PATIENT, Peer } from "./peer.js";

/** Answers the next request, which must be for the URLs. */
async function list(peer: Peer, urls: string[], members: number): Promise<void> {
  const { url } = await peer.answer({ urls, members: Array(members).fill({}) });
  assert.equal(url, "/v1/addresses");
}

test("a client fails over to a member that the group has listed", async (context) => {
  const [first, second] = [await Peer.start(context), await Peer.start(context)];
  const client = new Client(first.url, { ...PATIENT, discover: true });
  context.after(() => client.close());
  await list(first, [second.url, "javascript:alert(1)"], 2);
  // A peer that is cut off knows of no other.
  await list(first, [first.url], 3);
  await first.next();
  assert.deepEqual(client.discovered, [first.url, second.url]);

  const read = client.counter("visits").get();
  await first.refuse(503, "no_quorum");
  await second.answer({ result: 7 });
  assert.equal(await read, 7);
});

test("a page with HTTPS learns only safe URLs, and other clients none", async (context) => {
  const urls = ["http://two.example", "https://localhost:8080", "https://three.example/"];
  let asked: (url: string) => void;
  const fetch = context.mock.method(globalThis, "fetch", (url: string) => {
    asked(url);
    return Promise.resolve(Response.json({ urls: urls.splice(0), members: [{}, {}, {}] }));
  });
  Object.assign(globalThis, { location: { origin: "https://one.example" } });
  const request = new Promise<string>((resolve) => (asked = resolve));
  const foreign = new Client("https://other.example");
  const client = new Client("https://one.example");
  context.after(() => Promise.all([client.close(), foreign.close()]));
  const keepAlive = setInterval(() => {}, 1000);
  context.after(() => clearInterval(keepAlive));
  assert.equal(await request, "https://one.example/v1/addresses");
  while (client.discovered.length === 0) await new Promise(setImmediate);
  assert.deepEqual(client.discovered, ["https://three.example"]);
  assert.equal(fetch.mock.callCount(), 1);
});
