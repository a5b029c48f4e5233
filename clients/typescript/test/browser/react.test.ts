// The React component of the book's page, rendered on a server and then used in Chromium.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { build, type Platform } from "esbuild";
import type { Page } from "playwright-core";
import { type Site, siteTest, TOKEN } from "./harness.js";
import { until } from "./processes.js";

const BOOK = readFileSync("../../book/src/live.md", "utf8");

const SERVER = `
  import { renderToString } from "react-dom/server";
  import { client } from "./db";
  import { Room } from "./room";
  export const html = renderToString(<Room name="room-0" />);
  await client.close();`;

const REQUIRE = `
  import { createRequire } from "node:module";
  const require = createRequire(import.meta.url);`;

const BROWSER = `
  import { StrictMode } from "react";
  import { hydrateRoot } from "react-dom/client";
  import { Room } from "./room";
  const room = (name) => <StrictMode><Room name={name} /></StrictMode>;
  const root = hydrateRoot(document.querySelector("main"), room("room-0"));
  addEventListener("hashchange", () => root.render(room(location.hash.slice(1))));`;

/** Returns the block of the book that begins with a comment with this name. */
function listing(name: string): string {
  const start = BOOK.indexOf(`// ${name}\n`);
  assert(start > 0, `the book has no ${name}`);
  return BOOK.slice(start, BOOK.indexOf("```", start));
}

async function bundle(site: Site, contents: string, platform: Platform): Promise<string> {
  const { outputFiles } = await build({
    stdin: { contents, loader: "tsx", resolveDir: site.home },
    alias: { "quorate/live": resolve("dist/live/index.js"), quorate: resolve("dist/index.js") },
    nodePaths: [resolve("node_modules")],
    // React's server code calls `require`, which a module lacks.
    banner: platform === "node" ? { js: REQUIRE } : undefined,
    bundle: true,
    format: "esm",
    jsx: "automatic",
    platform,
    write: false,
  });
  return outputFiles[0]!.text;
}

/** Serves the book's files as `/room`, with the markup that a server has rendered. */
async function serveRoom(site: Site): Promise<void> {
  const peers = JSON.stringify(site.peers.map((peer) => peer.proxy));
  const db = listing("db.ts").replace(/\["http.*"\]/, `${peers}, { token: "${TOKEN}" }`);
  writeFileSync(join(site.home, "db.ts"), db);
  writeFileSync(join(site.home, "room.tsx"), listing("room.tsx"));
  const server = join(site.home, "server.mjs");
  writeFileSync(server, await bundle(site, SERVER, "node"));
  const { html } = (await import(pathToFileURL(server).href)) as { html: string };
  assert.match(html, /<input disabled/);
  const script = '<script type="module" src="/room.js"></script>';
  site.files.set("/room", `<!doctype html><main>${html}</main>${script}`);
  site.files.set("/room.js", await bundle(site, BROWSER, "browser"));
}

async function visit(site: Site, origin: string): Promise<Page> {
  const page = await site.blankTab();
  await page.goto(`${origin}/room`);
  return page;
}

siteTest("the book's component keeps the caret, and shows 80 rooms in turn", async (site) => {
  const client = await site.start(1);
  const [topics, messages] = [client.map("topics"), client.map("messages")];
  const rooms = Array.from({ length: 80 }, (_, at) => `room-${at}`);
  const then = rooms.map((room) => messages.step.insert(`${room}/1`, { text: room }));
  await client.transaction({ then: [...then, topics.step.insert("room-0", "milk")] });
  await serveRoom(site);
  const page = await visit(site, site.origin);
  await page.locator("input:enabled").press("Home");
  await page.keyboard.type("oat ");
  assert.equal(await page.inputValue("input"), "oat milk");
  await until("the topic", async () => (await topics.get("room-0")) === "oat milk");
  for (const room of [...rooms.slice(1), "room-0"]) {
    await page.evaluate((name) => (location.hash = name), room);
    await page.waitForFunction((name) => document.querySelector("p")?.textContent === name, room);
  }
});

siteTest("eight windows outside a secure context all read and write", async (site) => {
  const client = await site.start(1);
  await serveRoom(site);
  const pages: Page[] = [];
  while (pages.length < 8) {
    const page = await visit(site, site.insecureOrigin);
    await page.locator("input:enabled").waitFor();
    pages.push(page);
  }
  assert(await pages[0]!.evaluate(() => !isSecureContext && !document.hidden));
  await client.map("messages").insert("room-0/1", { text: "hello" });
  for (const page of pages) await page.getByText("hello").waitFor();
  await pages[0]!.fill("input", "from the oldest");
  await until("the topic", async () => await client.map("topics").get("room-0"));
});
