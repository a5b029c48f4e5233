// The signed-in user of a page, with that user's client and live state.

import { Client, parseAddresses, sessionOf } from "../client.js";
import { includesOwnOrigin, rememberedUrls } from "../discovery.js";
import { hasCode, invalid, QuorateError, reportAs } from "../error.js";
import { CALL_TIME } from "../limits.js";
import { Live } from "../live/live.js";
import { Source } from "../live/store.js";
import type { LiveOptions, Store } from "../live/types.js";
import { readLocal, writeLocal } from "../local.js";
import { check, milliseconds } from "../options.js";
import { userOf } from "../session.js";
import { Renewer } from "./renewer.js";
import { renew, signIn, signOut } from "./requests.js";

export interface AccountOptions<Api = unknown> extends LiveOptions<Api> {
  /**
   * Returns credentials with which the page signs in again by itself once its session has ended,
   * such as an identity provider's current token.
   */
  credentials?: (user: string) => unknown;
  /** As for a `Client`. */
  timeoutMs?: number;
  /** As for a `Client`. */
  discover?: boolean;
}

export interface AccountState<Api = unknown> {
  /** The name that the program has given the user. Absent while nobody is signed in. */
  readonly user?: string;
  /** The user's client, which closes when the user changes. */
  readonly client?: Client<Api>;
  /** The user's live state, once its storage is open. */
  readonly live?: Live<Api>;
  /** Whether the user must sign in again. The views and the pending writes stay meanwhile. */
  readonly expired: boolean;
  /** Why `live` cannot open, or why the session has ended. */
  readonly error?: Error;
}

const SIGNED_OUT = {
  user: undefined,
  client: undefined,
  live: undefined,
  expired: false,
  error: undefined,
};

/**
 * Signs a user in, renews the token, and opens that user's own `Live`. It is a store of its state.
 * Tabs with the same `storage` have the same user, also after a reload without a network.
 */
export class Account<Api = unknown> implements Store<AccountState<Api>> {
  readonly get: () => AccountState<Api>;
  readonly subscribe: Store<AccountState<Api>>["subscribe"];
  /** Returns the state without a user. React needs it to render on a server. */
  readonly getInitial = (): AccountState<Api> => SIGNED_OUT;
  readonly #state = new Source<AccountState<Api>>(SIGNED_OUT);
  readonly #addresses: string[];
  readonly #options: AccountOptions<Api>;
  readonly #key?: string;
  readonly #closed = new AbortController();
  #token?: string;
  #renewer?: Renewer;

  /** Takes the addresses of a program with `App::sign_in`, and resumes a stored session. */
  constructor(addresses: string | readonly string[], options: AccountOptions<Api> = {}) {
    check(options, "storage", "predict", "credentials", "timeoutMs", "discover");
    milliseconds("timeoutMs", options.timeoutMs ?? CALL_TIME, 300, 600_000);
    this.#addresses = parseAddresses(addresses);
    this.#options = options;
    this.get = this.#state.store.get;
    this.subscribe = this.#state.store.subscribe;
    // On a server, one stored session would be that of all visitors.
    if (options.storage && globalThis.document) this.#key = `quorate/account/${options.storage}`;
    const listening = { signal: this.#closed.signal };
    const resume = () => this.#key && this.#use(this.#storedToken());
    const onStorage = ({ key }: StorageEvent) => (key === null || key === this.#key) && resume();
    globalThis.addEventListener?.("storage", onStorage, listening);
    // A page in the back-forward cache misses the events of a sign-out.
    globalThis.addEventListener?.("pageshow", ({ persisted }) => persisted && resume(), listening);
    globalThis.addEventListener?.("online", () => this.#renewer?.wake(), listening);
    resume();
  }

  /**
   * Vue would otherwise wrap this object in a proxy, through which private fields do not work.
   * @internal
   */
  get [Symbol.toStringTag](): string {
    return "Account";
  }

  /**
   * Sends `credentials` to the program's check, and returns the user's name. If the program
   * refuses, the error has the `code` `refused`, and the program's reason as its message.
   */
  async signIn(credentials: unknown): Promise<string> {
    this.#closed.signal.throwIfAborted();
    const token = await this.#requestToken(credentials);
    this.#store(token);
    return userOf(token)!;
  }

  /** Renews the token now, so that it gets the user's current grants. */
  async renew(): Promise<void> {
    const { client } = this.get();
    if (!client) throw invalid("nobody is signed in: call `signIn` first");
    await renew(sessionOf(client));
    if (this.get().client === client) client.setToken(this.#token!);
  }

  /**
   * Signs out in all tabs at once, and then revokes the token. The stored rows and pending writes
   * stay for the same user's return, unless `erase` is set. Rejects as `unavailable` if the token
   * could not be revoked.
   */
  async signOut(options: { erase?: boolean } = {}): Promise<void> {
    check(options, "erase");
    const { user } = this.get();
    const { storage, timeoutMs, discover } = this.#options;
    const token = this.#token;
    if (!user) return;
    this.#store(undefined);
    const erased = options.erase && this.#key ? erase(`${storage}/user/${user}`) : undefined;
    const client = new Client(this.#addresses, { token, timeoutMs, discover });
    const revoked = signOut(sessionOf(client)).catch((error: unknown) => {
      throw reportAs("unavailable", "signed out, but the token is valid until it expires", error);
    });
    await Promise.all([erased, revoked.finally(() => client.close())]);
  }

  /** Ends all work of this object. The user stays signed in for the next one. */
  close(): void {
    this.#use(undefined);
    this.#closed.abort(invalid("this Account is closed; create a new one"));
  }

  #requestToken(credentials: unknown): Promise<string> {
    const given = this.#addresses;
    const { discover = includesOwnOrigin(given), timeoutMs = CALL_TIME } = this.#options;
    const peers = new Set([...given, ...(discover ? rememberedUrls(given) : [])]);
    return signIn([...peers], credentials, timeoutMs);
  }

  #storedToken(): string | undefined {
    const token = this.#key && readLocal(this.#key);
    return typeof token === "string" && userOf(token) ? token : undefined;
  }

  #store(token?: string): void {
    // The next load must not find the previous user, even if the new token does not fit.
    if (this.#key && !writeLocal(this.#key, token)) writeLocal(this.#key, undefined);
    this.#use(token);
  }

  #use(token?: string): void {
    if (token === this.#token || this.#closed.signal.aborted) return;
    const old = this.get();
    const user = userOf(token);
    this.#token = token;
    this.#renewer?.stop();
    this.#renewer = undefined;
    let { client } = old;
    if (token && client && user === old.user) {
      client.setToken(token);
      this.#state.update({ expired: false, error: old.live ? undefined : old.error });
    } else {
      old.live?.close();
      void client?.close();
      const { timeoutMs, discover } = this.#options;
      client = token ? new Client<Api>(this.#addresses, { token, timeoutMs, discover }) : undefined;
      this.#state.update({ ...SIGNED_OUT, user, client });
      if (client) void this.#open(client);
    }
    if (client && token) {
      this.#renewer = new Renewer(sessionOf(client), token, {
        onValid: () => this.get().expired && this.#publish({ expired: false, error: undefined }),
        onEnded: (error) => this.#signInAgain(token, error),
      });
    }
    Source.notify([this.#state]);
  }

  async #open(client: Client<Api>): Promise<void> {
    const storage = this.#key && this.#options.storage;
    const opened = await Live.open(client, { storage, predict: this.#options.predict }).then(
      (live) => ({ live }),
      (error: Error) => ({ error }),
    );
    if (this.get().client === client) this.#publish(opened);
  }

  /** Rejects if a later attempt may succeed. */
  async #signInAgain(ended: string, cause: QuorateError): Promise<void> {
    const { credentials } = this.#options;
    const stored = this.#storedToken();
    if (stored && stored !== ended) return this.#use(stored);
    if (!credentials) return this.#publish({ expired: true, error: cause });
    try {
      const token = await this.#requestToken(await credentials(userOf(ended)!));
      // The user may have signed out meanwhile.
      if (this.#token === ended) this.#store(token);
    } catch (error) {
      if (this.#token === ended) this.#publish({ expired: true, error: error as Error });
      if (!hasCode(error, "refused")) throw error;
    }
  }

  #publish(fields: Partial<AccountState<Api>>): void {
    this.#state.update(fields);
    Source.notify([this.#state]);
  }
}

function erase(database: string): Promise<void> {
  return new Promise((resolve, reject) => {
    const request = indexedDB.deleteDatabase(database);
    request.onsuccess = () => resolve();
    request.onerror = () => {
      const message = `signed out, but the database "${database}" remains: clear this site's data`;
      reject(new QuorateError("other", message, "storage_failed"));
    };
  });
}
