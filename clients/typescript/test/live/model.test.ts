// Runs the model for the seeds in LIVE_SEEDS (FIRST..END), and with planted bugs.

import assert, { AssertionError } from "node:assert/strict";
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { play } from "./model.js";
import type { Library } from "./world.js";

const [FIRST = 0, END = FIRST + 1] = (process.env.LIVE_SEEDS ?? "0..30").split("..").map(Number);

test("tabs show only real states, and apply each write once and in order", async () => {
  for (let seed = FIRST; seed < END; seed += 1) {
    await play(seed).catch((cause: unknown) => {
      throw new Error(`LIVE_SEEDS=${seed} fails: ${String(cause)}`, { cause });
    });
  }
});

const BUGS: Record<string, [module: string, correct: string | RegExp, wrong: string]> = {
  "an echo is shown before its receipt": ["replica", "last === decided", "true"],
  "another tab's write is overlooked": ["replica", /await this.#context.outbox.refresh\(\)/g, ""],
  "a stuck write blocks changes": ["replica", "this.#undecidedAt = received", ""],
  "an outdated copy is shown": ["replica", "!fits || isAfter(this.floor, copy.cursor)", "false"],
  "a reload forgets what was shown": ["replica", "this.#context.copies?.since", "undefined"],
  "stored copies fall behind": ["places", "open.length > 0", "false"],
  "a write shows twice while it is stored": ["outbox", "!this.#has(write)", "true"],
  "parts advance separately": ["replica", "#required().every", "#required().some"],
  "a prediction ends at its receipt": ["predict", "!isAfter(receipt.cursor, shown)", "true"],
  "a refused call stays": ["predict", 'receipt?.state !== "refused"', "true"],
  "changes are repeated": ["follower", "!isAfter(cursor, feed.head)", "false"],
  "a reset is ignored": ["stream", 'event === "reset"', "false"],
  "a stored copy has a gap": ["copies", "!feed.covers(old.cursor)", "false"],
  "late receipts go to later writes": ["outbox", "state.decided - sent.decided", "0"],
  "another tab's progress stops the outbox": ["outbox", "state.decided !== sent.decided", "false"],
  "the highest keys have a gap": ["part", "within(range, entry.changes)", "entry.changes"],
  "older rows never arrive": ["replica", "if (lacksRows(part))", "if (false)"],
  "no tab takes over": ["sender", "+ TAKEOVER", "+ Infinity"],
};

for (const [name, [module, correct, wrong]] of Object.entries(BUGS)) {
  test(`the model finds that ${name}`, async (context) => {
    const directory = mkdtempSync(join(tmpdir(), "quorate-live-"));
    context.after(() => rmSync(directory, { recursive: true }));
    cpSync("dist", directory, { recursive: true });
    writeFileSync(join(directory, "package.json"), '{"type":"module"}');
    const file = join(directory, "live", `${module}.js`);
    const source = readFileSync(file, "utf8");
    assert(source.replace(correct, wrong) !== source, `${module}.js lacks ${String(correct)}`);
    writeFileSync(file, source.replace(correct, wrong));
    const load = (path: string) => import(pathToFileURL(join(directory, path)).href);
    const library = { ...(await load("index.js")), ...(await load("live/index.js")) } as Library;
    await assert.rejects(async () => {
      for (let seed = 0; seed < 200; seed += 1) await play(seed, library);
    }, AssertionError);
  });
}
