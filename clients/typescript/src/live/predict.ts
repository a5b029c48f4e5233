// Predicts the writes that the shown state does not include yet.

import { invalid, QuorateError } from "../error.js";
import type { Integer } from "../json.js";
import { type Cursor, isAfter } from "./cursor.js";
import type { Content, Outbox, Receipt } from "./outbox.js";
import { type Collection, draftOf, type Overlay } from "./overlay.js";
import type { Prediction } from "./types.js";
import { isEqual } from "./values.js";

/** The fields that conditions and steps share in the HTTP API. */
interface Element {
  kind: string;
  name: string;
  key?: unknown;
  value?: unknown;
  index?: number;
  size?: number;
}

interface Condition extends Element {
  test: string;
  not?: boolean;
}

interface Step extends Element {
  op: string;
  prefix?: string;
  expect?: unknown;
  end?: "front" | "back";
  delta?: Integer;
  min?: Integer;
  max?: Integer;
}

interface Transaction {
  if: Condition[];
  then: Step[];
  else: Step[];
}

/** A write to predict. One that is not stored yet has an infinite id. */
interface Predicted {
  id: number;
  content: Content;
  receipt?: Receipt;
}

/** Adds the writes after `shown` to the overlay. Returns the first failure of a prediction. */
export function predictAll(
  overlay: Overlay,
  shown: Cursor | undefined,
  outbox: Outbox,
  predictions: ReadonlyMap<string, Prediction>,
): QuorateError | undefined {
  const { stop } = outbox.state;
  const withdrawn = new Set(outbox.state.withdrawn);
  const unstored = outbox.unstored.map((content): Predicted => ({ id: Infinity, content }));
  let failure: QuorateError | undefined;
  for (const write of [...outbox.writes.values(), ...unstored]) {
    const { id, receipt } = write;
    if (receipt && !isAfter(receipt.cursor, shown) && id <= overlay.decidedBefore) continue;
    // After a stop, nobody knows which pending writes the state includes.
    if (!receipt && (stop || withdrawn.has(id))) continue;
    const error = predictOne(overlay, write, predictions);
    failure ??= error;
  }
  return failure;
}

/** Adds one write to the overlay. Returns the failure of its prediction. */
export function predictOne(
  overlay: Overlay,
  { id, content, receipt }: Predicted,
  predictions: ReadonlyMap<string, Prediction>,
): QuorateError | undefined {
  const { call, transaction } = content;
  try {
    overlay.add(id, receipt, () => {
      if (!call) predictTransaction(overlay, transaction as unknown as Transaction, receipt);
      else if (receipt?.state !== "refused") {
        predictions.get(call.procedure)?.(draftOf(overlay), call.arguments);
      }
    });
    return undefined;
  } catch (error) {
    // A transaction throws if the group would refuse it, which is no fault of the program. Neither
    // is a prediction that misses the rows of a loading part.
    if (!call || overlay.decidedBefore < Infinity) return undefined;
    const message = `the prediction of "${call.procedure}" threw ${String(error)}`;
    return new QuorateError("other", `${message}; return instead`, "prediction_failed");
  }
}

function predictTransaction(overlay: Overlay, transaction: Transaction, receipt?: Receipt): void {
  const mayHold = (condition: Condition) => {
    const holds = evaluate(overlay.collection(condition.kind, condition.name), condition);
    return holds === undefined || holds === !condition.not;
  };
  let steps = transaction.then;
  // A refusal has results only if a branch has run.
  if (receipt?.state === "refused") steps = receipt.results ? transaction.else : [];
  else if (receipt?.state !== "applied" && !transaction.if.every(mayHold)) steps = transaction.else;
  for (const step of steps) run(overlay.collection(step.kind, step.name), step);
}

/** Returns `undefined` if the shown parts cannot tell. */
function evaluate(collection: Collection, condition: Condition): boolean | undefined {
  const { kind, test, key, value, index, size = 0 } = condition;
  if (!collection.knows(key)) return undefined;
  const { whole } = collection;
  const row = index === undefined ? collection.row(key) : whole?.[index];
  const current = kind === "counter" ? (row?.value ?? 0) : row?.value;
  switch (test) {
    case "exists":
      return !!row;
    case "equals":
      return isEqual(current, value);
    case "less":
      return (current as Integer) < (value as Integer);
    case "greater":
      return (current as Integer) > (value as Integer);
    case "size_equals":
      return whole && whole.length === size;
    case "size_less":
      return whole && whole.length < size;
    default:
      return undefined;
  }
}

function run(collection: Collection, step: Step): void {
  const { kind, op, key, value, index, end } = step;
  const length = collection.whole?.length ?? 0;
  switch (op) {
    case "insert":
      return collection.apply({ type: kind === "list" ? "insert" : "put", key, value, index });
    case "set":
      return collection.apply({ type: "put", value, index });
    case "insert_if_absent":
    case "compare_exchange":
      if (!isEqual(collection.row(key)?.value, step.expect)) return;
      return collection.apply({ type: value === undefined ? "remove" : "put", key, value });
    case "remove":
    case "truncate":
    case "clear":
    case "drop":
      return collection.apply({ type: op, key, index, size: step.size });
    case "remove_prefix":
      if (!step.prefix) throw invalid("the prefix is empty");
      return collection.removePrefix(step.prefix);
    case "push":
      return collection.push(value, end);
    case "pop":
      if (length === 0) return;
      return collection.apply({ type: "remove", index: end === "front" ? 0 : length - 1 });
    case "add": {
      if (!collection.knows()) return;
      const { delta = 0, min = -(2n ** 63n), max = 2n ** 63n - 1n } = step;
      const sum = collection.add(delta);
      if (sum < min || sum > max) throw invalid("the counter would leave its bounds");
    }
  }
}
