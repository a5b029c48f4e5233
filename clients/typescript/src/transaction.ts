// Transactions across collections.

import { invalid } from "./error.js";
import { json } from "./http.js";
import type { Fields } from "./items.js";
import { stringify } from "./json.js";
import { check } from "./options.js";
import type { Session } from "./session.js";

/** A condition of a transaction, from `lock.held()` or a collection's `if...` methods. */
export class Condition {
  /** The encoded fields, because the caller may change its values later. */
  readonly #fields: string;
  readonly #isNegated: boolean;

  /** @internal */
  constructor(fields: Fields | string, isNegated = false) {
    this.#fields = typeof fields === "string" ? fields : stringify(fields, "");
    this.#isNegated = isNegated;
  }

  /** @internal */
  get json(): string {
    return this.#isNegated ? `${this.#fields.slice(0, -1)},"not":true}` : this.#fields;
  }

  /** Returns the opposite condition. */
  not(): Condition {
    return new Condition(this.#fields, !this.#isNegated);
  }
}

/** An operation of a transaction, from the `step` of a collection or a claim. */
export class Step {
  /** The private field makes TypeScript refuse a promise in place of a step. */
  readonly #convert: (result: unknown) => unknown;
  /** @internal */
  readonly json: string;

  /** @internal */
  constructor(fields: Fields, convert: (result: unknown) => unknown) {
    [this.#convert, this.json] = [convert, stringify(fields, "")];
  }

  /** @internal */
  finish(result: unknown): unknown {
    return this.#convert(result);
  }
}

/** Runs `then` if all conditions hold, and otherwise `else`. A refused step undoes the others. */
export interface Transaction {
  if?: readonly Condition[];
  then?: readonly Step[];
  else?: readonly Step[];
}

export interface TransactionResult {
  /** Whether all conditions held. */
  succeeded: boolean;
  /** For each step that ran, the result of the method with the same name. */
  results: unknown[];
  cursor: string;
}

/** Checks a transaction, and returns its JSON. */
export function encodeTransaction(transaction: Transaction): string {
  check(transaction, "if", "then", "else");
  const encode = (name: keyof Transaction) => {
    const [list = [], type] = [transaction[name], name === "if" ? Condition : Step];
    if (Array.isArray(list) && list.every((it) => it instanceof type)) {
      return `"${name}":[${list.map((it: Condition | Step) => it.json).join()}]`;
    }
    const example = name === "if" ? "map.ifExists(key)" : "map.step.insert(key, value)";
    throw invalid(`"${name}" must be an array of elements such as \`${example}\``);
  };
  return `{${encode("if")},${encode("then")},${encode("else")}}`;
}

export function commit(session: Session, transaction: Transaction, signal?: AbortSignal) {
  const body = encodeTransaction(transaction);
  const [then, otherwise] = [[...(transaction.then ?? [])], [...(transaction.else ?? [])]];
  const call = { method: "POST", path: "/v1/collections/transaction", body, signal } as const;
  return session.write(call, (reply): TransactionResult => {
    const { succeeded, results, cursor } = json<TransactionResult>(reply, "results");
    const steps = succeeded ? then : otherwise;
    return { succeeded, results: steps.map((step, at) => step.finish(results[at])), cursor };
  });
}
