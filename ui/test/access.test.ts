// The dashboard with stored tokens.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { assertFitsWindow, browserTest, button, member, post } from "./harness.ts";

const MARKUP = "<img src=x onerror=alert(1)>";
const WAIT = ["--timeout-ms", "60s"];

async function connect(page: Page, token: string): Promise<void> {
  await page.locator("input[type=password]").fill(token);
  await button(page, "Connect").click();
  await page.getByRole("link", { name: "Overview" }).click();
  await member(page, "[data-role=leader]").waitFor();
}

browserTest("the page offers what its token allows", async (world) => {
  const up = await world.start(["up", "--bootstrap", "alone", "--name", "solo"]);
  const run = (...args: string[]) => world.run([...args, ...WAIT]).trim();
  for (const key of ["a/1", "b/1", "secret"]) run("put", key, "v");
  await post(up, "collections/map/stock/insert", '{"key":"eu/bolt","value":1}');
  await post(up, "collections/map/stock/insert", '{"key":"us/nut","value":2}');
  world.spawn(["lock", "jobs/1", "--ttl", "10m", ...WAIT, "--", "/bin/cat"]);
  const page = await world.open(`${up.ui}#locks`);
  const link = (name: string) => page.getByRole("link", { name }).click();
  const cell = (name: string) => page.getByRole("cell", { name, exact: true });
  const tabs = () => page.getByRole("navigation").getByRole("link").allInnerTexts();
  await cell("jobs/1").waitFor();

  const admin = run("token", "create", "root", "--admin");
  const reader = run("token", "create", "reader", "--read", "", "--lock", "");
  const grants = ["--read", "a/", "--read", "b/", "--write", "b/", "--write", MARKUP];
  const others = ["--read-in", "stock=eu/", "--lock", "jobs/"];
  const scoped = run("token", "create", "scoped", ...grants, ...others);
  run("token", "create", "metrics", "--monitor");
  run("access", "close");
  run("invite", "--reusable");
  await page.getByText("This peer needs a token").waitFor();
  assert.equal(await page.getByRole("alert").count(), 0);
  await connect(page, admin);
  world.expectFailedRequests(/401/);
  await link("Access");
  await page.getByTestId("token").getByText(`write kv "${MARKUP}"*`).waitFor();
  await page.getByTestId("token").getByText("monitor", { exact: true }).waitFor();
  await page.getByTestId("admission").getByText("solo").first().waitFor();
  await page.getByTestId("invitation").getByText("reusable").waitFor();
  await page.getByText("Admission is closed").waitFor();

  await button(page, "Change token").click();
  await connect(page, reader);
  assert.deepEqual(await tabs(), ["Overview", "Keys", "Collections", "Locks"]);
  assert.equal(await button(page, "Remove solo").count(), 0);
  await link("Locks");
  await cell("jobs/1").waitFor();
  assert.equal(await page.getByRole("button", { name: /^Revoke/ }).count(), 0);
  await link("Keys");
  await cell("secret").waitFor();
  assert.equal(await page.getByRole("button", { name: /^(Edit|Delete|New key)/ }).count(), 0);

  await button(page, "Change token").click();
  await connect(page, scoped);
  await link("Keys");
  await cell("a/1").waitFor();
  assert.equal(await page.getByTestId("key").count(), 1);
  assert.equal(await button(page, "Edit a/1").count(), 0);
  await page.getByLabel("Granted prefix").selectOption({ label: "b/" });
  await button(page, "Edit b/1").waitFor();
  const watching = page.waitForResponse(/v1\/watch/);
  await page.getByLabel("Watch all keys").check();
  await watching;
  await button(page, "New key").click();
  const key = page.getByRole("dialog").getByLabel("Key", { exact: true });
  assert.equal(await key.inputValue(), "b/");
  await key.fill("b/2");
  await button(page, "Save").click();
  await page.getByRole("region", { name: "Live changes" }).getByText("b/2").waitFor();
  await button(page, "Delete b/1").click();
  await button(page.getByRole("dialog"), "Delete").click();
  await button(page, "Delete b/1").waitFor({ state: "detached" });
  await link("Collections");
  await button(page, "stock").click();
  await cell("eu/bolt").waitFor();
  assert.equal(await page.getByTestId("item").count(), 1);
  assert.deepEqual(await tabs(), ["Overview", "Keys", "Collections"]);
  await assertFitsWindow(page);
  assert.deepEqual(world.errors, []);

  run("token", "revoke", "scoped");
  await page.getByText("The peer refused that token").waitFor();
  await page.close();
  world.expectFailedRequests(/401/);
  assert(world.requests.every((url) => !url.includes("qt_")));
});

browserTest("a poll that is due just after a change of token sends nothing", async (world) => {
  const up = await world.start(["up", "--bootstrap", "alone"]);
  const page = await world.open(up.ui);
  await member(page, "[data-role=leader]").waitFor();
  const admin = world.run(["token", "create", "root", "--admin", ...WAIT]).trim();
  await connect(page, admin);
  world.expectFailedRequests(/401/);

  const sent = await page.evaluate(`new Promise((resolve) => {
    const { setTimeout: schedule, fetch: send } = window;
    window.setTimeout = (poll, ms) => {
      if (!(ms >= 500)) return schedule(poll, ms);
      window.setTimeout = schedule;
      [...document.querySelectorAll("button")].find((b) => b.innerText === "Change token").click();
      const paths = [];
      window.fetch = (path) => new Promise(() => paths.push(path));
      poll();
      window.fetch = send;
      resolve(paths);
    };
  })`);
  assert.deepEqual(sent, []);
  await connect(page, admin);
});
