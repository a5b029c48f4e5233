// Lets the outbox drain at the browser's quota, where only a transaction without a put commits.
//
// Deleting does not free space at once, so a reserve would not help. Instead, the deletion itself
// records the progress: a missing write has been decided, and a missing refusal dismissed. The rest
// of an edit stays in the tab's memory until a put succeeds.

import { latest } from "./cursor.js";
import type { Tables } from "./database.js";
import type { State } from "./outbox.js";

/** A state that could not be stored. */
export interface Unsaved {
  storedDevice: string;
  state: State;
}

/** Returns tables that keep puts in memory. A read lists those after the stored records. */
export function withoutPuts(tables: Tables): Tables {
  const puts: { table: string; number: number; record: unknown }[] = [];
  return {
    ...tables,
    put: (table, number, record) => void puts.push({ table, number, record }),
    async read<T>(table: string, first = 0, last = Infinity) {
      const stored = await tables.read<T>(table, first, last);
      const own = puts.filter((put) => put.table === table);
      const inRange = own.filter(({ number }) => number >= first && number <= last);
      return [...stored, ...inRange.map(({ record }) => record as T)];
    },
  };
}

/** Brings a stored state up to date with the records that were deleted after it. */
export async function applyDeletions(state: State, tables: Tables): Promise<void> {
  const [[first = state.last + 1], refused] = await Promise.all([
    tables.numbers("writes", 1),
    tables.numbers("refused"),
  ]);
  const deleted = first - 1;
  if (deleted > state.decided || refused.length < state.refused.length) state.needsRecount = true;
  state.refused = refused;
  if (deleted <= state.pruned) return;
  const [chain = state.chain] = await tables.read<string>("chains", deleted, deleted);
  state.chain = chain;
  state.decided = deleted;
  state.pruned = deleted;
  state.prunedAt = state.decidedAt;
  state.retainedBytes = 0;
}

/** Adds what only this tab knows, unless another tab has made it obsolete. */
export function applyUnsaved(state: State, { storedDevice, state: own }: Unsaved): void {
  state.withdrawn = [...new Set([...state.withdrawn, ...own.withdrawn])];
  if (state.device !== storedDevice) return;
  if (own.device !== storedDevice) {
    const { device, history, offset, chain, stop } = own;
    if (state.last === own.last) Object.assign(state, { device, history, offset, chain, stop });
    return;
  }
  state.history ??= own.history;
  state.prunedAt = latest([state.prunedAt, own.decidedAt]);
  if (state.decided !== own.decided) return;
  state.decidedAt = own.decidedAt;
  state.stop ??= own.stop;
  state.oversized = own.oversized ?? state.oversized;
}

/** Corrects `queuedBytes`, which still includes the deleted records. Reads the whole queue. */
export async function recount(state: State, tables: Tables): Promise<void> {
  const pending = await tables.read<{ bytes: number }>("writes", state.decided + 1);
  const refused = await tables.read<{ bytes: number }>("refused");
  state.queuedBytes = [...pending, ...refused].reduce((sum, write) => sum + write.bytes, 0);
  state.needsRecount = undefined;
}
