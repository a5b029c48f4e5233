// Values with listeners, of which several change in one step.

import type { Store } from "./types.js";

interface Subscriber {
  notify(): void;
  invalidate?: () => void;
}

export class Source<T extends object> {
  readonly store: Store<T>;
  readonly #subscribers = new Set<Subscriber>();
  #value: T;
  #hasChanged = false;

  constructor(value: T) {
    this.#value = value;
    this.store = {
      get: () => this.#value,
      subscribe: (listener, invalidate) => {
        const subscriber = { notify: () => listener(this.#value), invalidate };
        this.#subscribers.add(subscriber);
        subscriber.notify();
        return () => void this.#subscribers.delete(subscriber);
      },
    };
  }

  /** Replaces the value if one of the fields differs. The listeners wait for `notify`. */
  update(fields: Partial<T>): void {
    const names = Object.keys(fields) as (keyof T)[];
    if (names.every((name) => fields[name] === this.#value[name])) return;
    this.#value = { ...this.#value, ...fields };
    this.#hasChanged = true;
  }

  /** Calls the listeners of the changed sources. */
  static notify(sources: Source<object>[]): void {
    const changed = sources.filter((source) => source.#hasChanged);
    for (const source of changed) {
      source.#hasChanged = false;
      source.#subscribers.forEach((subscriber) => subscriber.invalidate?.());
    }
    for (const source of changed) {
      for (const subscriber of [...source.#subscribers]) {
        try {
          if (source.#subscribers.has(subscriber)) subscriber.notify();
        } catch (error) {
          // As with a DOM event, the error is uncaught, and the other listeners still run.
          queueMicrotask(() => {
            throw error;
          });
        }
      }
    }
  }
}
