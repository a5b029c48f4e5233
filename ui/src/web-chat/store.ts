// Connects the stores of `quorate/live` to components.

import { useSyncExternalStore } from "preact/compat";
import type { Store } from "quorate/live";

export function useStore<T>(store: Store<T>): T {
  return useSyncExternalStore(store.subscribe, store.get);
}
