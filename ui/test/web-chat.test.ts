// The page of `examples/web-chat`, against real peers.

import assert from "node:assert/strict";
import { assertFitsWindow, browserTest, button, stop } from "./harness.ts";
import { addPeers, join, message, say, setHidden, startPeer, status } from "./web-chat.ts";

browserTest("an open chat outlives the peer that served it, and an outage", async (world) => {
  const first = await startPeer(world, "one");
  const owl = await world.open(first.url);
  await join(owl, "owl");
  await say(owl, "one peer");
  await message(owl, "one peer").waitFor();
  await status(owl, first.host).waitFor();
  await owl.evaluate(() => navigator.serviceWorker.ready);

  // The page is hidden while its user starts more peers, and kills the first one.
  await setHidden(owl, true);
  await status(owl, "via").waitFor({ state: "detached" });
  const [second, third] = await addPeers(world, first);
  const fox = await world.open(third.url);
  await join(fox, "fox");
  await message(fox, "one peer").waitFor();

  for (const { host } of [second, third]) {
    await fox.locator(".peers").getByText(host).waitFor();
    await owl.locator(".peers").getByText(host).waitFor();
  }
  await stop(first.process, "SIGKILL");
  await setHidden(owl, false);
  await say(owl, "failover");
  for (const page of [owl, fox]) await message(page, "failover").waitFor();
  await status(owl, "via").filter({ hasNotText: first.host }).waitFor();

  await owl.context().setOffline(true);
  await say(owl, "offline 1");
  // A page shows a write at once, but counts it only when it is stored.
  await status(owl, "1 pending").waitFor();
  await owl.reload();
  await message(owl, "failover").waitFor();
  await message(owl, "offline 1", "pending").waitFor();
  await say(owl, "offline 2");
  await status(owl, "2 pending").waitFor();
  await say(fox, "meanwhile");
  await message(fox, "meanwhile").waitFor();
  // The page must get its next token from another peer than its own.
  const admin = ["--http", second.host, "--http-token-file", "two/admin-token"];
  world.run(["token", "revoke", "user.owl.0", ...admin, "--timeout-ms", "60000"]);
  await owl.context().setOffline(false);
  await message(owl, "offline 2").waitFor();

  // The link to another peer takes the account to that peer's origin.
  const link = await owl.locator(".peers").getByText(second.host).getAttribute("href");
  const moved = await world.open(link ?? "");
  await button(moved, "Join").click();
  await moved.locator(".sidebar footer").getByText("owl").waitFor();
  assert.equal(moved.url(), second.url);
  await moved.close();

  await stop(third.process, "SIGKILL");
  await say(owl, "no quorum");
  await message(owl, "no quorum", "pending").waitFor();
  // Another test may have taken the old port.
  await startPeer(world, "one --listen 127.0.0.1:0");
  for (const page of [owl, fox]) {
    await message(page, "no quorum").waitFor();
    const texts = await page.locator(".message p").allTextContents();
    assert.equal(texts.join(), "one peer,failover,meanwhile,offline 1,offline 2,no quorum");
    const authors = await page.locator(".message b").allTextContents();
    assert.equal(authors.join(), "owl,owl,fox,owl,owl,owl");
  }
  world.expectFailedRequests(/net::ERR_|status of (401|409|503|504)/);
});

browserTest("messages stay text, and the moderator can mute and delete", async (world) => {
  const peer = await startPeer(world, "one");
  const moderator = await world.open(await peer.prints("moderator: "));
  await button(moderator, "Join").click();
  assert.equal(moderator.url(), `${peer.url}?moderator`);
  const owl = await world.open(peer.url, "dark", 380);
  await join(owl, "Adm1n");
  await owl.getByText("this name is reserved").waitFor();
  await join(owl, "Owl");

  await button(owl, "Menu").click();
  await owl.getByLabel("New room").fill("Night Shift");
  await owl.keyboard.press("Enter");
  await owl.getByRole("heading", { name: "# night-shift" }).waitFor();
  const markup = `<img src=x onerror=alert(1)>${"w".repeat(200)}`;
  await say(owl, markup);
  await assertFitsWindow(owl);
  await moderator.getByRole("link", { name: "# night-shift" }).click();
  await button(message(moderator, markup), "Mute").click();
  await button(moderator, "Unmute owl").waitFor();
  await button(message(moderator, markup), "Delete").click();
  await owl.getByText("Write the first message").waitFor();

  await say(owl, "sorry");
  await owl.getByText("has muted you").waitFor();
  await message(owl, "sorry", "pending").waitFor({ state: "detached" });
  await button(moderator, "Unmute owl").click();
  await button(moderator, "Unmute owl").waitFor({ state: "detached" });
  await button(owl, "Retry").click();
  await message(moderator, "sorry").waitFor();
  await owl.getByText("has muted you").waitFor({ state: "detached" });

  await say(owl, `top${"\n".repeat(1900)}bottom`);
  const tall = moderator.locator(".message").filter({ hasText: "bottom" });
  assert(await tall.evaluate((element) => element.clientHeight < innerHeight));
  await owl.getByLabel("Message", { exact: true }).fill("\u200b");
  await button(owl, "Send").click();
  await owl.getByText("the message is empty").waitFor();
  // The reserved name gets a 409, and so does the question of `Live` about a late receipt.
  world.expectFailedRequests(/status of 409/);
});
