// Measures what an open dashboard costs, and the key browser's speed with many keys.

import { Agent, request } from "node:http";
import { setTimeout as sleep } from "node:timers/promises";
import type { Page } from "playwright-core";
import { button, member, World } from "./harness.ts";

const [ROUNDS, ROUND_MS, CONNECTIONS] = [Number(process.argv[2] ?? 15), 3_000, 64];

/** The overview's requests, with the milliseconds between two of them. */
const POLLS = {
  "v1/status": 500,
  "v1/catch-up": 500,
  "v1/members": 1_000,
  metrics: 1_000,
  "v1/peers": 2_000,
};

const agent = new Agent({ keepAlive: true });

function call(url: string, method: string, body?: string): Promise<void> {
  return new Promise((resolve, reject) => {
    const sent = request(url, { method, agent }, (response) => {
      const status = response.statusCode;
      response
        .resume()
        .on("end", () => (status === 200 ? resolve() : reject(new Error(`${url}: ${status}`))));
    });
    sent.on("error", reject).end(body);
  });
}

/** Returns the writes that complete in one round. */
async function writes(http: string, polls: boolean): Promise<number> {
  const end = performance.now() + ROUND_MS;
  let done = 0;
  const write = async (_: unknown, connection: number) => {
    for (; performance.now() < end; done++) {
      await call(`${http}/v1/kv/load/${connection}/${done % 100}`, "PUT", "x".repeat(100));
    }
  };
  const poll = async ([path, ms]: [string, number]) => {
    while (polls && performance.now() < end) {
      await Promise.all([call(`${http}/${path}`, "GET"), sleep(ms)]);
    }
  };
  await Promise.all([
    ...Array.from({ length: CONNECTIONS }, write),
    ...Object.entries(POLLS).map(poll),
  ]);
  return done;
}

function report(row: string, values: number[]): void {
  const sorted = values.toSorted((one, other) => one - other);
  const at = (fraction: number) => sorted[Math.floor((sorted.length - 1) * fraction)]?.toFixed(2);
  console.log(`${row}: median ${at(0.5)}, quartiles ${at(0.25)} to ${at(0.75)}`);
}

async function throughput(page: Page, http: string): Promise<void> {
  const ratios: [number[], number[]] = [[], []];
  await writes(http, false);
  for (let round = 0; round < ROUNDS; round++) {
    await page.goto("about:blank");
    const [closed, polled] = [await writes(http, false), await writes(http, true)];
    await page.goto(`${http}/ui`);
    await member(page, "[data-role=leader]").waitFor();
    ratios[0].push(polled / closed);
    ratios[1].push((await writes(http, false)) / closed);
  }
  report("writes with the dashboard's requests, relative to none", ratios[0]);
  report("writes with the dashboard in Chromium on this machine, relative to none", ratios[1]);
}

/** Returns the milliseconds from typing a prefix to seeing its page. */
async function searches(page: Page, http: string, keys: number): Promise<number[]> {
  await page.goto(`${http}/ui#keys`);
  const times = [];
  for (let round = 1; round <= ROUNDS; round++) {
    const key = `k/${String(Math.floor((keys * round) / (ROUNDS + 1))).padStart(7, "0")}`;
    const began = performance.now();
    await page.getByLabel("Key prefix").fill(key.slice(0, -1));
    await page.waitForFunction((text) => document.body.textContent?.includes(text), key);
    times.push(performance.now() - began);
  }
  await button(page, "New key").waitFor();
  return times;
}

const world = new World();
try {
  const start = (name: string) =>
    world.start(["up", "--expect", "3", "--name", name, "--data-dir", name]);
  const [{ http }] = [await start("a"), await start("b"), await start("c")];
  world.run(["put", "k", "v", "--timeout-ms", "60s"]);
  world.run(["member", "transfer-leader", "a"]);
  const page = await world.open("about:blank");
  await throughput(page, http);
  for (const keys of [1_000, 1_000_000]) {
    const line = (_: unknown, n: number) =>
      `{"key":"k/${String(n).padStart(7, "0")}","value":"dg=="}\n`;
    world.run(
      ["import", "-", "--timeout-ms", "60s"],
      0,
      Array.from({ length: keys }, line).join(""),
    );
    report(`milliseconds for a prefix search in ${keys} keys`, await searches(page, http, keys));
  }
} finally {
  agent.destroy();
  await world.close();
}
