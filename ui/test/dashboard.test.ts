// The dashboard of `quorate up`.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { assertFitsWindow, browserTest, button, member, stop } from "./harness";

const MARKUP = "<img src=x onerror=alert(1)>";
const ALONE = ["up", "--bootstrap", "alone"];
const WAIT = ["--timeout-ms", "60s"];

browserTest("keys are text, and can be searched, paged, edited and deleted", async (world) => {
  const up = await world.start([...ALONE, "--tag", `note=${MARKUP}`]);
  world.run(["put", MARKUP, `<b>${MARKUP}</b>`, ...WAIT]);
  const lines = Array.from({ length: 60 }, (_, n) => `{"key":"n/${100 + n}","value":"/w=="}\n`);
  world.run(["import", "-", ...WAIT], 0, lines.join(""));
  assert.equal(world.run(["ui", ...WAIT]), `${up.ui}\n`);
  const page = await world.open(up.ui);
  await page.getByRole("cell", { name: `note=${MARKUP}` }).waitFor();

  await page.getByRole("link", { name: "Keys" }).press("Enter");
  await page.getByRole("cell", { name: MARKUP, exact: true }).waitFor();
  await button(page, `Edit ${MARKUP}`).press("Enter");
  await page.getByLabel("Value").fill("edited \u00e9\n");
  await button(page, "Save").press("Enter");
  await page.getByRole("cell", { name: "edited \u00e9" }).waitFor();
  assert.equal(world.run(["get", MARKUP, ...WAIT]), "edited \u00e9\n");
  assert.equal(await page.locator("img").count(), 0);

  await button(page, `Edit ${MARKUP}`).click();
  await page.getByLabel("Value").fill("stale");
  world.run(["put", MARKUP, "newer", ...WAIT]);
  await button(page, "Save").click();
  await page.getByText("The key changed meanwhile").waitFor();
  assert.equal(await page.getByLabel("Value").inputValue(), "stale");
  await page.keyboard.press("Escape");
  world.expectFailedRequests(/412/);

  const watching = page.waitForResponse(/v1\/watch/);
  await page.getByLabel("Key prefix").fill("n/");
  await page.getByLabel("Watch all keys").check();
  await watching;
  await button(page, "Delete n/100").waitFor();
  await page.getByRole("cell", { name: MARKUP, exact: true }).waitFor({ state: "detached" });
  await button(page, "Next").click();
  await button(page, "Delete n/125").click();
  await button(page.getByRole("dialog"), "Delete").click();
  await button(page, "Delete n/125").waitFor({ state: "detached" });
  await page.getByRole("region", { name: "Live changes" }).getByText("n/125").waitFor();
  world.run(["get", "n/125", ...WAIT], 3);
  await assertFitsWindow(page);
});

browserTest("an operator's actions run after a confirmation", async (world) => {
  const start = (name: string) =>
    world.start(["up", "--expect", "3", "--name", name, "--data-dir", name, "--backup", "backup"]);
  const [a, , c] = [await start("a"), await start("b"), await start("c")];
  world.run(["put", "k", "v", ...WAIT]);
  world.run(["member", "transfer-leader", "a", ...WAIT]);
  world.spawn(["lock", MARKUP, "--ttl", "10m", ...WAIT, "--", "/bin/cat"]);
  const page = await world.open(a.ui);
  await button(page, "Make b the leader").click();
  await button(page, "Transfer").click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  await member(page, "[data-name=b][data-role=leader]").waitFor();

  await page.getByRole("link", { name: "Leases and locks" }).click();
  await page.getByRole("cell", { name: MARKUP }).waitFor();
  await page.getByRole("cell", { name: "10 min" }).first().waitFor();

  await page.getByRole("link", { name: "Storage" }).click();
  await button(page, "Create a checkpoint").click();
  await page.getByLabel("Name (optional)").fill(MARKUP);
  await button(page, "Create").click();
  await page.getByTestId("checkpoint").getByText(MARKUP).waitFor();
  await page
    .getByTestId("Restorable log indexes")
    .getByText(/\d+ to \d+/)
    .waitFor();

  await page.getByRole("link", { name: "Overview" }).click();
  await stop(c.process, "SIGKILL");
  await member(page, "[data-name=c][data-role=unreachable]").waitFor();
  await button(page, "Remove c").click();
  await button(page.getByRole("dialog"), "Remove").click();
  await member(page, "[data-name=c]").waitFor({ state: "detached" });
});

browserTest("the page asks for the token, and reconnects to a restarted peer", async (world) => {
  writeFileSync(join(world.directory, "token"), "s3cret-token\n", { mode: 0o600 });
  const args = [...ALONE, "--name", "solo", "--data-dir", "data", "--http-token-file", "token"];
  const up = await world.start(args);
  const page = await world.open(up.ui, "dark");
  await page.getByLabel("Token").last().fill("wrong");
  await button(page, "Connect").click();
  await page.getByText("The peer refused that token").waitFor();
  await page.getByLabel("Token").last().fill(" s3cret-token ");
  await page.keyboard.press("Enter");
  await member(page, "[data-name=solo][data-role=leader]").waitFor();

  await stop(up.process, "SIGKILL");
  const offline = page.getByText("The peer does not respond");
  await offline.waitFor();
  await world.start([...args, "--http", new URL(up.http).host]);
  await offline.waitFor({ state: "detached" });
  await page.close();
  world.expectFailedRequests(/401/);
  world.expectFailedRequests(/net::ERR_/);
  assert(world.requests.every((url) => url.startsWith(up.http) && !url.includes("s3cret")));
});
