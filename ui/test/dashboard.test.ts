// The dashboard of `quorate up`.

import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { assertFitsWindow, browserTest, button, member, post, stop } from "./harness.ts";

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
  world.run(["put", "n/126", "expiring", "--ttl", "10m", ...WAIT]);
  await page.getByRole("cell", { name: /^in .* \(TTL 10 min\)$/ }).waitFor();
  await assertFitsWindow(page);
});

browserTest("every kind of collection is shown exactly and as text", async (world) => {
  const up = await world.start(ALONE);
  world.run(["put", "k", "v", ...WAIT]);
  const write = (path: string, body: string) => post(up, `collections/${path}`, body);
  const odd = `${MARKUP}/\u202e?`;
  const exact = String.raw`[18446744073709551615,1.0,{"__proto__":"],\"\\"},"\u0007"]`;
  const members = Array.from({ length: 30 }, (_, n) => `m${10 + n}`);
  const steps = members.map((key) => ({ kind: "set", name: "set", op: "insert", key }));
  await write("transaction", `{"then":${JSON.stringify(steps)}}`);
  await write(`map/${encodeURIComponent(odd)}/insert`, `{"key":"a\u202e","value":${exact}}`);
  await write("list/list/push", `{"value":"${"x".repeat(10_238)}"}`);
  await write("cell/cell/set", '{"value":null}');
  await write("once/once/set", `{"value":"${MARKUP}"}`);
  await write("counter/counter/add", '{"delta":9007199254740993}');
  await write("priority_queue/ranks/insert", '{"key":"k","priority":-9007199254740993,"value":1}');
  await write("queue/jobs/push", '{"value":"first"}');
  await write("queue/jobs/claim", '{"ttl":"10m"}');
  await write("queue/jobs/push", '{"value":"later","delay":"10m"}');
  const raw = '"kind":"cell","name":"raw","format":"bytes"';
  const lines = [`{${raw},"op":"restore","size":1}`, `{${raw},"op":"set","value_base64":"AWH/"}`];
  await write("import", `${lines.join("\n")}\n`);

  const page = await world.open(`${up.ui}#collections`);
  const row = (name: string | RegExp) => page.getByRole("row", { name, exact: true }).waitFor();
  const shows = async (name: string, ...rows: (string | RegExp)[]) => {
    await button(page, name).click();
    for (const text of rows) await row(text);
  };
  await shows(`${MARKUP}/\\u{202e}?`, `a\\u{202e} ${exact} \u2013`);
  await shows("kv", "k v \u2013");
  await shows("list", /^0 "x{198}\u2026 cut, 10 KiB in all$/);
  await shows("cell", "null");
  await shows("once", `"${MARKUP}"`);
  await shows("counter", "9007199254740993");
  await shows("ranks", "-9007199254740993 k 1");
  await shows("jobs", /"first" 1 claimed by lease \w/, /"later" 0 delayed, due in .* min/);
  await shows("raw", "raw cell 1 bytes, read-only", String.raw`b"\x01a\xff"`);
  await shows("set", "set set 30 json", "m34");
  await button(page.getByRole("region", { name: "set", exact: true }), "Next").click();
  await row("m35");
  await page.getByLabel("Key prefix").fill("m2");
  await row("m29");
  assert.equal(await page.getByTestId("item").count(), 10);
  assert.equal(await page.locator("img").count(), 0);
  await assertFitsWindow(page);

  const refusal = { error: "not_served", message: "nothing is served", hint: "ask the program" };
  await page.route(/v1\/collections/, (route) => route.fulfill({ status: 404, json: refusal }));
  await page.getByRole("alert").getByText("Nothing is served").first().waitFor();
  await page.close();
  world.expectFailedRequests(/404/);
});

browserTest("an operator's actions run after a confirmation", async (world) => {
  const start = (name: string) =>
    world.start(["up", "--expect", "3", "--name", name, "--data-dir", name, "--backup", "backup"]);
  const [a, , c] = [await start("a"), await start("b"), await start("c")];
  world.run(["put", "k", "v", ...WAIT]);
  world.run(["member", "transfer-leader", "a", ...WAIT]);
  world.spawn(["lock", MARKUP, "--ttl", "10m", ...WAIT, "--", "/bin/cat"]);
  const page = await world.open(a.ui);
  await page.locator(".link.unobserved").waitFor({ state: "attached" });
  await button(page, "Make b the leader").click();
  await button(page, "Transfer").click();
  await page.getByRole("dialog").waitFor({ state: "detached" });
  await member(page, "[data-name=b][data-role=leader]").waitFor();
  await page.getByText("b elected").first().waitFor();

  await page.getByRole("link", { name: "Leases and locks" }).click();
  const lock = page.getByRole("row").filter({ hasText: MARKUP });
  await page.getByRole("cell", { name: "10 min" }).first().waitFor();
  const lease = await lock.getByRole("cell").nth(2).innerText();
  world.run(["put", "leased", "v", "--lease", lease, "--http", a.http, ...WAIT]);
  await button(page, `Revoke the lease of ${MARKUP}`).click();
  await page.getByText(`releases the lock ${MARKUP}`).waitFor();
  await page.getByText("ends 1 more attached item").waitFor();
  await button(page.getByRole("dialog"), "Revoke").click();
  await lock.waitFor({ state: "detached" });
  world.run(["get", "leased", ...WAIT], 3);

  world.run(["queue", "push", `${MARKUP}.failed`, "1", ...WAIT]);
  await page.getByRole("link", { name: "Procedures" }).click();
  const queue = page.getByRole("row").filter({ hasText: MARKUP });
  assert.equal(await queue.getByRole("cell").last().innerText(), "1");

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
  await page.locator(".mark").getByText("c unreachable").first().waitFor();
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
  // A panel whose request has failed shows the same words in lower case.
  const offline = page.getByText("The peer does not respond", { exact: true });
  await offline.waitFor();
  await world.start([...args, "--http", new URL(up.http).host]);
  await offline.waitFor({ state: "detached" });
  await page.close();
  world.expectFailedRequests(/401/);
  world.expectFailedRequests(/net::ERR_/);
  assert(world.requests.every((url) => url.startsWith(up.http) && !url.includes("s3cret")));
});
