// Decides which parts are followed, because one stream has only `PARTS` places.
//
// A store with subscribers comes first, and then a store that was used recently. The remaining
// places go to stored copies that no store has opened. Those *kept* parts advance with the open
// ones, so that the storage holds one state of the group, which any part can show offline.

import { invalid, QuorateError } from "../error.js";
import type { Copies, Header } from "./copies.js";
import { KEPT_BYTES, KEPT_TIME, PARTS } from "./limits.js";
import { contains, fail, type Part, rangeOf, type Scope, scopeId } from "./part.js";
import type { PartView } from "./view.js";

export class Places {
  readonly parts = new Set<Part>();
  readonly #copies?: Copies;
  readonly #views = new Map<string, PartView>();
  /** The scopes that `close` has ended, and whose stored copies are still marked as in use. */
  readonly #closed: Scope[] = [];
  #uses = 0;

  constructor(copies?: Copies) {
    this.#copies = copies;
  }

  get views(): PartView[] {
    return [...this.#views.values()];
  }

  /** Why some store stays `loading`, if the reason is the lack of places. */
  get error(): QuorateError | undefined {
    const count = this.views.filter((view) => view.subscribers > 0).length;
    if (count <= PARTS) return undefined;
    const message = `${count} parts have subscribers, and only ${PARTS} can be followed`;
    return new QuorateError("invalid_input", `${message}; widen a prefix`, "too_many_parts");
  }

  /** Returns the view of a scope, if there is one, and counts that as a use. */
  use(id: string): PartView | undefined {
    const view = this.#views.get(id);
    if (view) view.lastUse = ++this.#uses;
    return view;
  }

  add(view: PartView): void {
    this.#views.set(view.id, view);
    this.use(view.id);
  }

  close(view: PartView): void {
    if (this.#views.get(view.id) !== view) return;
    this.#views.delete(view.id);
    this.#closed.push(view.part ? rangeOf(view.part) : view.scope);
    if (view.part) this.#remove(view.part);
  }

  /** Gives the views their parts, and forgets the views without subscribers that get none. */
  assign(): void {
    const ranked = this.views.sort(byPriority);
    for (const view of ranked.splice(PARTS)) {
      if (view.part) this.#remove(view.part);
      view.part = undefined;
      if (view.subscribers > 0) continue;
      this.#views.delete(view.id);
      view.update();
    }
    const opened: Part[] = [];
    for (const view of ranked.filter(({ part }) => !part)) {
      const part = this.#partOf(view.scope);
      part.isOpen = true;
      part.openedWith = opened;
      // A kept part that awaits a load may still have a copy that fits.
      if (!part.feed) part.isRestored = false;
      view.part = part;
      opened.push(part);
    }
    for (const { part, last } of ranked) {
      if (!part || part.last === last) continue;
      part.last = last;
      // The page may already have the older rows.
      part.isRestored = false;
    }
    this.#keepOnly([...this.parts].filter((part) => !part.isOpen).slice(0, PARTS - ranked.length));
  }

  /** Fills the free places with stored copies. */
  async keep(): Promise<void> {
    if (!this.#copies) return;
    await this.#copies.markUnused(this.#closed.splice(0));
    const open = [...this.parts].filter((part) => part.isOpen);
    // Without an open part, the stored state does not advance.
    const scopes = open.length > 0 ? chooseKept(this.#copies.catalog, open) : [];
    this.#keepOnly(scopes.map((scope) => this.#partOf(scope)));
  }

  #partOf(scope: Scope): Part {
    const id = scopeId(scope);
    const part = [...this.parts].find((other) => other.id === id);
    if (part) return part;
    const added: Part = { id, scope, isOpen: false, isRestored: false };
    this.parts.add(added);
    return added;
  }

  #keepOnly(kept: Part[]): void {
    for (const part of this.parts) {
      if (!part.isOpen && !kept.includes(part)) this.#remove(part);
    }
  }

  #remove(part: Part): void {
    this.parts.delete(part);
    // The error stops a load or a save that is under way.
    fail(part, partClosed());
  }
}

export function partClosed(): QuorateError {
  return invalid("the part is closed; open it again");
}

/** A subscribed view keeps its place, however many others subscribe later. */
function byPriority(left: PartView, right: PartView): number {
  const level = ({ subscribers, part }: PartView) => (subscribers === 0 ? 0 : part ? 2 : 1);
  return level(right) - level(left) || right.lastUse - left.lastUse;
}

/** Returns the most recently used copies that fit, except those whose rows another part has. */
function chooseKept(catalog: readonly Header[], open: Part[]): Scope[] {
  const candidates = catalog
    .filter(({ usedAt = 0, bytes }) => Date.now() - usedAt < KEPT_TIME && bytes <= KEPT_BYTES)
    .filter(({ scope }) => !open.some((part) => contains(rangeOf(part), scope)))
    .sort((left, right) => (right.usedAt ?? 0) - (left.usedAt ?? 0));
  const kept: Scope[] = [];
  let free = KEPT_BYTES;
  for (const header of candidates) {
    const hasRows = (other: Header) => other !== header && contains(other.scope, header.scope);
    if (open.length + kept.length >= PARTS) break;
    if (header.bytes > free || candidates.some(hasRows)) continue;
    free -= header.bytes;
    kept.push(header.scope);
  }
  return kept;
}
