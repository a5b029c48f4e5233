// The visitor's account, which the tabs of one browser share.

export interface Account {
  name: string;
  secret: string;
  token: string;
}

/** The moderator has a separate account, so that one browser can also be a visitor. */
export const isModerator = location.search === "?moderator";
const KEY = isModerator ? "moderator" : "visitor";

export function storedAccount(): Account | null {
  return JSON.parse(localStorage.getItem(KEY) ?? "null");
}

export function forgetAccount(): void {
  localStorage.removeItem(KEY);
}

/** The secret is stored before its first use, so a lost response cannot lose the name. */
export function browserSecret(): string {
  const secret =
    localStorage.getItem("secret") ?? crypto.getRandomValues(new Uint8Array(32)).join();
  localStorage.setItem("secret", secret);
  return secret;
}

export function knownPeers(): string[] {
  const stored: string[] = JSON.parse(localStorage.getItem("peers") ?? "[]");
  return [...new Set([...stored, location.origin])];
}

/** Some earlier peers stay, because they may return while this page is offline. */
export function rememberPeers(running: string[]): void {
  const peers = [...new Set([...running, ...knownPeers()])];
  localStorage.setItem("peers", JSON.stringify(peers.slice(0, 8)));
}

/** Gets a new token from the first peer that gives one. */
export async function signIn(name: string, secret: string): Promise<Account> {
  let reason = "no peer is reachable; check your connection";
  for (const peer of knownPeers()) {
    const response = await fetch(`${peer}/sign-in`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ name, secret }),
      signal: AbortSignal.timeout(20_000),
    }).catch(() => undefined);
    const body = await response?.json().catch(() => undefined);
    if (response?.ok && body) {
      const account = { name, secret, token: body };
      localStorage.setItem(KEY, JSON.stringify(account));
      return account;
    }
    reason = body?.message ?? reason;
  }
  throw new Error(reason);
}
