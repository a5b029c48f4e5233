// The page's copy of the chat.

import type { Client, ProcedureArguments } from "quorate";
import type { Draft, Live } from "quorate/live";
import type { paths } from "./api";

export interface Message {
  author: string;
  text: string;
  /** Absent until the group has accepted the message. */
  time?: number;
}

export type Post = ProcedureArguments<paths, "chat.post">;

export interface Chat {
  name: string;
  client: Client<paths>;
  live: Live<paths>;
}

export function predictPost(draft: Draft, { room, text }: Post): void {
  const author = draft.user ?? "";
  const rooms = draft.map<number>("rooms");
  const next = (rooms.get(room) ?? 0) + 1;
  rooms.set(room, next);
  draft.map<Message>("messages").set(`${room}/${String(next).padStart(15, "0")}`, { author, text });
}
