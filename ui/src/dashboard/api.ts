// Requests to the peer that served the page.

const TOKEN_KEY = "quorate-token";

/** The limit on one request. A peer's own default is 5 s. */
const TIMEOUT_MS = 8_000;

/** An error response, or with status 0 the lack of a response. */
export class ApiError extends Error {
  constructor(
    readonly status: number,
    message: string,
    readonly hint: string,
    /** The field `error` of the response. */
    readonly code?: string,
  ) {
    super(message);
  }

  /** True if the token is missing or invalid. Repeated failures get 429 in place of 401. */
  get refusesToken(): boolean {
    return this.status === 401 || this.code === "too_many_attempts";
  }
}

export function asApiError(error: unknown): ApiError {
  if (error instanceof ApiError) return error;
  return new ApiError(0, "the peer does not respond", "check that the peer is running");
}

/** True from the removal of a token until the next one is set. */
let isSignedOut = false;

/** The token stays in this tab's session storage, and is sent only in a header. */
export const token = {
  get: (): string | null => sessionStorage.getItem(TOKEN_KEY),
  set(value: string): void {
    sessionStorage.setItem(TOKEN_KEY, value);
    isSignedOut = false;
  },
  clear(): void {
    sessionStorage.removeItem(TOKEN_KEY);
    isSignedOut = true;
  },
};

interface Options {
  method?: string;
  headers?: Record<string, string>;
  body?: BodyInit;
  signal?: AbortSignal;
}

export class Api {
  /** `peer` names the playground's peer that should respond. */
  constructor(readonly peer?: string) {}

  /** Sends a request. Paths are relative, so that the page also works under a proxy's prefix. */
  async send(path: string, options: Options = {}): Promise<Response> {
    // Preact stops the polls of a removed view only after the next paint. The peer would refuse
    // their requests.
    if (isSignedOut) throw new ApiError(0, "the page has no token", "enter a token");
    const headers = new Headers(options.headers);
    const secret = token.get();
    if (secret) headers.set("Authorization", `Bearer ${secret}`);
    if (this.peer) headers.set("Quorate-Peer", this.peer);
    const signal = options.signal ?? AbortSignal.timeout(TIMEOUT_MS);
    const response = await fetch(path, { ...options, headers, signal });
    if (response.ok) return response;
    const body: { error?: string; message?: string; hint?: string } = await response
      .json()
      .catch(() => ({}));
    // A body without a message comes from a proxy that cannot reach the peer.
    if (!body.message) throw asApiError(null);
    throw new ApiError(response.status, body.message, body.hint ?? "", body.error);
  }

  async get<T>(path: string): Promise<T> {
    return (await this.send(path)).json();
  }

  async post(path: string, body?: object): Promise<void> {
    const headers = { "Content-Type": "application/json" };
    await this.send(path, { method: "POST", ...(body && { headers, body: JSON.stringify(body) }) });
  }
}
