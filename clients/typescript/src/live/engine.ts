// Connects the tasks of one `Live` with each other, with the browser and with the stores.
//
//   peer --> Follower --> feeds --> Replica --> shown copies --+
//                                                              +--> Overlay --> stores
//   peer <-- Sender <---- Outbox ---------------> predictions -+

import { is, QuorateError } from "../error.js";
import type { Session } from "../session.js";
import { onAbort } from "../time.js";
import { Copies } from "./copies.js";
import { type Cursor, isAfter, latest } from "./cursor.js";
import type { Database } from "./database.js";
import { Follower } from "./follower.js";
import { EAGER_WRITES, TICK } from "./limits.js";
import { type Content, Outbox, type Receipt } from "./outbox.js";
import { Overlay } from "./overlay.js";
import { type Scope, scopeId } from "./part.js";
import { partClosed, Places } from "./places.js";
import { predictAll, predictOne } from "./predict.js";
import { Replica } from "./replica.js";
import { Sender } from "./sender.js";
import { Source } from "./store.js";
import { Task } from "./task.js";
import type { LiveOptions, Prediction, Status, TailStore, View } from "./types.js";
import { reuse } from "./values.js";
import { PartView, type ViewOwner } from "./view.js";

const STOP_CAUSES = {
  other_history: "the group was restored or recovered, or is another group",
  outbox_diverged: "this device was retired, or its storage was copied or rolled back",
};

const RELOAD = "reload the page, or open a new client and a new Live";

export class Engine {
  readonly status = new Source<Status>({
    connected: false,
    pending: [],
    refused: [],
    needsToken: false,
  });
  readonly outbox: Outbox;
  readonly sender: Sender;
  readonly #closed: AbortSignal;
  readonly #predictions = new Map<string, Prediction>();
  readonly #copies?: Copies;
  readonly #replica: Replica;
  readonly #follower: Follower;
  /** Reads what other tabs have done to the outbox. */
  readonly #refresher: Task;
  readonly #places: Places;
  readonly #viewOwner: ViewOwner = {
    use: (view) => this.#use(view),
    onSubscribers: () => this.#replica.task.wake(),
    close: (view) => this.#close(view),
    onExtended: () => {
      this.#overlay = undefined;
      this.#replica.task.wake();
    },
  };
  /** The callers that wait for a receipt, by the id of their write. */
  readonly #waiters = new Map<number, (receipt: Receipt) => void>();
  #channel?: BroadcastChannel;
  /** The predictions of the last render. Absent if a view has been added since. */
  #overlay?: Overlay;
  /** The writes since the running task began. */
  #burst = 0;
  /** Whether the overlay has writes that the views lack. */
  #areViewsBehind = false;
  #predictionError?: QuorateError;
  /** Why the last write was rolled back, and when. */
  #rollback?: { error: QuorateError; time: number };
  #ageMs = 0;
  /** The history of the outbox before its latest change. */
  #history: string | null = null;

  constructor(session: Session, database: Database, options: LiveOptions, closer: AbortController) {
    const closed = closer.signal;
    const owner = { closed, onStatus: () => this.#publish() };
    this.#closed = closed;
    for (const [name, predict] of Object.entries(options.predict ?? {})) {
      this.#predictions.set(name, (draft, args) => predict({ ...draft, user: session.user }, args));
    }
    if (options.storage) this.#copies = new Copies(database, options.build ?? scriptUrls());
    this.#places = new Places(this.#copies);
    this.outbox = new Outbox(database, {
      onChange: () => {
        if (this.#isSuperseded()) {
          closer.abort(new QuorateError("split_brain", `${STOP_CAUSES.other_history}; ${RELOAD}`));
        }
        this.#history = this.outbox.state.history;
        this.#render();
        this.#replica.task.wake();
        this.sender.task.wake();
      },
      onPush: (content) => this.#showWrite(content),
      onStored: (error) => {
        this.#rollback = error && { error, time: performance.now() };
        if (error) this.#render();
        else this.#publish();
      },
      onCommit: () => this.#channel?.postMessage(null),
      onFull: (error) => this.#copies?.discard(error),
    });
    this.#refresher = new Task(owner, () => this.outbox.refresh());
    this.sender = new Sender(owner, session, this.outbox);
    this.#replica = new Replica(owner, {
      session,
      outbox: this.outbox,
      places: this.#places,
      copies: this.#copies,
      onShown: () => {
        if (!this.#overlay || this.#places.views.some((view) => view.isOutdated)) this.#render();
        else this.#publish();
        this.#follower.update();
      },
      onMissingReceipt: () => {
        this.sender.claim();
        this.sender.task.retry();
      },
    });
    this.#follower = new Follower(owner, session, {
      parts: this.#replica.parts,
      awaited: () => this.#awaited(),
      isWanted: () => this.#wantsStream(),
      onProgress: () => this.#replica.task.wake(),
    });
    this.#listen(session, options.storage);
  }

  /** Calls no listener, because React may be rendering. */
  open(scope: Scope): TailStore<View> {
    const existing = this.#places.use(scopeId(scope));
    if (existing) return existing.store;
    this.#closed.throwIfAborted();
    return this.#use(new PartView(scope, this.outbox.state.decided, this.#viewOwner)).store;
  }

  /** Waits for the receipt of a write that has just been stored. */
  receiptOf(id: number): Promise<Receipt> {
    const receipt = new Promise<Receipt>((resolve) => this.#waiters.set(id, resolve));
    this.#settle();
    return receipt;
  }

  /** Returns the current view of the scope. A view that has lost its place asks for another. */
  #use(view: PartView): PartView {
    if (this.#areViewsBehind) this.#updateViews();
    const current = view.closed ? view : this.#places.use(view.id);
    if (current) return current;
    this.#places.add(view);
    this.#overlay = undefined;
    this.#replica.task.wake();
    if (this.#closed.aborted) this.#close(view, this.#closed.reason as QuorateError);
    return view;
  }

  #close(view: PartView, reason = partClosed()): void {
    if (view.closed) return;
    view.closed = reason;
    this.#places.close(view);
    view.update();
    queueMicrotask(() => Source.notify([view.source]));
    this.#replica.task.wake();
  }

  /** Shows a write within its call, because React resets an input whose value has not changed. */
  #showWrite(content: Content): void {
    if (this.#overlay && !this.outbox.state.stop) {
      const error = predictOne(this.#overlay, { id: Infinity, content }, this.#predictions);
      this.#predictionError ??= error;
    }
    this.#areViewsBehind = true;
    const show = () => {
      if (this.#areViewsBehind) this.#updateViews();
      this.#publish();
    };
    // Updating a view costs all its rows, so a large burst does that only on `get` and at its end.
    if (++this.#burst === 1) {
      queueMicrotask(() => {
        this.#burst = 0;
        show();
      });
    }
    if (this.#burst <= EAGER_WRITES) show();
  }

  /** Whether another tab has met a history in which this tab could never show its writes. */
  #isSuperseded(): boolean {
    const { history, stop } = this.outbox.state;
    const own = this.#follower.history;
    if (!own || !history) return false;
    return history === own ? stop === "other_history" : history !== this.#history;
  }

  #listen(session: Session, storage?: string): void {
    const options = { signal: this.#closed };
    const { streamer } = this.#follower;
    const retry = () => this.#networkTasks().forEach((task) => task.retry());
    globalThis.addEventListener?.("online", retry, options);
    // A peer on this machine may still be reachable, so the event only prompts a new attempt.
    globalThis.addEventListener?.("offline", () => streamer.restart(), options);
    const tick = () => {
      this.#ageMs = 0;
      if (this.#rollback && performance.now() - this.#rollback.time > TICK) {
        this.#rollback = undefined;
      }
      this.#refresher.wake();
      if (this.#copies?.error) this.#replica.task.wake();
      this.#follower.update();
      this.#publish();
    };
    globalThis.document?.addEventListener("visibilitychange", tick, options);
    const ticker = setInterval(tick, TICK);
    if (storage && globalThis.BroadcastChannel) {
      this.#channel = new BroadcastChannel(`quorate/live/${storage}`);
      // A frozen page or worker still gets messages, but its timers wait.
      this.#channel.onmessage = () => this.#refresher.wakeAfter(0);
    }
    const unsubscribe = session.onToken(() => this.#onToken());
    onAbort(this.#closed, () => {
      unsubscribe();
      clearInterval(ticker);
      this.#channel?.close();
      this.#channel = undefined;
      for (const view of this.#places.views) {
        if (!view.part?.shown) view.closed = this.#closed.reason as QuorateError;
      }
      this.#render();
    });
  }

  #networkTasks(): Task[] {
    return [this.sender.task, this.#follower.loader, this.#follower.streamer];
  }

  #onToken(): void {
    for (const part of this.#replica.parts) part.error = undefined;
    for (const task of this.#networkTasks()) {
      task.error = undefined;
      task.retry();
    }
    this.#follower.prefetcher.retry();
    // The open stream has the rights of the old token.
    this.#follower.streamer.restart();
    this.#render();
  }

  #awaited(): Cursor | undefined {
    const isPredicted = this.#places.views.some((view) => view.source.store.get().pending);
    return latest([this.#replica.floor, isPredicted ? this.outbox.state.decidedAt : undefined]);
  }

  /** All tabs share six connections, so a hidden tab streams only to load or to free memory. */
  #wantsStream(): boolean {
    if (!globalThis.document?.hidden) return true;
    const isLoading = this.#places.views.some(({ part }) => part && !part.shown && !part.error);
    return isLoading || isAfter(this.outbox.state.prunedAt, this.#replica.cursor);
  }

  /** Brings all stores up to date. */
  #render(): void {
    this.#settle();
    this.outbox.trim(this.#replica.cursor);
    this.#overlay = undefined;
    this.#updateViews();
    const old = this.status.store.get();
    const pending = this.outbox.pending.map((write) => write.content);
    this.status.update({
      pending: reuse(old.pending, pending),
      refused: reuse(old.refused, this.outbox.refused),
    });
    this.#publish();
  }

  /** Gives the views their rows, and calls no listener. */
  #updateViews(): void {
    const { parts, views } = this.#places;
    this.#areViewsBehind = false;
    let overlay = this.#overlay;
    // A write can come after the replica has moved a part, and before it has reported that.
    if (!overlay || views.some((view) => view.isOutdated)) {
      overlay = new Overlay(parts, views);
      const { cursor } = this.#replica;
      this.#predictionError = predictAll(overlay, cursor, this.outbox, this.#predictions);
      this.#overlay = overlay;
    }
    for (const view of views) {
      const keepsLastState = this.#closed.aborted && !view.isOutdated;
      if (!keepsLastState) view.update(overlay.rowsOf(view));
    }
  }

  #settle(): void {
    for (const [id, resolve] of this.#waiters) {
      if (id > this.outbox.state.decided && !this.#closed.aborted) break;
      resolve(this.outbox.writes.get(id)?.receipt ?? { state: "unknown" });
      this.#waiters.delete(id);
    }
  }

  /** Updates the connection's status and the ages, and calls the listeners. */
  #publish(): void {
    const peer = this.#closed.aborted ? undefined : this.#follower.peer;
    const old = this.status.store.get().error;
    const error = this.#error();
    this.status.update({
      connected: !!peer,
      peer,
      blocked: this.#closed.aborted ? undefined : this.sender.blocked,
      needsToken: is(error, "unauthorized"),
      stopped: this.#closed.aborted ? "closed" : this.outbox.state.stop,
      error: error?.message === old?.message ? old : error,
    });
    const time = Math.max(this.#follower.heardAt ?? 0, this.#replica.time ?? 0);
    if (peer || !time) this.#ageMs = 0;
    else this.#ageMs ||= Math.max(Date.now() - time, 1);
    const sources = this.#places.views.map((view) => view.source);
    sources.forEach((source) => source.update({ ageMs: this.#ageMs }));
    Source.notify([...sources, this.status]);
  }

  /** Returns the error that most needs the application's attention. */
  #error(): QuorateError | undefined {
    if (this.#closed.aborted) return this.#closed.reason as QuorateError;
    const tasks = [...this.#networkTasks(), this.#replica.task, this.#refresher];
    const errors = tasks.flatMap((task) => task.error ?? []);
    const { stop } = this.outbox.state;
    if (stop) {
      const message = `${STOP_CAUSES[stop]}; review the pending writes, and call \`live.restart\``;
      errors.unshift(new QuorateError("other", message, stop));
    }
    const split = errors.find((error) => error.kind === "split_brain");
    if (split) {
      return new QuorateError(split.kind, split.message.replace("create a new client", RELOAD));
    }
    const unauthorized = errors.find((error) => error.kind === "unauthorized");
    const own = this.#copies?.error ?? this.#places.error ?? this.#predictionError;
    return unauthorized ?? this.#rollback?.error ?? errors[0] ?? own;
  }
}

function scriptUrls(): string {
  return Array.from(globalThis.document?.scripts ?? [], (script) => script.src).join(" ");
}
