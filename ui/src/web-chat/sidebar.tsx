// The lists of rooms, muted visitors and peers.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { accountLink, isModerator } from "./account";
import { Action } from "./action";
import type { Chat } from "./chat";
import { Avatar, Brand, Icon } from "./icons";
import { useStore } from "./store";

interface Props {
  chat: Chat;
  room: string;
  onChoose: () => void;
}

export function Sidebar({ chat, room, onChoose }: Props): JSX.Element {
  const stored = useStore(chat.live.map("rooms")).items.map((item) => item.key);
  const rooms = [...new Set(["lobby", ...[...stored, room].sort()])];
  const [newRoom, setNewRoom] = useState("");

  function open(event: Event): void {
    event.preventDefault();
    location.hash = newRoom;
    setNewRoom("");
    onChoose();
  }

  return (
    <aside class="sidebar">
      <Brand />
      <nav>
        <h2>Rooms</h2>
        {rooms.map((name) => (
          <a
            key={name}
            class="row"
            href={`#${name}`}
            aria-current={name === room}
            onClick={onChoose}
          >
            # {name}
          </a>
        ))}
        <form class="row" onSubmit={open}>
          <input
            aria-label="New room"
            placeholder="New room"
            pattern="[a-z0-9][a-z0-9\-]{1,19}"
            title="2 to 20 letters, digits and hyphens"
            value={newRoom}
            onInput={(event) =>
              setNewRoom(event.currentTarget.value.toLowerCase().replaceAll(" ", "-"))
            }
            required
          />
          <button type="submit" aria-label="Open the room">
            <Icon name="plus" />
          </button>
        </form>
        {isModerator && <Muted chat={chat} />}
      </nav>
      <Peers chat={chat} />
      <footer>
        <Avatar name={chat.name} />
        {chat.name}
      </footer>
    </aside>
  );
}

function Muted({ chat }: { chat: Chat }): JSX.Element {
  const { items } = useStore(chat.live.map("muted"));
  return (
    <ul>
      {items.map(({ key }) => (
        <li key={key} class="row">
          <Action label={`Unmute ${key}`} run={() => chat.live.call("moderate.unmute", key)} />
        </li>
      ))}
    </ul>
  );
}

function Peers({ chat }: { chat: Chat }): JSX.Element {
  const { connected, peer } = useStore(chat.live.status);
  const [urls, setUrls] = useState(chat.client.discovered);
  useEffect(() => {
    const timer = setInterval(() => setUrls(chat.client.discovered), 500);
    return () => clearInterval(timer);
  }, [chat.client]);
  return (
    <section class={connected ? "peers" : "peers offline"}>
      <h2>{connected ? "Peers" : "Last known peers"}</h2>
      <ul>
        {urls.map((url) => (
          <li key={url} class="row">
            <span class="dot" />
            <a
              href={accountLink(url, chat.name)}
              title="Your account at this peer. Do not share the link."
            >
              {new URL(url).host}
            </a>
            {connected && url === peer && <small>in use</small>}
          </li>
        ))}
      </ul>
    </section>
  );
}
