// Positions in the group's log. Cursors of different histories have no order.

import { foreign } from "../error.js";

export interface Cursor {
  readonly history: string;
  readonly term: string;
  readonly index: number;
}

export function parseCursor(text: unknown): Cursor {
  const [, history, term, index] = /^(\w+)\/(\d+)\/(\d+)$/.exec(String(text)) ?? [];
  if (!history || !term) throw foreign("it has no valid cursor");
  return { history, term, index: Number(index) };
}

export function formatCursor({ history, term, index }: Cursor): string {
  return `${history}/${term}/${index}`;
}

/** False if either cursor is missing, or the histories differ. */
export function isAfter(cursor?: Cursor, other?: Cursor): boolean {
  return !!cursor && cursor.history === other?.history && cursor.index > other.index;
}

/** False if either cursor is missing, or the histories differ. */
export function hasReached(cursor?: Cursor, other?: Cursor): boolean {
  return !!cursor && cursor.history === other?.history && cursor.index >= other.index;
}

/** Among several histories, that of the last cursor counts. */
export function latest(cursors: (Cursor | undefined)[]): Cursor | undefined {
  return cursors.reduce((best, next) => (!next || isAfter(best, next) ? best : next), undefined);
}

/** Among several histories, that of the last cursor counts. */
export function earliest(cursors: (Cursor | undefined)[]): Cursor | undefined {
  return cursors.reduce((best, next) => (!next || isAfter(next, best) ? best : next), undefined);
}
