// The figures of the book's page. `.ci/by-key bench` runs this in a network namespace.

import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { eventually, Group } from "./group.js";
import { Site } from "./site.js";

const ROUNDS = 5;
const WRITES = 300;
const { QUORATE_BINARY = "", GROUP_WITHOUT_UDP } = process.env;

const group = new Group();
const site = new Site();

const sorted = (values: number[]) => [...values].sort((left, right) => left - right);
const median = (values: number[]) => sorted(values)[values.length >> 1]!;

async function report(name: string, measure: () => Promise<number>): Promise<void> {
  const values: number[] = [];
  while (values.length < ROUNDS) values.push(await measure());
  const all = sorted(values).map((value) => value.toFixed(1));
  console.log(`${name}: ${median(values).toFixed(1)} ms (${all.join(", ")})`);
}

let tokens = 0;
const stringFor = (collection: string) => group.connectionString(`t${++tokens}`, collection);

async function leaderName(): Promise<string> {
  return `key:${(await group.ask<{ leader: string }>("/v1/status")).leader?.slice(0, 10)}`;
}

/** Opens a page whose client has the default timeout, and prefers the leader. */
async function atLeader(collection: string) {
  const input = { string: await stringFor(collection), leader: await leaderName() };
  const { page } = await site.visit();
  const client = await page.evaluateHandle(async ({ string, leader }) => {
    const transport = await byKey(string);
    return new Client({
      peers: [...new Set([leader, ...transport.peers])],
      token: transport.token,
      fetch: (peer, request) => transport.fetch(peer, request),
      close: () => transport.close(),
    });
  }, input);
  return { page, client };
}

async function firstRead(): Promise<number> {
  const string = await stringFor("sum");
  const { page } = await site.visit();
  const elapsed = page.evaluate(async (string) => {
    await new Client(await byKey(string)).counter("sum").get();
    return performance.now();
  }, string);
  return elapsed.finally(() => page.close());
}

async function pageWrite(): Promise<number> {
  const { page, client } = await atLeader("kv");
  const times = await client.evaluate(async (client, writes) => {
    const times: number[] = [];
    while (times.length < writes) {
      const began = performance.now();
      await client.kv.put(`k${times.length}`, "v".repeat(100));
      times.push(performance.now() - began);
    }
    return times;
  }, WRITES);
  await page.close();
  return median(times);
}

/** Without UDP, the command cannot leave the relay for a direct path. */
async function nativeWrite(): Promise<number> {
  const words = ["bench", "put", "--leader", "-c", "1", "-n", String(WRITES), "--json", "--keep"];
  const env = { QUORATE_CONNECT: await stringFor("kv"), HOME: group.home };
  const options = { env, gid: Number(GROUP_WITHOUT_UDP) };
  const { stdout } = await promisify(execFile)(QUORATE_BINARY, words, options);
  return (JSON.parse(stdout) as { put: { latency_us: { p50: number } } }).put.latency_us.p50 / 1000;
}

/** Returns the longest write while the page's member is killed. */
async function failover(isLive: boolean): Promise<number> {
  const name = `sum-${tokens}`;
  const { page, client } = await atLeader(name);
  const load = await client.evaluateHandle(
    async (client, { name, isLive }) => {
      const counter = client.counter(name);
      let add: () => Promise<unknown> = () => counter.add(1);
      if (isLive) {
        const live = await Live.open(client, { storage: name });
        await live.counter(name).loaded();
        add = async () => (await live.transaction({ then: [counter.step.add(1)] })).settled;
      }
      const state = { times: [] as number[], isStopped: false };
      const write = async () => {
        while (!state.isStopped) {
          const began = performance.now();
          await add();
          state.times.push(performance.now() - began);
        }
        if ((await counter.get()) !== state.times.length) throw new Error("the sum is wrong");
      };
      return { state, done: write() };
    },
    { name, isLive },
  );
  await eventually("writes", () => load.evaluate(({ state }) => state.times.length > 10));
  await group.replace(await client.evaluate((client) => client.peer ?? ""));
  const longest = load.evaluate(async ({ state, done }) => {
    state.isStopped = true;
    await done;
    return Math.max(...state.times);
  });
  return longest.finally(() => page.close());
}

try {
  await group.startRelay();
  await group.bootstrap(3);
  await site.start(group.relay!.url);
  await report("from navigation to the first read", firstRead);
  await report("median write of the page", pageWrite);
  await report("median write of the command", nativeWrite);
  await report("longest write when the member is killed", () => failover(false));
  await report("the same with live state", () => failover(true));
} finally {
  await Promise.all([site.stop(), group.stop()]);
}
