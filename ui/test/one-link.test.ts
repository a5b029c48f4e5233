// The chat's link outlives its peer: by a name on the LAN, by a name with several addresses, and
// from the browser's cache.

import assert from "node:assert/strict";
import { symlinkSync } from "node:fs";
import { join as joinPath } from "node:path";
import { test } from "node:test";
import type { Page } from "playwright-core";
import { EXAMPLES, stop, World } from "./harness.ts";
import { Lan, type Machine, prints, startAvahi, startDns, whyNoLan } from "./lan.ts";
import { follow, join, message, type Peer, say } from "./web-chat.ts";

interface Rig {
  world: World;
  lan: Lan;
  visitor: Machine;
  laptops: { machine: Machine; peer: Peer }[];
  report: (figure: string) => void;
}

function startChat(machine: Machine, options: string[] = []): Promise<Peer> {
  const listen = ["--listen", `${machine.address}:8080`];
  return follow(machine.spawn(["./web-chat", machine.address, ...listen, ...options]));
}

function lanTest(name: string, body: (rig: Rig) => Promise<void>): void {
  test(name, { skip: whyNoLan(), timeout: 600_000 }, async (context) => {
    const world = new World();
    context.after(() => world.close());
    symlinkSync(EXAMPLES, joinPath(world.directory, "web-chat"));
    const lan = await Lan.create(world);
    const laptops: Rig["laptops"] = [];
    const options: string[] = [];
    for (const number of [1, 2, 3]) {
      const machine = await lan.add(number);
      const peer = await startChat(machine, options);
      if (number === 1) options.push("--join", (await peer.prints("--join")).split(" ")[0] ?? "");
      laptops.push({ machine, peer });
    }
    for (const { peer } of laptops) await peer.prints("three voters");
    const report = (figure: string) => context.diagnostic(figure);
    await body({ world, lan, laptops, visitor: await lan.add(100), report });
  });
}

/** Joins the chat, and returns the page with the laptop that has served it. */
async function visit({ world, laptops }: Rig, url: string) {
  const page = await world.open("about:blank");
  const address = (await (await page.goto(url))?.serverAddr())?.ipAddress;
  const laptop = laptops.find(({ machine }) => machine.address === address);
  assert(laptop, `the page came from ${address}`);
  await join(page, "owl");
  await page.locator(".peers li").nth(2).waitFor();
  await say(page, "before");
  await message(page, "before").waitFor();
  return { page, ...laptop };
}

/** Reloads until a peer answers, as an impatient visitor does, and returns the seconds. */
async function reload(page: Page): Promise<number> {
  const began = performance.now();
  const loads = () => page.reload({ timeout: 10_000 }).catch(() => undefined);
  while (!(await loads())?.serverAddr()) await page.waitForTimeout(1000);
  return Math.round((performance.now() - began) / 1000);
}

/** Checks that the page has kept its account, and reaches the group. */
async function assertContinues(page: Page, text: string): Promise<void> {
  await message(page, "before").waitFor();
  await say(page, text);
  await message(page, text).getByText("owl").waitFor();
}

lanTest("chat.local outlives a laptop, beside a chat that wants the name", async (rig) => {
  await startAvahi(rig.visitor);
  const rival = await startChat(await rig.lan.add(4));
  await prints(rival.process, "belongs to another group", rival.process.stderr);
  await rig.lan.browseFrom(rig.visitor);
  const { page, machine } = await visit(rig, "http://chat.local:8080/");
  rig.lan.unplug(machine);
  rig.report(`a reload worked after ${await reload(page)} s`);
  await assertContinues(page, "after");
});

async function visitByName(rig: Rig) {
  const addresses = rig.laptops.map(({ machine }) => machine.address);
  await startDns(rig.visitor, "chat.test", addresses);
  await rig.lan.browseFrom(rig.visitor);
  return visit(rig, "http://chat.test:8080/");
}

lanTest("a name with three addresses outlives a process", async (rig) => {
  const { page, peer } = await visitByName(rig);
  await stop(peer.process, "SIGKILL");
  await page.reload();
  await assertContinues(page, "after");
});

lanTest("a name with three addresses outlives a silent machine", async (rig) => {
  const { page, machine } = await visitByName(rig);
  rig.lan.unplug(machine);
  rig.report(`a reload worked after ${await reload(page)} s`);
  await assertContinues(page, "after");
});

lanTest("a bookmark of a closed laptop opens from the cache", async (rig) => {
  await rig.lan.browseFrom(rig.visitor);
  const { page, machine, peer } = await visit(rig, "http://10.77.0.1:8080/");
  rig.lan.unplug(machine);
  await page.goto("about:blank");
  await page.goto(peer.url);
  await assertContinues(page, "after");
});
