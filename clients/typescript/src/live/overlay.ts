// The shown copies with predicted writes on top, and the `Draft` through which those are made.

import { invalid } from "../error.js";
import { type Integer, parse, stringify } from "../json.js";
import { type Cursor, isAfter } from "./cursor.js";
import type { Receipt } from "./outbox.js";
import { includes, type Part, type Scope } from "./part.js";
import { type Change, find, type Row, Rows } from "./rows.js";
import type { Draft } from "./types.js";
import type { PartView } from "./view.js";

/** The rows of one part. */
interface Layer {
  readonly scope: Scope;
  readonly rows: Rows;
  /** Absent while the part is loading. The layer then has only the rows that writes have made. */
  readonly cursor?: Cursor;
  /** A loading part leaves out the writes up to this id, whose rows may be long gone. */
  readonly decidedBefore?: number;
}

export class Overlay {
  /** The lowest `decidedBefore` of the layers, which is infinite if no part is loading. */
  readonly decidedBefore: number;
  readonly #layers = new Map<Part | PartView, Layer>();
  /** The layers that lack the write which is being predicted. */
  #lacking: Layer[] = [];
  #undo: (() => void)[] = [];

  constructor(parts: Iterable<Part>, views: PartView[]) {
    for (const part of parts) {
      if (!part.shown) continue;
      const { range, rows, cursor } = part.shown;
      this.#layers.set(part, { scope: range, rows: new Rows(rows), cursor });
    }
    const loading = views.filter((view) => !view.part?.shown && !view.error);
    for (const view of loading) {
      const { scope, decidedBefore } = view;
      // The sum of the pending additions is not the value of a counter.
      if (scope.kind === "counter") continue;
      this.#layers.set(view, { scope, rows: new Rows(), decidedBefore });
    }
    this.decidedBefore = Math.min(...loading.map((view) => view.decidedBefore));
  }

  rowsOf(view: PartView): readonly Row[] | undefined {
    return (this.#layers.get(view) ?? (view.part && this.#layers.get(view.part)))?.rows.all;
  }

  /** Predicts one write on the parts that lack it. If `predict` throws, nothing has changed. */
  add(id: number, receipt: Receipt | undefined, predict: () => void): void {
    this.#lacking = [...this.#layers.values()].filter(({ cursor, decidedBefore = Infinity }) => {
      if (!receipt) return true;
      return cursor ? isAfter(receipt.cursor, cursor) : !!receipt.cursor && id > decidedBefore;
    });
    this.#undo = [];
    try {
      if (this.#lacking.length > 0) predict();
    } catch (error) {
      this.#undo.reverse().forEach((undo) => undo());
      throw error;
    }
  }

  collection(kind: string, name: string): Collection {
    const layers = this.#lacking.filter(({ scope }) => scope.kind === kind && scope.name === name);
    return new Collection(layers, this.#undo);
  }
}

/** The parts of one collection, which may overlap. The shown ones come first. */
export class Collection {
  readonly #layers: Layer[];
  readonly #undo: (() => void)[];

  constructor(layers: Layer[], undo: (() => void)[]) {
    this.#layers = layers;
    this.#undo = undo;
  }

  /** All rows, if one shown part has them. */
  get whole(): readonly Row[] | undefined {
    const isWhole = ({ scope, cursor }: Layer) => cursor && !scope.prefix && !scope.start;
    return this.#layers.find(isWhole)?.rows.all;
  }

  /** Whether some shown part would have the key. A cell or a counter has no key. */
  knows(key?: unknown): boolean {
    return !!this.#layersOf(key)[0]?.cursor;
  }

  row(key?: unknown): Row | undefined {
    return find(this.#layersOf(key)[0]?.rows.all ?? [], key);
  }

  /** Throws if a list has no such index. */
  apply(change: Change): void {
    const { type, key, index, size } = change;
    for (const { rows, cursor } of this.#layersOf(key)) {
      // A position means nothing in a list that is still loading.
      if (!cursor && (index !== undefined || size)) continue;
      const isAtEnd = type === "insert" && index === rows.all.length;
      if (index !== undefined && !rows.all[index] && !isAtEnd) {
        throw invalid(`the list has no index ${index}`);
      }
      this.#undo.push(rows.apply(change, true));
    }
  }

  /** Adds an item at one end of a list. */
  push(value: unknown, end?: "front" | "back"): void {
    for (const { rows } of this.#layers) {
      const index = end === "front" ? 0 : rows.all.length;
      this.#undo.push(rows.apply({ type: "insert", index, value }, true));
    }
  }

  removePrefix(prefix: string): void {
    // Removing from the back moves the fewest rows.
    for (const { key } of this.#layers.flatMap(({ rows }) => rows.all).reverse()) {
      if (typeof key === "string" && key.startsWith(prefix)) this.apply({ type: "remove", key });
    }
  }

  /** Adds to a counter, and returns the sum. */
  add(delta: Integer): Integer {
    const sum = BigInt((this.row()?.value ?? 0) as Integer) + BigInt(delta);
    const value = Number.isSafeInteger(Number(sum)) ? Number(sum) : sum;
    this.apply({ type: "put", value });
    return value;
  }

  #layersOf(key: unknown): Layer[] {
    return this.#layers.filter(({ scope }) => includes(scope, key));
  }
}

/** Returns a value as a peer would. The copy can be frozen without affecting the application. */
function asRead(value: unknown): unknown {
  return parse<unknown[]>(`[${stringify(value, "the value")}]`)[0];
}

export function draftOf(overlay: Overlay): Draft {
  return {
    map<V, K>(name: string) {
      const map = overlay.collection("map", name);
      return {
        get: (key: K) => map.row(key)?.value as V | undefined,
        set(key: K, value: V) {
          map.apply({ type: "put", key: asRead(key), value: asRead(value) });
        },
        delete: (key: K) => map.apply({ type: "remove", key }),
      };
    },
    set(name) {
      const set = overlay.collection("set", name);
      return {
        has: (key) => !!set.row(key),
        add: (key) => set.apply({ type: "put", key: asRead(key) }),
        delete: (key) => set.apply({ type: "remove", key }),
      };
    },
    list<V>(name: string) {
      const list = overlay.collection("list", name);
      return {
        values: () => list.whole?.map((row) => row.value as V) ?? [],
        push: (value: V) => list.push(asRead(value)),
        insert(index: number, value: V) {
          list.apply({ type: "insert", index, value: asRead(value) });
        },
        set: (index: number, value: V) => list.apply({ type: "put", index, value: asRead(value) }),
        delete: (index: number) => list.apply({ type: "remove", index }),
      };
    },
    cell<V>(name: string) {
      const cell = overlay.collection("cell", name);
      return {
        get: () => cell.row()?.value as V | undefined,
        set: (value: V) => cell.apply({ type: "put", value: asRead(value) }),
        clear: () => cell.apply({ type: "clear" }),
      };
    },
    counter(name) {
      const counter = overlay.collection("counter", name);
      return {
        get: () => (counter.row()?.value ?? 0) as Integer,
        set: (value) => counter.apply({ type: "put", value: asRead(value) }),
        add: (delta) => void counter.add(delta),
      };
    },
  };
}
