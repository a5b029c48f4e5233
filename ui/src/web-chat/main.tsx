// The chat's page: the welcome form, and then the rooms.

import { type JSX, render } from "preact";
import { useEffect, useState } from "preact/hooks";
import { account, browserSecret } from "./account";
import { Notices } from "./notices";
import { Room } from "./room";
import { Sidebar } from "./sidebar";
import { useStore } from "./store";
import { Welcome } from "./welcome";

// The secret of an account's link must not stay in the address bar.
const found = /^#(?:([a-z0-9-]+):)?([0-9a-f,]{63,})$/.exec(location.hash);
const link = found ? { name: found[1] ?? "moderator", secret: found[2] ?? "" } : undefined;
if (link) history.replaceState(null, "", `/${location.search}`);

function roomInAddress(): string {
  return /^#([a-z0-9-]{2,20})$/.exec(location.hash)?.[1] ?? "lobby";
}

function App(): JSX.Element | null {
  const { user, client, live, expired, error } = useStore(account);
  const [newLink, setNewLink] = useState(link);
  const [room, setRoom] = useState(roomInAddress);
  const [isMenuOpen, setMenuOpen] = useState(false);
  useEffect(() => addEventListener("hashchange", () => setRoom(roomInAddress())), []);

  const isOtherAccount = newLink && (newLink.name !== user || newLink.secret !== browserSecret());
  if (!user || isOtherAccount)
    return <Welcome link={newLink} onDone={() => setNewLink(undefined)} />;
  if (!client || !live) {
    return error ? <p class="notice error">The chat cannot open: {error.message}</p> : null;
  }
  const chat = { name: user, client, live };
  const closeMenu = () => setMenuOpen(false);
  return (
    <div class={isMenuOpen ? "chat menu-open" : "chat"}>
      <Sidebar chat={chat} room={room} onChoose={closeMenu} />
      <button type="button" class="backdrop" aria-label="Close the menu" onClick={closeMenu} />
      <Room chat={chat} room={room} onMenu={() => setMenuOpen(true)}>
        <Notices live={chat.live} signInProblem={expired ? error?.message : undefined} />
      </Room>
    </div>
  );
}

render(<App />, document.getElementById("app") as HTMLElement);
// Browsers offer service workers only over HTTPS and on loopback.
navigator.serviceWorker?.register("/worker.js").catch(console.warn);
// Elsewhere the page may have come from the browser's cache, which this updates for the next load.
if (!navigator.serviceWorker) {
  for (const file of [`/${location.search}`, "/main.js", "/main.css"]) {
    fetch(file, { cache: "no-cache", signal: AbortSignal.timeout(10_000) }).catch(() => {});
  }
}
