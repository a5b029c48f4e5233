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

/** Runs `work` with a signal that follows all `sources`. Firefox 120 lacks `AbortSignal.any`. */
export async function withSignals<T>(
  sources: (AbortSignal | undefined)[],
  work: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const either = new AbortController();
  const subscriptions = sources.map((it) => onAbort(it, () => either.abort(it?.reason)));
  try {
    return await work(either.signal);
  } finally {
    subscriptions.forEach((unsubscribe) => unsubscribe());
  }
}

/** Waits for `promise`, or rejects with the signal's reason. The work itself continues. */
export function abortable<T>(promise: Promise<T>, signal?: AbortSignal): Promise<T> {
  if (!signal) return promise;
  return new Promise((resolve, reject) => {
    const unsubscribe = onAbort(signal, () => reject(signal.reason as Error));
    promise.finally(unsubscribe).then(resolve, reject);
  });
}

/** Like `abortable`, but returns `undefined` after `ms`. */
export async function within<T>(ms: number, promise: Promise<T>, signal?: AbortSignal) {
  let timer: ReturnType<typeof setTimeout> | undefined;
  // A longer timer can overflow and fire at once.
  const delay = Math.min(Math.max(ms, 0), 86_400_000);
  const late = new Promise<void>((resolve) => (timer = setTimeout(resolve, delay)));
  try {
    return await abortable(Promise.race([promise, late]), signal);
  } finally {
    clearTimeout(timer);
  }
}

/** Waits for at most a day. */
export function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  return within(ms, new Promise<void>(() => {}), signal);
}
