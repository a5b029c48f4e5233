// The playground's buttons, on real peers.

import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import type { Page } from "playwright-core";
import { assertFitsWindow, browserTest, button, member, stop } from "./harness.ts";

const DEMO = ["demo", "--ui", "--entries", "5000"];

async function counter(page: Page, label: string): Promise<number> {
  return Number((await page.getByTestId(label).innerText()).replaceAll(",", ""));
}

/** Waits until reads have verified more writes than are acknowledged now. */
async function assertNothingLost(page: Page): Promise<void> {
  const acknowledged = await counter(page, "Writes acknowledged");
  await page.waitForFunction((least) => {
    const text = document.querySelector("[data-testid='Verified by reads']")?.textContent ?? "";
    return Number(text.replaceAll(",", "")) > least;
  }, acknowledged);
  assert.equal(await counter(page, "Lost"), 0);
}

browserTest("another peer leads after a kill, and a new peer has many providers", async (world) => {
  const demo = await world.start(DEMO);
  const page = await world.open(demo.ui);
  await button(page, "Add a peer").click();
  await page.getByRole("heading", { name: "Catch-up of peer-6" }).waitFor();
  await page.getByTestId("provider").nth(2).waitFor();
  await page.getByText(/^Done: /).waitFor();
  const percent = Number(await page.getByRole("progressbar").getAttribute("aria-valuenow"));
  assert(percent > 0 && percent <= 100, `the bar is at ${percent} %`);

  await button(page, "Kill the leader").click();
  const killed = await member(page, "[data-role=down]").getAttribute("data-name");
  await page.getByText(`${killed} killed`).waitFor();
  await member(page, `[data-role=leader]:not([data-name=${killed}])`).first().waitFor();
  await page
    .getByText(/^peer-\d elected$/)
    .first()
    .waitFor();
  await button(page, `Restart ${killed}`).click();
  await member(page, "[data-role=down]").waitFor({ state: "detached" });
  await assertNothingLost(page);
  await assertFitsWindow(page);

  await page.close();
  assert.equal(await stop(demo.process, "SIGINT"), 0);
  const left = readdirSync(world.directory).filter((name) => name.includes("playground"));
  assert.deepEqual(left, []);
});

browserTest("no write is lost in a partition, a pause or the loss of a quorum", async (world) => {
  const page = await world.open((await world.start(DEMO)).ui);
  await button(page, "Partition the network").click();
  await member(page, "[data-role=leader]").filter({ hasNotText: "isolated" }).first().waitFor();
  await assertNothingLost(page);
  await button(page, "Heal the network").click();

  await button(page, "Pause peer-1").click();
  await member(page, "[data-name=peer-1][data-role=paused]").waitFor();
  await button(page, "Resume peer-1").click();
  for (const n of [1, 2, 3]) await button(page, `Kill peer-${n}`).click();
  const stall = page.getByRole("alert").filter({ hasText: "The group is stalled" });
  await stall.getByText(/No quorum.*peer-3.*start the missing voters/).waitFor();
  for (const n of [1, 2, 3]) await button(page, `Restart peer-${n}`).click();
  await assertNothingLost(page);
});
