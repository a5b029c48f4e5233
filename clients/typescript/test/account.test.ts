// Sessions and their users, against a mock peer.

import "fake-indexeddb/auto";
import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setTimeout } from "node:timers/promises";
import { Client } from "quorate";
import { Account, type AccountOptions, type AccountState } from "quorate/account";
import { Live } from "quorate/live";
import { type Exchange, PATIENT, Peer } from "./peer.js";

const stored = new Map<string, string>();
const window = new EventTarget();
Object.assign(globalThis, {
  document: new EventTarget(),
  addEventListener: window.addEventListener.bind(window),
  localStorage: {
    getItem: (key: string) => stored.get(key) ?? null,
    setItem: (key: string, value: string) => stored.set(key, value),
    removeItem: (key: string) => stored.delete(key),
  },
});

const HOUR = { renew_after_ms: 3_600_000, grants_changed: false };
const ENDED = { error: "unauthorized", message: "ended", hint: "sign in again" };

function open(context: TestContext, peer: Peer, options: AccountOptions = {}): Account {
  const account = new Account(peer.url, { storage: context.name, ...PATIENT, ...options });
  context.after(() => account.close());
  return account;
}

function state(account: Account, holds: (state: AccountState) => unknown): Promise<AccountState> {
  return new Promise((resolve) => account.subscribe((now) => holds(now) && resolve(now)));
}

/** Returns the next request to `/v1/session` with this method, and leaves the others unanswered. */
async function session(peer: Peer, method: string): Promise<Exchange> {
  for (;;) {
    const exchange = await peer.next();
    if (exchange.method === method && exchange.url.startsWith("/v1/session")) return exchange;
  }
}

async function signIn(account: Account, peer: Peer, token: string): Promise<Live> {
  const signedIn = account.signIn({ password: "secret" });
  peer.respond(await session(peer, "POST"), { token });
  await signedIn;
  return (await state(account, ({ live }) => live)).live!;
}

async function revokes(peer: Peer, token: string): Promise<void> {
  const request = await session(peer, "DELETE");
  assert.equal(request.headers.authorization, `Bearer ${token}`);
  peer.respond(request, HOUR);
}

const pending = (live: Live) => live.status.get().pending.map((write) => write.call?.arguments);

test("the next user of a browser gets none of the last one's writes", async (context) => {
  const peer = await Peer.start(context);
  const account = open(context, peer);
  const anns = await signIn(account, peer, "qt_one.ann.lee");
  await anns.call("post", "private");
  assert.equal(account.get().user, "ann.lee");
  assert.throws(() => account.get().client!.setToken("qt_two.bob"), /another user's/);

  assert.deepEqual(pending(await signIn(account, peer, "qt_two.bob")), []);
  assert.equal(anns.status.get().stopped, "closed");
  await revokes(peer, "qt_one.ann.lee");
  assert.deepEqual(pending(await signIn(account, peer, "qt_three.ann.lee")), ["private"]);
  await revokes(peer, "qt_two.bob");

  const signedOut = account.signOut({ erase: true });
  assert.equal(account.get().user, undefined);
  await revokes(peer, "qt_three.ann.lee");
  await signedOut;
  await assert.rejects(account.signOut({ erase: true }), /nothing was erased/);
  assert.equal(open(context, peer).get().user, undefined);
  assert.deepEqual(pending(await signIn(account, peer, "qt_four.ann.lee")), []);
});

test("a later owner of a removed user's name gets none of that user's writes", async (context) => {
  const peer = await Peer.start(context);
  const account = open(context, peer);
  await (await signIn(account, peer, "qt_one.ann_lee")).call("post", "private");
  assert.throws(() => account.get().client!.setToken("qt_two_5f.ann_lee"), /another user's/);
  const later = await signIn(account, peer, "qt_two_5f.ann_lee");
  assert.equal(account.get().user, "ann_lee");
  assert.deepEqual(pending(later), []);
  await revokes(peer, "qt_one.ann_lee");
  await later.call("post", "own");
  assert.deepEqual(pending(await signIn(account, peer, "qt_three_5f.ann_lee")), ["own"]);
  await revokes(peer, "qt_two_5f.ann_lee");
  const databases = (await indexedDB.databases()).map(({ name }) => name);
  assert.ok(databases.includes(`${context.name}/user/ann_lee/5f`));
  assert.ok(!databases.includes(`${context.name}/user/ann_lee`));
});

test("a sign-in goes on at another peer after its deadline, with one nonce", async (context) => {
  const peers = [await Peer.start(context), await Peer.start(context)];
  const urls = peers.map((peer) => peer.url);
  const account = new Account(urls, { storage: context.name, timeoutMs: 300 });
  context.after(() => account.close());
  const signedIn = account.signIn({});
  const posts = peers.map(async (peer) => ({ peer, post: await session(peer, "POST") }));
  const first = await Promise.race(posts);
  await setTimeout(300);
  first.post.response.writeHead(502).end();
  const second = (await Promise.all(posts)).find(({ peer }) => peer !== first.peer)!;
  assert.match(String(first.post.headers["quorate-nonce"]), /^[0-9a-f]{32}$/);
  assert.equal(second.post.headers["quorate-nonce"], first.post.headers["quorate-nonce"]);
  second.peer.respond(second.post, { token: "qt_one.ann" });
  assert.equal(await signedIn, "ann");
});

test("a Live of an anonymous client never becomes a user's", async (context) => {
  const client = new Client((await Peer.start(context)).url);
  context.after(() => client.close());
  const live = await Live.open(client, { storage: context.name });
  client.setToken("qt_operators");
  assert.throws(() => client.setToken("qt_one.ann"), /another user's/);
  live.close();
  client.setToken("qt_one.ann");
  // Vue wraps only plain objects and collections in its proxies.
  assert.equal(Object.prototype.toString.call(live), "[object Live]");
});

test("a reload and other tabs follow the stored session", async (context) => {
  const peer = await Peer.start(context);
  const [tab, other] = [open(context, peer), open(context, peer)];
  await signIn(tab, peer, "qt_one.ann");
  assert.equal(open(context, peer).get().user, "ann");
  window.dispatchEvent(Object.assign(new Event("storage"), { key: null }));
  assert.equal(other.get().user, "ann");
  stored.clear();
  window.dispatchEvent(Object.assign(new Event("storage"), { key: null }));
  assert.deepEqual([tab.get().user, other.get().user], [undefined, undefined]);
});

test("a token is renewed until its session ends, and the writes then wait", async (context) => {
  const peer = await Peer.start(context);
  const account = open(context, peer);
  const live = await signIn(account, peer, "qt_one.ann");
  peer.respond(await session(peer, "PUT"), { ...HOUR, renew_after_ms: 10 });
  // One refusal may come from a peer with a wrong clock.
  peer.respond(await session(peer, "PUT"), ENDED, 401);
  peer.respond(await session(peer, "PUT"), { ...HOUR, renew_after_ms: 10 });
  peer.respond(await session(peer, "PUT"), ENDED, 401);
  assert.equal(account.get().expired, false);
  peer.respond(await session(peer, "PUT"), ENDED, 401);
  await state(account, ({ expired }) => expired);
  await live.call("post", "later");
  assert.equal(await signIn(account, peer, "qt_two.ann"), live);
  assert.deepEqual([account.get().expired, pending(live)], [false, ["later"]]);
});

test("a page with credentials signs in again by itself, until it is refused", async (context) => {
  const peer = await Peer.start(context);
  const account = open(context, peer, { credentials: (user) => `jwt of ${user}` });
  await signIn(account, peer, "qt_one.ann");
  const refusal = { error: "refused", message: "banned; for ever", hint: "none" };
  for (const [body, status] of [[{ token: "qt_two.ann" }, 200], [refusal, 409]] as const) {
    peer.respond(await session(peer, "PUT"), ENDED, 401);
    peer.respond(await session(peer, "PUT"), ENDED, 401);
    const again = await session(peer, "POST");
    assert.deepEqual([again.body, account.get().expired], ['"jwt of ann"', false]);
    peer.respond(again, body, status);
  }
  const { error } = await state(account, ({ expired }) => expired);
  assert.equal(error?.message, "banned; for ever");
});

test("a sign-out cancels a sign-in that is under way", async (context) => {
  const peer = await Peer.start(context);
  const account = open(context, peer);
  const signedIn = account.signIn({});
  const request = await session(peer, "POST");
  await account.signOut();
  peer.respond(request, { token: "qt_one.ann" });
  await assert.rejects(signedIn, /signed out meanwhile/);
  await revokes(peer, "qt_one.ann");
  assert.equal(account.get().user, undefined);
});

test("a page without a user learns the other peers, and signs in there", async (context) => {
  const [peer, other] = [await Peer.start(context), await Peer.start(context)];
  const account = open(context, peer, { discover: true });
  peer.respond(await session(peer, "GET"), { urls: [peer.url, other.url], members: 2 });
  // The page has read the first response when it asks again.
  await session(peer, "GET");
  const signedIn = account.signIn({});
  const probe = await other.next();
  assert.equal(probe.url, "/readyz");
  other.respond(probe, {});
  other.respond(await session(other, "POST"), { token: "qt_one.ann" });
  assert.equal(await signedIn, "ann");
});

test("a renewal tells the other tabs, and a refusal keeps its reason", async (context) => {
  const peer = await Peer.start(context);
  const account = open(context, peer);
  await signIn(account, peer, "qt_one.ann");
  peer.respond(await session(peer, "PUT"), HOUR);
  const renewed = account.renew();
  peer.respond(await session(peer, "PUT"), HOUR);
  await renewed;
  const key = `quorate/grants/${context.name}`;
  assert(stored.has(key));
  const setToken = context.mock.method(account.get().client!, "setToken");
  window.dispatchEvent(Object.assign(new Event("storage"), { key }));
  assert.equal(setToken.mock.callCount(), 1);

  const refused = assert.rejects(account.renew(), /banned/);
  peer.respond(await session(peer, "PUT"), { ...ENDED, message: "banned" }, 401);
  peer.respond(await session(peer, "PUT"), ENDED, 401);
  await refused;
  assert.equal(account.get().error?.message, "banned; sign in again");
});

test("an erasure that another tab blocks is reported", async (context) => {
  const peer = await Peer.start(context);
  const account = open(context, peer, { timeoutMs: 1000 });
  stored.set(`quorate/account/${context.name}`, '"qt_one.ann"');
  const request = indexedDB.open(`${context.name}/user/ann`);
  await new Promise((resolve) => (request.onsuccess = resolve));
  context.after(() => request.result.close());
  window.dispatchEvent(Object.assign(new Event("storage"), { key: null }));
  await assert.rejects(account.signOut({ erase: true }), { code: "storage_failed" });
});

test("a renewal that an outdated peer declines moves to another", async (context) => {
  const [old, current] = [await Peer.start(context), await Peer.start(context)];
  const outdated = { error: "outdated_peer", message: "old", hint: "none" };
  const serve = async (peer: Peer, body: object, status: number) => {
    for (;;) peer.respond(await session(peer, "PUT"), body, status);
  };
  void serve(current, HOUR, 200);
  stored.set(`quorate/account/${context.name}`, '"qt_one.ann"');
  const account = new Account(old.url, { storage: context.name, ...PATIENT });
  context.after(() => account.close());
  const client = account.get().client!;
  const renewed = account.renew();
  const first = await session(old, "PUT");
  client.setAddresses([old.url, current.url]);
  old.respond(first, outdated, 503);
  void serve(old, outdated, 503);
  await renewed;
  assert.equal(account.get().expired, false);
});
