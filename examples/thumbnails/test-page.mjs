// The browser of test.py. It opens the URL in its argument. For each number on stdin, it waits for
// that many rows, and prints the rows and the URL of the peer that the page watches.

import { createRequire } from "node:module";
import { createInterface } from "node:readline";

const { chromium } = createRequire(new URL("../../ui/", import.meta.url))("playwright-core");
const [executablePath, url] = process.argv.slice(2);

const browser = await chromium.launch({ executablePath, args: ["--disable-quic"] });
const page = await browser.newPage();
let peer;
page.setDefaultTimeout(90_000);
page.on("pageerror", (error) => {
  throw error;
});
page.on("response", (response) => {
  const { origin, pathname } = new URL(response.url());
  if (response.ok() && pathname.endsWith("/watch")) peer = origin;
});
await page.goto(url);

for await (const count of createInterface(process.stdin)) {
  await page.getByText("live", { exact: true }).waitFor();
  await page.waitForFunction((least) => document.querySelectorAll("li").length >= least, +count);
  // Playwright may report a response after the page has used it.
  while (!peer) await page.waitForTimeout(20);
  const rows = await page.locator("li").allTextContents();
  console.log(JSON.stringify({ rows, peer }));
}
await browser.close();
