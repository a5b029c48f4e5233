// The page's copy of the chat, and its connection to the group.

import { Client } from "quorate";
import { type Draft, Live, type MapView, type Store } from "quorate/live";
import { type Account, knownPeers, rememberPeers, signIn, storedAccount } from "./account";

export interface Message {
  author: string;
  text: string;
  /** Absent until the group has accepted the message. */
  time?: number;
}

export type Post = { room: string; text: string };

export interface Chat {
  name: string;
  live: Live;
  rooms: Store<MapView<number>>;
  messages: Store<MapView<Message>>;
  muted: Store<MapView<null>>;
  peers: Store<MapView<null>>;
}

/** Gets the reason why a renewal of the token has failed, and no reason after a success. */
type OnProblem = (reason?: string) => void;

function predictPost(draft: Draft, author: string, { room, text }: Post): void {
  const rooms = draft.map<number>("rooms");
  const next = (rooms.get(room) ?? 0) + 1;
  rooms.set(room, next);
  draft.map<Message>("messages").set(`${room}/${String(next).padStart(15, "0")}`, { author, text });
}

/** Needs no network. */
export async function openChat(account: Account, onProblem: OnProblem): Promise<Chat> {
  const client = new Client(knownPeers(), { token: account.token });
  const live = await Live.open(client, {
    storage: `chat-${account.name}`,
    predict: {
      "chat.post": (draft, post: Post) => predictPost(draft, account.name, post),
      "moderate.delete": (draft, key: string) => draft.map("messages").delete(key),
    },
  });
  const chat: Chat = {
    name: account.name,
    live,
    rooms: live.map("rooms"),
    messages: live.map("messages"),
    muted: live.map("muted"),
    peers: live.map("peers"),
  };
  followPeers(client, chat.peers);
  renewTokens(client, live, account, onProblem);
  return chat;
}

function followPeers(client: Client, peers: Chat["peers"]): void {
  function learn({ items }: { items: readonly { key: string }[] }): void {
    rememberPeers(items.map((peer) => peer.key));
    client.setAddresses(knownPeers());
  }
  peers.subscribe(learn);

  // A hidden tab has no stream, and must still learn of new peers before its own one dies.
  async function poll(): Promise<void> {
    if (document.hidden) await client.map("peers").items().then(learn, console.warn);
    setTimeout(poll, 5000);
  }
  void poll();
}

function renewTokens(client: Client, live: Live, account: Account, onProblem: OnProblem): void {
  let { token } = account;
  let isRenewing = false;
  live.status.subscribe(async () => {
    if (isRenewing) return;
    isRenewing = true;
    for (
      let pauseMs = 1000;
      live.status.get().needsToken;
      pauseMs = Math.min(2 * pauseMs, 30_000)
    ) {
      try {
        // Another tab may have renewed the token already.
        const stored = storedAccount();
        const isNewer = stored?.name === account.name && stored.token !== token;
        token = (isNewer ? stored : await signIn(account.name, account.secret)).token;
        client.setToken(token);
        onProblem(undefined);
      } catch (error) {
        onProblem((error as Error).message);
      }
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
    }
    isRenewing = false;
  });
}
