// The signed-in user of a page, with that user's client and live state.

import { Client, parseAddresses, sessionOf } from "../client.js";
import { Discovery, includesOwnOrigin, rememberedUrls } from "../discovery.js";
import { hasCode, invalid, QuorateError, reportAs } from "../error.js";
import { CALL_TIME } from "../limits.js";
import { Live } from "../live/live.js";
import { Source } from "../live/store.js";
import type { LiveOptions, Store } from "../live/types.js";
import { readLocal, writeLocal } from "../local.js";
import { check, milliseconds } from "../options.js";
import { ownerOf, Session, userOf } from "../session.js";
import { onAbort, within } from "../time.js";
import { Renewer } from "./renewer.js";
import { path, renew, signIn, signOut } from "./requests.js";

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
  /** Changes whenever a tab has learned of new grants. */
  readonly #grantsKey?: string;
  readonly #discovers: boolean;
  readonly #timeoutMs: number;
  readonly #closed = new AbortController();
  #token?: string;
  #renewer?: Renewer;
  /** Learns the members' URLs while no user's client does. */
  #visitor?: Session;
  #signOuts = 0;

  /** Takes the addresses of a program with `App::sign_in`, and resumes a stored session. */
  constructor(addresses: string | readonly string[], options: AccountOptions<Api> = {}) {
    check(options, "storage", "predict", "build", "credentials", "timeoutMs", "discover");
    this.#timeoutMs = milliseconds("timeoutMs", options.timeoutMs ?? CALL_TIME, 300, 600_000);
    this.#addresses = parseAddresses(addresses);
    this.#discovers = options.discover ?? includesOwnOrigin(this.#addresses);
    this.#options = options;
    this.get = this.#state.store.get;
    this.subscribe = this.#state.store.subscribe;
    // On a server, one stored session would be that of all visitors.
    if (options.storage && globalThis.document) {
      this.#key = `quorate/account/${options.storage}`;
      this.#grantsKey = `quorate/grants/${options.storage}`;
    }
    const listening = { signal: this.#closed.signal };
    const resume = () => this.#key && this.#use(this.#storedToken());
    const onStorage = ({ key }: StorageEvent) => {
      if (key === null || key === this.#key) resume();
      else if (key === this.#grantsKey) this.#retryRefused();
    };
    globalThis.addEventListener?.("storage", onStorage, listening);
    // A page in the back-forward cache misses the events of a sign-out.
    globalThis.addEventListener?.("pageshow", ({ persisted }) => persisted && resume(), listening);
    globalThis.addEventListener?.("online", () => this.#renewer?.wake(), listening);
    resume();
    this.#discoverAsVisitor();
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
   * refuses, the error has the `code` `refused`, and the program's reason as its message. The
   * previous session ends, and a sign-out meanwhile cancels this one.
   */
  async signIn(credentials: unknown): Promise<string> {
    this.#closed.signal.throwIfAborted();
    const signOuts = this.#signOuts;
    const token = await this.#requestToken(credentials);
    if (this.#signOuts !== signOuts) {
      this.#discard(token);
      throw invalid("the user has signed out meanwhile; sign in again");
    }
    const previous = this.#token;
    this.#store(token);
    if (previous) this.#discard(previous);
    return userOf(token)!;
  }

  /** Renews the token now, so that all tabs get the user's current grants. */
  async renew(): Promise<void> {
    const { client } = this.get();
    const token = this.#token;
    if (!client) throw invalid("nobody is signed in: call `signIn` first");
    await renew(sessionOf(client)).catch((error: unknown) => {
      // Only this response has the program's reason.
      const hasEnded = hasCode(error, "unauthorized") && !this.#options.credentials;
      if (hasEnded && this.#token === token) this.#publish({ expired: true, error });
      throw error;
    });
    this.#retryRefused();
    this.#announceGrants();
  }

  /**
   * Signs out in all tabs at once, and then revokes the token. The stored rows and pending writes
   * stay for the same user's return, unless `erase` is set. Rejects as `unavailable` if the token
   * could not be revoked, and with the `code` `storage_failed` if the data could not be erased.
   */
  async signOut(options: { erase?: boolean } = {}): Promise<void> {
    check(options, "erase");
    const token = this.#token;
    this.#signOuts += 1;
    if (!token) {
      if (options.erase) throw invalid("nobody is signed in, so nothing was erased: sign in first");
      return;
    }
    this.#store(undefined);
    const erased = options.erase ? this.#erase(token) : undefined;
    const revoked = this.#revoke(token).catch((error: unknown) => {
      throw reportAs("unavailable", "signed out, but the token is valid until it expires", error);
    });
    await Promise.all([erased, revoked]);
  }

  /** Ends all work of this object. The user stays signed in for the next one. */
  close(): void {
    this.#use(undefined);
    this.#closed.abort(invalid("this Account is closed; create a new one"));
    void this.#visitor?.close();
  }

  async #erase(token: string): Promise<void> {
    if (this.#key) await erase(`${this.#options.storage}/user/${ownerOf(token)}`, this.#timeoutMs);
  }

  #requestToken(credentials: unknown): Promise<string> {
    const given = this.#addresses;
    const learned = this.#discovers ? rememberedUrls(given) : [];
    const peers = new Set([...given, ...learned, ...(this.#visitor?.peers ?? [])]);
    return signIn([...peers], credentials, this.#timeoutMs);
  }

  async #revoke(token: string, signal?: AbortSignal): Promise<void> {
    const { timeoutMs, discover } = this.#options;
    const client = new Client(this.#addresses, { token, timeoutMs, discover });
    const unsubscribe = signal && onAbort(signal, () => void client.close());
    try {
      await signOut(sessionOf(client));
    } finally {
      unsubscribe?.();
      await client.close();
    }
  }

  /** Revokes a token that no tab has any more. If that fails, the token expires. */
  #discard(token: string): void {
    this.#revoke(token, this.#closed.signal).catch(() => {});
  }

  #discoverAsVisitor(): void {
    if (this.#token) {
      void this.#visitor?.close();
      this.#visitor = undefined;
    } else if (this.#discovers && !this.#visitor) {
      this.#visitor = new Session(this.#addresses, this.#timeoutMs);
      new Discovery(this.#visitor, this.#addresses, path);
    }
  }

  /** The same token makes the page retry what the peers have refused. */
  #retryRefused(): void {
    if (this.#token) this.get().client?.setToken(this.#token);
  }

  #announceGrants(): void {
    if (this.#grantsKey) writeLocal(this.#grantsKey, Math.random());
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
    const [user, previous] = [userOf(token), this.#token];
    const isSameOwner = ownerOf(token) === ownerOf(previous);
    this.#token = token;
    if (!token) this.#signOuts += 1;
    this.#discoverAsVisitor();
    this.#renewer?.stop();
    this.#renewer = undefined;
    let { client } = old;
    if (token && client && isSameOwner) {
      client.setToken(token);
      this.#state.update({ expired: false, error: old.live ? undefined : old.error });
    } else {
      old.live?.close();
      void client?.close();
      // The name's last owner was removed, and will not return for the data.
      if (previous && user === old.user) this.#erase(previous).catch(() => {});
      const { timeoutMs, discover } = this.#options;
      client = token ? new Client<Api>(this.#addresses, { token, timeoutMs, discover }) : undefined;
      this.#state.update({ ...SIGNED_OUT, user, client });
      if (client) void this.#open(client);
    }
    if (client && token) {
      this.#renewer = new Renewer(sessionOf(client), token, {
        onValid: () => this.get().expired && this.#publish({ expired: false, error: undefined }),
        onNewGrants: () => this.#announceGrants(),
        onEnded: (error) => this.#signInAgain(token, error),
      });
    }
    Source.notify([this.#state]);
  }

  async #open(client: Client<Api>): Promise<void> {
    const storage = this.#key && this.#options.storage;
    const { predict, build } = this.#options;
    const opened = await Live.open(client, { storage, predict, build }).then(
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
    if (!credentials) {
      if (!this.get().expired) this.#publish({ expired: true, error: cause });
      return;
    }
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

async function erase(database: string, timeoutMs: number): Promise<void> {
  const request = indexedDB.deleteDatabase(database);
  const finished = new Promise<boolean>((resolve) => {
    request.onsuccess = () => resolve(true);
    request.onerror = () => resolve(false);
  });
  // The browser waits for every tab that has the database open, even for a paused one.
  if (await within(timeoutMs, finished)) return;
  const step = "close this site's other tabs, or clear its data";
  const message = `signed out, but the database "${database}" remains: ${step}`;
  throw new QuorateError("other", message, "storage_failed");
}
