// Writes a picture of every view to screenshots/. The README and the book use some of them.

import { join } from "node:path";
import { pathToFileURL } from "node:url";
import { button, post, screenshot, stop, World } from "./harness.ts";
import * as chat from "./web-chat.ts";

async function playground(world: World): Promise<void> {
  const { ui } = await world.start(["demo", "--ui", "--entries", "20000"]);
  const page = await world.open(ui, "dark");
  // The plots need some history.
  await page.waitForTimeout(30_000);
  await button(page, "Kill the leader").click();
  await page.waitForTimeout(6_000);
  await page.getByRole("button", { name: /^Restart/ }).click();
  await page.waitForTimeout(22_000);
  await button(page, "Add a peer").click();
  await page.getByText("Catch-up of peer-6").waitFor();
  await page.waitForTimeout(3_000);
  await screenshot(page, "playground");
  await button(page, "Light theme").click();
  await button(page, "Partition the network").click();
  await page.waitForTimeout(4_000);
  await screenshot(page, "playground-partition");
  await page.setViewportSize({ width: 390, height: 800 });
  await screenshot(page, "playground-narrow");
}

async function dashboard(world: World): Promise<void> {
  const start = (name: string) =>
    world.start([
      "up",
      "--expect",
      "3",
      "--name",
      name,
      "--data-dir",
      name,
      "--backup",
      "backup",
      "--tag",
      "zone=eu",
    ]);
  const [first] = [await start("db-1"), await start("db-2"), await start("db-3")];
  const page = await world.open(first.ui);
  world.spawn(["sub", "news"]);
  world.spawn(["lock", "deploy", "--", "/bin/cat"]);
  for (let n = 0; n < 400; n++) {
    const body = `{"visits":${n}}`;
    await fetch(`${first.http}/v1/kv/users/${n % 12}`, { method: "PUT", body });
    await page.waitForTimeout(20);
  }
  const write = (path: string, body: object) =>
    post(first, `collections/${path}`, JSON.stringify(body));
  for (const id of [1041, 1042, 1043, 1044]) {
    const value = { order: id, to: "ada@example.com" };
    await write("queue/emails/push", { value, ...(id === 1044 && { delay: "5m" }) });
  }
  await write("queue/emails/claim", { ttl: "5m" });
  await write("map/stock/insert", { key: "apple", value: { left: 7 } });
  await write("counter/sold/add", { delta: 4 });
  await write("set/regions/insert", { key: "eu" });
  await write("priority_queue/scores/insert", { key: "ada", priority: 12, value: null });
  world.run(["put", "sessions/ada", "active", "--ttl", "5m"]);
  world.run(["checkpoint", "create", "--http", first.http]);
  for (const name of ["Overview", "Leases and locks", "Storage", "Keys"]) {
    await page.getByRole("link", { name }).click();
    await page.waitForTimeout(1_500);
    await screenshot(page, name.toLowerCase().replaceAll(" ", "-"));
  }
  await button(page, "Edit users/1").click();
  await page.getByRole("dialog").waitFor();
  await screenshot(page, "editor");
  await page.keyboard.press("Escape");
  await page.getByRole("link", { name: "Leases and locks" }).click();
  await button(page, "Revoke the lease of deploy").click();
  await page.getByRole("dialog").waitFor();
  await screenshot(page, "revocation");
  await page.keyboard.press("Escape");
  await page.getByRole("link", { name: "Collections" }).click();
  await button(page, "emails").click();
  await page.getByTestId("item").first().waitFor();
  await page.setViewportSize({ width: 1280, height: 360 });
  await screenshot(page, "collections");
}

async function viewer(world: World): Promise<void> {
  world.run(["simulate", "--bug", "figure-eight", "--html", "bug.html"], 1);
  world.run(["simulate", "--seed", "7", "--html", "seed.html"]);
  const open = (name: string, theme: "light" | "dark") =>
    world.open(pathToFileURL(join(world.directory, name)).href, theme);
  await screenshot(await open("seed.html", "dark"), "simulation");
  const page = await open("bug.html", "light");
  await screenshot(page, "simulation-bug");
  await button(page, "Go to the violation").click();
  await screenshot(page, "violation");
}

async function webChat(world: World): Promise<void> {
  const first = await chat.startPeer(world, "one");
  const moderator = await world.open(await first.prints("moderator: "), "dark");
  const [second] = await chat.addPeers(world, first);
  const owl = await world.open(first.url);
  await owl.setViewportSize({ width: 1100, height: 640 });
  const fox = await world.open(second.url, "dark", 390);
  await screenshot(owl, "web-chat-welcome");
  await button(moderator, "Join").click();
  await chat.join(owl, "owl");
  await chat.join(fox, "fox");
  for (const room of ["ideas", "releases", "lobby"]) {
    await moderator.goto(`${first.url}?moderator#${room}`);
    await moderator.getByRole("heading", { name: room }).waitFor();
    await chat.say(moderator, `Welcome to #${room}. Messages stay for a week.`);
  }
  const say = async (page: typeof owl, text: string) => {
    await chat.say(page, text);
    await chat.message(owl, text).waitFor();
  };
  await say(fox, "So where is the server?");
  await say(owl, "There are three peers. I will kill the one that served my page.");
  await screenshot(owl, "web-chat-online");
  await stop(first.process, "SIGKILL");
  await say(fox, "Still there?");
  await say(owl, "Yes, on another peer. Next I will go offline and reload.");
  await chat.message(moderator, "Still there?").hover();
  await screenshot(moderator, "web-chat-moderator");
  await owl.context().setOffline(true);
  await owl.reload();
  await chat.say(owl, "This one waits until I am back.");
  await chat.status(owl, "Offline").waitFor();
  await screenshot(owl, "web-chat");
  await button(chat.message(moderator, "Still there?"), "Mute").click();
  await button(moderator, "Unmute fox").waitFor();
  await chat.say(fox, "Hello?");
  await button(fox, "Retry").waitFor();
  await stop(second.process, "SIGKILL");
  await chat.say(fox, "One peer is no quorum.");
  await chat.status(fox, "Offline").waitFor();
  await screenshot(fox, "web-chat-narrow");
  await button(fox, "Menu").click();
  await screenshot(fox, "web-chat-menu");
  world.expectFailedRequests(/./);
}

const wanted = process.argv.slice(2);
for (const [name, view] of Object.entries({ playground, dashboard, viewer, webChat })) {
  if (wanted.length > 0 && !wanted.includes(name)) continue;
  const world = new World();
  try {
    await view(world);
  } finally {
    for (const error of world.errors) console.error(error);
    await world.close();
  }
}
