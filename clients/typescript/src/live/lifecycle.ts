// Keeps a frozen page from holding a transaction, which would block every other tab.

export class Lifecycle {
  readonly #closed = new AbortController();
  readonly #open = new Set<IDBTransaction>();
  #frozen?: Promise<void>;
  #resolveFrozen?: () => void;

  constructor() {
    const options = { signal: this.#closed.signal };
    globalThis.document?.addEventListener("freeze", () => this.#freeze(), options);
    globalThis.document?.addEventListener("resume", () => this.#resume(), options);
  }

  /** Runs a transaction while the page is active, and again if a freeze has aborted it. */
  async run<T>(
    begin: () => IDBTransaction,
    work: (transaction: IDBTransaction) => Promise<T>,
  ): Promise<T> {
    for (;;) {
      while (this.#frozen) await this.#frozen;
      const transaction = begin();
      this.#open.add(transaction);
      try {
        return await work(transaction);
      } catch (error) {
        if (this.#open.has(transaction)) throw error;
      } finally {
        this.#open.delete(transaction);
      }
    }
  }

  close(): void {
    this.#closed.abort();
    this.#resume();
  }

  #freeze(): void {
    this.#frozen ??= new Promise((resolve) => (this.#resolveFrozen = resolve));
    for (const transaction of this.#open) {
      if (tryAbort(transaction)) this.#open.delete(transaction);
    }
  }

  #resume(): void {
    this.#frozen = undefined;
    this.#resolveFrozen?.();
  }
}

/** Returns false if the transaction has ended or is committing, which needs no help of the page. */
export function tryAbort(transaction: IDBTransaction): boolean {
  try {
    transaction.abort();
    return true;
  } catch {
    return false;
  }
}
