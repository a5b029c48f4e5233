// JSON in a page's `localStorage`, which a browser may block or fill.

export function readLocal(key: string): unknown {
  try {
    return globalThis.document && JSON.parse(localStorage.getItem(key) ?? "null");
  } catch {
    return undefined;
  }
}

/** `undefined` removes the key. Returns false if the browser has refused. */
export function writeLocal(key: string, value: unknown): boolean {
  if (!globalThis.document) return true;
  try {
    if (value === undefined) localStorage.removeItem(key);
    else localStorage.setItem(key, JSON.stringify(value));
    return true;
  } catch {
    return false;
  }
}
