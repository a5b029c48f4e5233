// The page that `quorate simulate --html` writes.

import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { assertFitsWindow, browserTest, button } from "./harness.ts";

browserTest("a planted bug leads to its violation", async (world) => {
  world.run(["simulate", "--bug", "figure-eight", "--html", "run.html"], 1);
  const url = pathToFileURL(join(world.directory, "run.html")).href;
  const page = await world.open(url);
  await page.getByRole("alert").getByText("--bug figure-eight").waitFor();
  assert((await page.getByTestId("lane").count()) >= 5);
  assert((await page.getByTestId("fault").count()) > 0);

  await page.getByLabel("Time", { exact: true }).press("Home");
  await page.getByTestId("violation-step").waitFor({ state: "detached" });
  const leaders = page.getByTestId("peer-state").filter({ hasText: "leader" });
  assert.equal(await leaders.count(), 0);

  await button(page, "Go to the violation").press("Enter");
  await page.getByTestId("violation-step").waitFor();
  assert((await leaders.count()) > 0);
  assert((await page.getByTestId("step").count()) > 10);
  assert((await page.getByTestId("message").count()) > 10);
  assert.doesNotMatch((await page.locator("main").textContent()) ?? "", /\bpeer \d/);
  await assertFitsWindow(page);
  assert.deepEqual(world.requests, [url]);
});

browserTest("markup in a run's text stays text", async (world) => {
  const name = "<img src=x onerror=alert(1)><!--<script>.json";
  const scenario = readFileSync("../crates/quorate-sim/regressions/disk-fails-unnoticed.json");
  writeFileSync(join(world.directory, name), scenario);
  world.run(["simulate", "--scenario", name, "--html", "run.html"]);
  const page = await world.open(pathToFileURL(join(world.directory, "run.html")).href);
  await page.getByRole("status").getByText(name).waitFor();
  assert.equal(await page.locator("img").count(), 0);
});
