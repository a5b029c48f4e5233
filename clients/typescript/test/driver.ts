// The scenario driver. clients/scenarios/README.md describes its protocol.
//
// The driver is one file that imports only Node and the package, so that it can be copied beside
// an installed package.

import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import {
  type Change,
  type Claim,
  Client,
  type Json,
  type KvChange,
  type Lease,
  type Listing,
  type Lock,
  QuorateError,
  type Transport,
  type Watch,
} from "quorate";

type Names = "do" | "kind" | "name" | "op" | "test" | "key" | "prefix";
type Handles = "as" | "watch" | "lease" | "lock" | "claim" | "handle";
type Request = Record<Names | Handles, string> &
  Record<"ttl" | "delay" | "delta" | "count" | "tasks" | "over" | "within", number> &
  Record<"if" | "then" | "else", Request[]> & { value: Json; plain: boolean };

const urls = process.argv.slice(2);
const timeoutMs = Number(process.env.SCENARIO_TIMEOUT) * 1000;
const group = new Client(await peers(), { timeoutMs, token: process.env.SCENARIO_TOKEN });
const handles = new Map<string, unknown>();

async function peers(): Promise<string[] | Transport> {
  const path = process.env.SCENARIO_TRANSPORT;
  if (!path) return urls;
  const module = (await import(path)) as { open(peers: string[]): Promise<Transport> };
  return module.open(urls);
}

function keep<T>(name: string, handle: T): T {
  handles.set(name, handle);
  return handle;
}

const kept = <T>(name: string) => handles.get(name) as T;
const optional = (value: unknown) => (value === undefined ? [] : [value]);
const camelCase = (name: string) => name.replace(/_(.)/g, (_, it: string) => it.toUpperCase());
const text = (it: unknown) => (it instanceof Uint8Array ? Buffer.from(it).toString() : it);

const POSITIONAL = ["key", "index", "priority", "value", "prefix", "size", "delta"];

async function call({ kind, name, op, ...rest }: Request): Promise<unknown> {
  const options: Record<string, unknown> = {};
  const isOption = (field: string) =>
    !POSITIONAL.includes(field) || op === "items" || (op === "compare_exchange" && field !== "key");
  const given = rest as Record<string, unknown>;
  for (const field of Object.keys(given).filter((it) => it !== "do" && isOption(it))) {
    if (field === "ttl" || field === "delay") options[`${field}Ms`] = rest[field] * 1000;
    else options[field] = field === "lease" ? kept(rest.lease) : given[field];
  }
  const positional = POSITIONAL.filter((it) => it in given && !isOption(it)).map((it) => given[it]);
  const handle = kind === "kv" ? group.kv : group[camelCase(kind) as "map"](name);
  const methods = handle as unknown as Record<string, (...all: unknown[]) => Promise<unknown>>;
  const result = await methods[camelCase(op)]!(...positional, options);
  if (op === "compare_exchange") return (result as { swapped: boolean }).swapped;
  if (op === "items") {
    const { items } = result as Listing<{ key: unknown; value: unknown }>;
    if (kind === "map" || kind === "kv") return items.map((it) => [text(it.key), text(it.value)]);
    return kind.endsWith("queue") ? items.map((it) => it.value) : items;
  }
  const isOptional =
    (["get", "pop", "peek"].includes(op) && kind !== "counter") ||
    (op === "remove" && kind === "priority_queue");
  return isOptional ? optional(text(result)) : result;
}

function condition({ test, name, key, value, lock }: Request) {
  if (test === "held") return kept<Lock>(lock).held();
  const map = group.map(name);
  return test === "equals" ? map.ifEquals(key, value) : map.ifExists(key).not();
}

function step({ op, name, key, value, delta, claim }: Request) {
  if (op === "ack") return kept<Claim<Json>>(claim).step.ack();
  if (op === "add") return group.counter(name).step.add(delta);
  if (op === "push") return group.queue(name).step.push(value);
  return group.map(name).step.insert(key, value);
}

async function bench({ name, count, plain }: Request): Promise<number> {
  const [map, url] = [group.map(name), `${urls[0]}/v1/collections/map/${name}/insert`];
  const post = async (key: string, value: number) => {
    const response = await fetch(url, { method: "POST", body: JSON.stringify({ key, value }) });
    if (!response.ok) throw new Error(await response.text());
    await response.json();
  };
  const began = performance.now();
  for (let i = 0; i < count; i++) await (plain ? post(`k${i}`, i) : map.insert(`k${i}`, i));
  return (performance.now() - began) / 1000;
}

async function offer({ name, value, count, over, within }: Request): Promise<number> {
  const [cell, began] = [group.cell(name), performance.now()];
  const deadline = sleep(within * 1000, undefined, { ref: false });
  const controllers = Array.from({ length: count }, () => new AbortController());
  const calls = [];
  let completed = 0;
  for (const [number, { signal }] of controllers.entries()) {
    const pause = began + (1000 * over * number) / count - performance.now();
    if (pause > 0) await sleep(pause);
    const call = number % 2 ? cell.get({ signal }) : cell.set(value, { signal });
    calls.push(call.then(() => (completed += 1)).catch(() => {}));
  }
  await Promise.race([Promise.all(calls), deadline]);
  controllers.forEach((controller) => controller.abort("the time is up"));
  return completed;
}

const actions: Record<string, (request: Request) => Promise<unknown>> = {
  call,
  bench,
  offer,
  async inserts({ name, count, tasks }) {
    const map = group.map(name);
    const insert = async (_: unknown, first: number) => {
      for (let i = first; i < count; i += tasks) await map.insert(`k${i}`, i);
    };
    const began = performance.now();
    await Promise.all(Array.from({ length: tasks }, insert));
    return (performance.now() - began) / 1000;
  },
  adds({ name, count }) {
    const counter = group.counter(name);
    const addAndRead = async () => [await counter.add(1), await counter.get()];
    return Promise.all(Array.from({ length: count }, addAndRead));
  },
  collections: async () => (await group.collections()).map((it) => [it.name, it.kind, it.size]),
  async transaction(it) {
    const steps = { if: it.if.map(condition), then: it.then.map(step), else: it.else.map(step) };
    return (await group.transaction(steps)).succeeded;
  },
  async watch({ as, kind, name }) {
    if (kind === "kv") keep(as, await group.kv.watch({ prefix: name }));
    else keep(as, await group[kind as "map" | "counter"](name).watch());
  },
  async next({ watch }) {
    const { value: it } = await kept<Watch<Change | KvChange>>(watch).next();
    return { type: it?.type, key: text(it?.key) ?? null, value: text(it?.value) ?? null };
  },
  lease: async ({ as, ttl }) => keep(as, await group.lease({ ttlMs: ttl * 1000 })).id,
  async lock({ as, name, ttl }) {
    return String(keep(as, await group.lock(name, { ttlMs: ttl * 1000 })).token);
  },
  async claim({ as, name, ttl }) {
    const { id, value, deliveries } = keep(as, await group.queue(name).claim({ ttlMs: ttl * 1e3 }));
    return { id, value, deliveries };
  },
  ack: ({ claim }) => kept<Claim<Json>>(claim).ack(),
  nack: ({ claim, delay }) => kept<Claim<Json>>(claim).nack({ delayMs: delay * 1000 }),
  release: ({ handle }) => kept<Lease>(handle).release(),
  lost: async ({ handle }) => (await kept<Lease>(handle).lost()).message,
};

// No string of a request has a long run of digits, so a marked string can carry a large integer.
function decode(line: string): Request {
  const marked = line.replace(/(?<![\d.])-?\d{16,}(?![\d.eE])/g, '"bigint:$&"');
  const revive = (_: string, it: unknown) =>
    typeof it === "string" && it.startsWith("bigint:") ? BigInt(it.slice(7)) : it;
  return JSON.parse(marked, revive) as Request;
}

function encode(answer: object): string {
  const mark = (_: string, it: unknown) => (typeof it === "bigint" ? `bigint:${it}` : it);
  return JSON.stringify(answer, mark).replace(/"bigint:(-?\d+)"/g, "$1");
}

for await (const line of createInterface(process.stdin)) {
  const request = decode(line);
  try {
    console.log(encode({ ok: (await actions[request.do]!(request)) ?? null }));
  } catch (error) {
    if (!(error instanceof QuorateError)) throw error;
    console.log(encode({ error: error.kind, code: error.code ?? null, message: error.message }));
  }
}
await group.close();
