// The value of one part's store, whose objects keep their identity until their contents change.

import type { QuorateError } from "../error.js";
import { checkCount, type Copy, type Kind, type Part, type Scope, scopeId } from "./part.js";
import { find, type Row } from "./rows.js";
import { Source } from "./store.js";
import type { Older, TailStore, View } from "./types.js";
import { isEqual, reuse } from "./values.js";

const EMPTY: readonly Row[] = Object.freeze([]);

/** The calls of a store that reach the engine. None may call a listener: React may be rendering. */
export interface ViewOwner {
  /** Returns the current view of the same scope, which is `view` unless that lost its place. */
  use(view: PartView): PartView;
  /** A view has gained its first subscriber, or lost its last. */
  onSubscribers(): void;
  close(view: PartView): void;
  /** A view wants more rows. */
  onExtended(): void;
}

export class PartView {
  readonly id: string;
  readonly source: Source<View & Older>;
  readonly store: TailStore<View>;
  /** Absent while the view has no place in the stream. */
  part?: Part;
  /** Why the view has ended for good. */
  closed?: QuorateError;
  subscribers = 0;
  /** Orders the views by their last use. */
  lastUse = 0;
  /** The most rows to show, counted from the highest key. */
  last?: number;
  #rows = EMPTY;
  #copy?: Copy;

  /** `decidedBefore` is the id of the last write that was decided before the view was opened. */
  constructor(
    readonly scope: Scope,
    readonly decidedBefore: number,
    owner: ViewOwner,
  ) {
    const state = { loading: true, pending: false, ageMs: 0, hasOlder: false };
    const initial = { ...contentsOf(scope.kind, EMPTY), ...state };
    this.id = scopeId(scope);
    this.last = scope.last;
    this.source = new Source<View & Older>(initial);
    this.store = {
      get: () => owner.use(this).source.store.get(),
      getInitial: () => initial,
      subscribe: (listener, invalidate) => owner.use(this).#subscribe(owner, listener, invalidate),
      loaded: () => this.#loaded(),
      close: () => owner.close(owner.use(this)),
      extend: (count) => {
        const view = owner.use(this);
        view.last &&= Math.max(view.last, view.#rows.length + checkCount(count, "count"));
        owner.onExtended();
      },
    };
  }

  get error(): QuorateError | undefined {
    return this.closed ?? this.part?.error;
  }

  get isOutdated(): boolean {
    return this.part?.shown !== this.#copy || this.error !== this.source.store.get().error;
  }

  /** Takes the rows with the predictions, or `undefined` if there are none to show. */
  update(rows = EMPTY): void {
    const { error, last } = this;
    const shown = this.part?.shown;
    const highest = (all: readonly Row[]) => (last ? all.slice(-last) : all);
    const confirmed = highest(shown?.rows.all ?? EMPTY);
    const predicted = highest(rows);
    const hasOlder = !!last && (rows.length > last || !!shown?.range.start);
    const pending = reuse(confirmed, predicted) !== confirmed;
    const next = pending ? predicted.map((row, at) => this.#previous(row, at)) : confirmed;
    if (reuse(this.#rows, next) !== this.#rows) {
      // An application that sorts its items in place must not reorder the copy.
      this.source.update(contentsOf(this.scope.kind, Object.freeze(next.slice())));
    }
    this.#rows = next;
    this.#copy = shown;
    this.source.update({ loading: !shown && !error, pending, error, hasOlder });
  }

  #subscribe(owner: ViewOwner, listener: (view: View & Older) => void, invalidate?: () => void) {
    const unsubscribe = this.source.store.subscribe(listener, invalidate);
    if (++this.subscribers === 1) owner.onSubscribers();
    let isSubscribed = true;
    return () => {
      unsubscribe();
      if (isSubscribed && --this.subscribers === 0) owner.onSubscribers();
      isSubscribed = false;
    };
  }

  /** Each run of a prediction makes new rows. Returns the equal row of the last run, if any. */
  #previous(row: Row, at: number): Row {
    if (!row.pending) return row;
    const old = row.key === undefined ? this.#rows[at] : find(this.#rows, row.key);
    return old?.pending && isEqual(old.value, row.value) ? old : row;
  }

  async #loaded(): Promise<View & Older> {
    let unsubscribe = () => {};
    const view = await new Promise<View & Older>((resolve) => {
      unsubscribe = this.store.subscribe((current) => {
        if (!current.loading) resolve(current);
      });
    });
    unsubscribe();
    if (view.error) throw view.error;
    return view;
  }
}

function contentsOf(kind: Kind, items: readonly Row[]): object {
  switch (kind) {
    case "map":
      return { items, get: (key: unknown) => find(items, key)?.value };
    case "set":
      return { items, has: (key: unknown) => !!find(items, key) };
    case "list":
      return { items };
    case "cell":
      return { value: items[0]?.value };
    case "counter":
      return { value: items[0]?.value ?? 0 };
  }
}
