// The shown copies with predicted writes on top, and the `Draft` through which those are made.

import { invalid } from "../error.js";
import { type Integer, parse, stringify } from "../json.js";
import { type Cursor, isAfter } from "./cursor.js";
import { includes, type Part } from "./part.js";
import { type Change, find, type Row, Rows } from "./rows.js";
import type { Draft } from "./types.js";

export class Overlay {
  readonly layers = new Map<Part, Rows>();
  #undo: (() => void)[] = [];
  #decidedAt?: Cursor;

  constructor(parts: Iterable<Part>) {
    for (const part of parts) {
      if (part.shown) this.layers.set(part, new Rows(part.shown.rows));
    }
  }

  /** Predicts one write on the parts that lack it. If `predict` throws, nothing has changed. */
  add(decidedAt: Cursor | undefined, predict: () => void): void {
    this.#decidedAt = decidedAt;
    this.#undo = [];
    try {
      predict();
    } catch (error) {
      this.#undo.reverse().forEach((undo) => undo());
      throw error;
    }
  }

  collection(kind: string, name: string): Collection {
    const layers = [...this.layers].filter(([{ scope, shown }]) => {
      const lacksWrite = !this.#decidedAt || isAfter(this.#decidedAt, shown?.cursor);
      return scope.kind === kind && scope.name === name && lacksWrite;
    });
    return new Collection(layers, this.#undo);
  }
}

/** The shown parts of one collection, which may overlap. */
export class Collection {
  readonly #layers: [Part, Rows][];
  readonly #undo: (() => void)[];

  constructor(layers: [Part, Rows][], undo: (() => void)[]) {
    this.#layers = layers;
    this.#undo = undo;
  }

  /** All rows, if one part has them. */
  get whole(): readonly Row[] | undefined {
    return this.#layers.find(([{ scope }]) => !scope.prefix && !scope.start)?.[1].all;
  }

  /** Whether some part would have the key. A cell or a counter has no key. */
  knows(key?: unknown): boolean {
    return this.#layersOf(key).length > 0;
  }

  row(key?: unknown): Row | undefined {
    return find(this.#layersOf(key)[0]?.all ?? [], key);
  }

  /** Throws if a list has no such index. */
  apply(change: Change): void {
    const { type, key, index } = change;
    for (const rows of this.#layersOf(key)) {
      const isAtEnd = type === "insert" && index === rows.all.length;
      if (index !== undefined && !rows.all[index] && !isAtEnd) {
        throw invalid(`the list has no index ${index}`);
      }
      this.#undo.push(rows.apply(change, true));
    }
  }

  removePrefix(prefix: string): void {
    // Removing from the back moves the fewest rows.
    for (const { key } of this.#layers.flatMap(([, rows]) => rows.all).reverse()) {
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

  #layersOf(key: unknown): Rows[] {
    return this.#layers.filter(([{ scope }]) => includes(scope, key)).map(([, rows]) => rows);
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
      const insert = (index: number, value: V) =>
        list.apply({ type: "insert", index, value: asRead(value) });
      return {
        values: () => list.whole?.map((row) => row.value as V) ?? [],
        push: (value: V) => insert(list.whole?.length ?? 0, value),
        insert,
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
