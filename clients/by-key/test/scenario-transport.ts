// The transport of the scenario driver. clients/scenarios/README.md describes its input.

import type { Transport } from "quorate";
import { byKey } from "quorate-by-key";

/** The scenarios decide which members a client knows, and in which order. */
export async function open(peers: string[]): Promise<Transport> {
  const thinLink = peers[0]?.split("@")[1];
  if (thinLink) redirectWebSockets(thinLink);
  const transport = await byKey(process.env.SCENARIO_CONNECT ?? "");
  const names = peers.map((peer) => peer.replace(/@.*/, ""));
  // Node compiles the module during its first request. Many drivers start at once, so that time
  // must not count towards a scenario's short timeout. The scenario reports any lasting failure.
  const probe = { method: "HEAD", path: "/ui", signal: new AbortController().signal };
  await transport.fetch(names[0]!, probe).catch(() => {});
  return {
    peers: names,
    fetch: (peer, request) => transport.fetch(peer, request),
    close: () => transport.close(),
  };
}

function redirectWebSockets(port: string): void {
  globalThis.WebSocket = class extends WebSocket {
    constructor(url: string | URL, protocols?: string | string[]) {
      super(Object.assign(new URL(url), { port }), protocols);
    }
  };
}
