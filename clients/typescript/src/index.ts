// The public names of the package.

/// <reference lib="esnext.disposable" preserve="true" />

export { Client, type ClientOptions, type CollectionInfo, type LockOptions } from "./client.js";
export type {
  CellHandle,
  CounterHandle,
  ListHandle,
  MapHandle,
  OnceHandle,
  PriorityQueueHandle,
  QueueHandle,
  SetHandle,
} from "./collections.js";
export type { Claim } from "./claim.js";
export { type ErrorKind, QuorateError } from "./error.js";
export type { Change, Entry, Job, Listing, Prioritized } from "./items.js";
export { Float, type Integer, type Json } from "./json.js";
export type { Kv, KvChange, KvEntry } from "./kv.js";
export type { Lease } from "./lease.js";
export type { Lock } from "./lock.js";
export type { CallOptions, ExpiryOptions, WatchOptions } from "./options.js";
export type { ProcedureArguments, ProcedureName, ProcedureResult } from "./procedures.js";
export type { Condition, Step, Transaction, TransactionResult } from "./transaction.js";
export type { Transport } from "./transport.js";
export type { Watch } from "./watch.js";
