// The chat's page: the welcome form, and then the rooms.

import { type JSX, render } from "preact";
import { useEffect, useState } from "preact/hooks";
import { storedAccount } from "./account";
import { type Chat, openChat } from "./chat";
import { Notices } from "./notices";
import { Room } from "./room";
import { Sidebar } from "./sidebar";
import { Welcome } from "./welcome";

// The moderator's secret must not stay in the address bar.
const linkSecret = /^#([0-9a-f]{64})$/.exec(location.hash)?.[1];
if (linkSecret) history.replaceState(null, "", `/${location.search}`);

function roomInAddress(): string {
  return /^#([a-z0-9-]{2,20})$/.exec(location.hash)?.[1] ?? "lobby";
}

function App(): JSX.Element | null {
  const [account, setAccount] = useState(() => {
    const stored = storedAccount();
    return linkSecret && linkSecret !== stored?.secret ? null : stored;
  });
  const [chat, setChat] = useState<Chat>();
  const [problem, setProblem] = useState<string>();
  const [room, setRoom] = useState(roomInAddress);
  const [isMenuOpen, setMenuOpen] = useState(false);
  useEffect(() => addEventListener("hashchange", () => setRoom(roomInAddress())), []);
  useEffect(() => {
    if (account) openChat(account, setProblem).then(setChat, (error) => setProblem(error.message));
  }, [account]);

  if (!account) return <Welcome linkSecret={linkSecret} onSignIn={setAccount} />;
  if (!chat) return problem ? <p class="notice error">The chat cannot open: {problem}</p> : null;
  const closeMenu = () => setMenuOpen(false);
  return (
    <div class={isMenuOpen ? "chat menu-open" : "chat"}>
      <Sidebar chat={chat} room={room} onChoose={closeMenu} />
      <button type="button" class="backdrop" aria-label="Close the menu" onClick={closeMenu} />
      <Room chat={chat} room={room} onMenu={() => setMenuOpen(true)}>
        <Notices live={chat.live} signInProblem={problem} />
      </Room>
    </div>
  );
}

render(<App />, document.getElementById("app") as HTMLElement);
// Browsers offer service workers only over HTTPS and on loopback. The chat also works without one.
navigator.serviceWorker?.register("/worker.js").catch(console.warn);
