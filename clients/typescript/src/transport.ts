// The way in which requests reach the peers.

/** A replacement for HTTP addresses, such as the one that the package `quorate-by-key` provides. */
export interface Transport {
  /** The names of the current peers. The client reads them at each failover. */
  readonly peers: readonly string[];
  /** The token, unless the client's options have one. */
  readonly token?: string;
  /**
   * Makes one request, like the global `fetch`. A rejection must have `wasSent: false` only if the
   * peer cannot have received anything.
   */
  fetch(
    peer: string,
    request: {
      method: string;
      /** The path and the query. */
      path: string;
      headers?: Record<string, string>;
      body?: string | Uint8Array<ArrayBuffer>;
      signal: AbortSignal;
    },
  ): Promise<Response>;
  /** Closes all connections. The client calls this at the end of its own `close`. */
  close(): Promise<void>;
}

/** A peer, and the transport that reaches it. Without a transport, `peer` is a base URL. */
export interface Route {
  peer: string;
  transport?: Transport;
}

/** Makes one request. */
export function fetchFrom(
  { peer, transport }: Route,
  request: Parameters<Transport["fetch"]>[1],
): Promise<Response> {
  if (transport) return transport.fetch(peer, request);
  const { path, ...options } = request;
  // A redirect would take the request to a host that the program has not named.
  return fetch(peer + path, { ...options, redirect: "manual" });
}
