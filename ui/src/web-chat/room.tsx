// One room, with its messages.

import { type ComponentChildren, Fragment, type JSX } from "preact";
import { useRef } from "preact/hooks";
import { isModerator } from "./account";
import { Action } from "./action";
import type { Chat, Message } from "./chat";
import { Composer } from "./composer";
import { Avatar, Icon } from "./icons";
import { useStore } from "./store";

const DAY = new Intl.DateTimeFormat(undefined, { weekday: "long", month: "long", day: "numeric" });
const TIME = new Intl.DateTimeFormat(undefined, { timeStyle: "short" });

interface Props {
  chat: Chat;
  room: string;
  onMenu: () => void;
  children: ComponentChildren;
}

export function Room({ chat, room, onMenu, children }: Props): JSX.Element {
  const newest = chat.live.map<Message>("messages", { prefix: `${room}/`, last: 50 });
  const { items: messages, loading, hasOlder } = useStore(newest);
  const days = messages.map(({ value }) => DAY.format(value.time));
  const history = useRef<HTMLDivElement>(null);

  async function send(text: string): Promise<void> {
    await chat.live.call("chat.post", { room, text });
    history.current?.scrollTo(0, 0);
  }

  async function close(): Promise<void> {
    if (!confirm(`Delete #${room} with all its messages?`)) return;
    await chat.live.call("moderate.close", room);
    location.hash = "lobby";
  }

  return (
    <main class="room">
      <header>
        <button type="button" class="menu" aria-label="Menu" onClick={onMenu}>
          <Icon name="menu" />
        </button>
        <h1># {room}</h1>
        {isModerator && <Action label="Close" run={close} />}
        <Connection chat={chat} />
      </header>
      <div key={room} class="history" role="log" ref={history}>
        <ol>
          {hasOlder && !loading && (
            <li class="day">
              <Action label="Show older messages" run={async () => newest.extend(50)} />
            </li>
          )}
          {messages.map(({ key, value, pending }, index) => (
            <Fragment key={key}>
              {days[index] !== days[index - 1] && <li class="day">{days[index]}</li>}
              <Row chat={chat} id={key} message={value} isPending={pending} />
            </Fragment>
          ))}
        </ol>
        {messages.length === 0 && (
          <p class="empty">{loading ? "Loading…" : `Write the first message in #${room}.`}</p>
        )}
      </div>
      {children}
      <Composer room={room} send={send} />
    </main>
  );
}

function Connection({ chat }: { chat: Chat }): JSX.Element {
  const { connected, peer, pending, error } = useStore(chat.live.status);
  const outage = error ? "Offline" : "Connecting";
  return (
    <span class={connected ? "connection" : "connection offline"} role="status">
      <span class="dot" />
      {connected && peer ? `via ${new URL(peer).host}` : outage}
      {!connected && pending.length > 0 && ` · ${pending.length} pending`}
    </span>
  );
}

interface RowProps {
  chat: Chat;
  id: string;
  message: Message;
  isPending: boolean;
}

function Row({ chat, id, message: { author, text, time }, isPending }: RowProps): JSX.Element {
  return (
    <li class={isPending ? "message pending" : "message"}>
      <Avatar name={author} />
      <div>
        <header>
          <b class={author === "moderator" ? "moderator" : undefined}>{author}</b>
          {isPending ? <small>Pending</small> : <time>{TIME.format(time)}</time>}
          {isModerator && !isPending && (
            <span class="actions">
              {author !== chat.name && (
                <Action label="Mute" run={() => chat.live.call("moderate.mute", author)} />
              )}
              <Action label="Delete" run={() => chat.live.call("moderate.delete", id)} />
            </span>
          )}
        </header>
        <p dir="auto">{text}</p>
      </div>
    </li>
  );
}
