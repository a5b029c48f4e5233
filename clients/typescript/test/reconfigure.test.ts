// A client whose token or addresses change, and one with a transport.

import assert from "node:assert/strict";
import { test } from "node:test";
import { Client, type Transport } from "quorate";
import { type Exchange, PATIENT, Peer } from "./peer.js";

const EXPIRED = { error: "unauthorized", message: "expired", hint: "none" };

const senderOf = ({ headers }: Exchange) => [headers.authorization, headers["quorate-request"]];

test("a write that may have been applied keeps its token", async (context) => {
  const peer = await Peer.start(context);
  const client = new Client(peer.url, { ...PATIENT, token: "old" });
  const first = assert.rejects(client.counter("n").add(1), { kind: "outcome_unknown" });
  const lost = await peer.next();
  client.setToken("new");
  lost.response.destroy();
  assert.deepEqual(senderOf(await peer.answer(EXPIRED, 401)), ["Bearer old", "c1/1/1"]);
  await first;
});

test("a write that was refused continues with a new token", async (context) => {
  const peer = await Peer.start(context);
  const client = new Client(peer.url, { ...PATIENT, token: "old" });
  const added = client.counter("n").add(1);
  const refused = await peer.next();
  client.setToken("new");
  peer.respond(refused, EXPIRED, 401);
  assert.deepEqual(senderOf(await peer.answer({ result: 1 })), ["Bearer new", "c2/1/1"]);
  assert.equal(await added, 1);
  assert.throws(() => client.setToken("a b"), { kind: "invalid_input" });
});

test("a retry goes to the new addresses", async (context) => {
  const [first, second] = [await Peer.start(context), await Peer.start(context)];
  const client = new Client(first.url, PATIENT);
  const added = client.counter("n").add(1);
  const lost = await first.next();
  assert.equal(client.peer, first.url);
  client.setAddresses(second.url);
  lost.response.destroy();
  assert.deepEqual(senderOf(await second.answer({ result: 1 })), senderOf(lost));
  assert.equal(await added, 1);
  assert.equal(client.peer, second.url);
});

for (const [wasSent, kind] of [
  [false, "unauthorized"],
  [undefined, "outcome_unknown"],
] as const) {
  test(`a refusal after a failure with wasSent: ${wasSent} is ${kind}`, async (context) => {
    const peer = await Peer.start(context);
    const failures = [Object.assign(new Error("broken"), { wasSent })];
    const transport: Transport = {
      peers: ["a"],
      token: "own",
      fetch(_, request) {
        const failure = request.path.includes("/add") && failures.pop();
        return failure ? Promise.reject(failure) : fetch(peer.url + request.path, request);
      },
      close: () => Promise.resolve(),
    };
    const added = assert.rejects(new Client(transport, PATIENT).counter("n").add(1), { kind });
    assert.deepEqual(senderOf(await peer.answer(EXPIRED, 401)), ["Bearer own", "c1/1/1"]);
    await added;
  });
}

test("a connection string is never used as a host name", () => {
  assert.throws(() => new Client(`qconnect${"a".repeat(200)}`), {
    message: "address 1 is a connection string: pass it to byKey of quorate-by-key",
  });
});
