// The visitor's account, which the tabs of one browser share.

import { Account } from "quorate/account";
import type { paths } from "./api";
import { predictPost } from "./chat";

/** The moderator has a separate account, so that one browser can also be a visitor. */
export const isModerator = location.search === "?moderator";
const SECRET = isModerator ? "moderator-secret" : "secret";

/** The secret is stored before its first use, so a lost response cannot lose the name. */
export function browserSecret(): string {
  const secret = localStorage.getItem(SECRET) ?? crypto.getRandomValues(new Uint8Array(32)).join();
  localStorage.setItem(SECRET, secret);
  return secret;
}

export const account = new Account<paths>(location.origin, {
  storage: isModerator ? "chat-moderator" : "chat",
  credentials: (name) => ({ name, secret: browserSecret() }),
  predict: {
    "chat.post": predictPost,
    "moderate.delete": (draft, key) => draft.map("messages").delete(String(key)),
  },
});

/** Signs in with a secret from a link, which becomes this browser's only if it fits the name. */
export async function signInByLink(name: string, secret: string): Promise<void> {
  await account.signIn({ name, secret });
  localStorage.setItem(SECRET, secret);
}

/** Returns the link that takes the account to another peer, or to another browser. */
export function accountLink(peer: string, name: string): string {
  return `${peer}/${location.search}#${name}:${browserSecret()}`;
}
