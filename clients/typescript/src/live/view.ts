// The store of one part, whose objects keep their identity until their contents change.

import type { Copy, Kind, Part } from "./part.js";
import { find, type Row } from "./rows.js";
import { Source } from "./store.js";
import type { PartStore, View } from "./types.js";
import { isEqual, reuse } from "./values.js";

const EMPTY: readonly Row[] = Object.freeze([]);

export class PartView {
  readonly part: Part;
  readonly source: Source<View>;
  readonly store: PartStore<View>;
  #rows = EMPTY;
  #copy?: Copy;

  constructor(part: Part, close: () => void) {
    this.part = part;
    const contents = contentsOf(part.scope.kind, EMPTY);
    this.source = new Source<View>({ ...contents, loading: true, pending: false, ageMs: 0 });
    this.store = { ...this.source.store, loaded: () => this.#loaded(), close };
  }

  get isOutdated(): boolean {
    return this.part.shown !== this.#copy || this.part.error !== this.store.get().error;
  }

  /** Takes the rows with the predictions, or `undefined` if the part is not shown. */
  update(predicted = EMPTY): void {
    const { scope, shown, error } = this.part;
    const confirmed = shown?.rows.all ?? EMPTY;
    const pending = reuse(confirmed, predicted) !== confirmed;
    const next = pending ? predicted.map((row, at) => this.#previous(row, at)) : confirmed;
    if (reuse(this.#rows, next) !== this.#rows) {
      // An application that sorts its items in place must not reorder the copy.
      this.source.update(contentsOf(scope.kind, Object.freeze(next.slice())));
    }
    this.#rows = next;
    this.#copy = shown;
    this.source.update({ loading: !shown && !error, pending, error });
  }

  /** Each run of a prediction makes new rows. Returns the equal row of the last run, if any. */
  #previous(row: Row, at: number): Row {
    if (!row.pending) return row;
    const old = row.key === undefined ? this.#rows[at] : find(this.#rows, row.key);
    return old?.pending && isEqual(old.value, row.value) ? old : row;
  }

  async #loaded(): Promise<View> {
    let unsubscribe = () => {};
    const view = await new Promise<View>((resolve) => {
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
