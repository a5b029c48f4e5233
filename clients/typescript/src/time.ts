// Clocks and waits that an AbortSignal ends.

/** Measures the time since its creation, including any time for which the machine slept. */
export class Stopwatch {
  readonly #monotonic = performance.now();
  readonly #wall = Date.now();

  /** The monotonic clock may stop during a suspend, and the wall clock may be set back. */
  get elapsed(): number {
    return Math.max(performance.now() - this.#monotonic, Date.now() - this.#wall);
  }
}

/** Node warns of a signal with more than ten listeners, so all calls share one. */
const listeners = new WeakMap<AbortSignal, Set<() => void>>();

/** Calls `listener` when `signal` is aborted, or at once. Returns a function that unsubscribes. */
export function onAbort(signal: AbortSignal | undefined, listener: () => void): () => void {
  if (signal?.aborted) listener();
  if (!signal || signal.aborted) return () => {};
  const all = listeners.get(signal) ?? new Set();
  if (!listeners.has(signal)) {
    listeners.set(signal, all);
    signal.addEventListener("abort", () => all.forEach((it) => it()), { once: true });
  }
  all.add(listener);
  return () => all.delete(listener);
}

/** Waits for `promise`, or rejects with the signal's reason. The work itself continues. */
export function abortable<T>(promise: Promise<T>, signal?: AbortSignal): Promise<T> {
  if (!signal) return promise;
  return new Promise((resolve, reject) => {
    const unsubscribe = onAbort(signal, () => reject(signal.reason as Error));
    promise.finally(unsubscribe).then(resolve, reject);
  });
}

/** Waits for at most a day, because a longer timer can overflow and fire at once. */
export async function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  let timer: ReturnType<typeof setTimeout> | undefined;
  const delay = Math.min(Math.max(ms, 0), 86_400_000);
  try {
    await abortable(new Promise((resolve) => (timer = setTimeout(resolve, delay))), signal);
  } finally {
    clearTimeout(timer);
  }
}
