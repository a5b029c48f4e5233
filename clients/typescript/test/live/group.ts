// A model of a group: a log of states, and the records of devices.

export interface State {
  map: Record<string, number>;
  set: Record<string, undefined>;
  list: number[];
  cell?: number;
  counter: number;
}

/** The model has one collection of each kind, whose name is the kind. */
export type Kind = keyof State;

export interface Change {
  kind: Kind;
  type: string;
  key?: string;
  index?: number;
  value?: number;
}

/** The client's only write. Applying it twice, or out of order, gives another state. */
export interface Post {
  tag: number;
  isRefused?: boolean;
}

export interface Batch {
  device: string;
  history: string | null;
  acknowledged: number;
  chain: string;
  writes: {
    chain: string;
    call?: { arguments: Post };
    transaction: { if: unknown[]; then: { value: number }[] } | null;
  }[];
}

interface Device {
  chains: string[];
  receipts: Map<number, object>;
}

export class Refusal extends Error {
  constructor(
    readonly status: number,
    readonly code: string,
    readonly text = "no",
  ) {
    super(code);
  }
}

export const keyOf = (tag: number) => `${"ab"[tag % 2]}/${tag % 7}`;

export function changesOf({ tag }: Post, state: State): Change[] {
  return [
    { kind: "list", type: "insert", index: state.list.length, value: tag },
    { kind: "counter", type: "put", value: state.counter + 1 },
    { kind: "map", type: "put", key: keyOf(tag), value: tag },
  ];
}

export function applied(old: State, changes: Change[]): State {
  const state = { ...old, map: { ...old.map }, set: { ...old.set }, list: [...old.list] };
  for (const { kind, type, key = "", index = 0, value } of changes) {
    if (kind === "cell" || kind === "counter") state[kind] = value!;
    else if (kind === "list" && type === "insert") state.list.splice(index, 0, value!);
    else if (kind === "list") state.list.splice(index, 1);
    else if (type === "remove_range") state[kind] = {};
    else if (type === "remove") delete state[kind][key];
    else state[kind][key] = value;
  }
  return state;
}

export class Group {
  history = "aa";
  readonly log: { state: State; changes: Change[] }[] = [
    { state: { map: {}, set: {}, list: [], counter: 0 }, changes: [] },
  ];
  /** Every post that has been applied or refused. */
  readonly decisions: { tag: number; index: number }[] = [];
  readonly devices = new Map<string, Device>();
  readonly onAppend = new Set<() => void>();
  /** Whether new writes fail without a receipt. */
  isFull = false;

  get index(): number {
    return this.log.length - 1;
  }

  get state(): State {
    return this.log[this.index]!.state;
  }

  cursor(index = this.index): string {
    return `${this.history}/1/${index}`;
  }

  append(...changes: Change[]): void {
    this.log.push({ state: applied(this.state, changes), changes });
    this.onAppend.forEach((listener) => listener());
  }

  outbox(batch: Batch): object {
    if (batch.history && batch.history !== this.history) throw new Refusal(409, "other_history");
    const fresh: Device = { chains: ["0".repeat(32)], receipts: new Map() };
    const device = this.devices.get(batch.device) ?? fresh;
    this.devices.set(batch.device, device);
    const diverged = new Refusal(409, "outbox_diverged");
    if (device.chains[batch.acknowledged] !== batch.chain) throw diverged;
    if (batch.writes.length === 0 && device.chains.at(-1) !== batch.chain) throw diverged;
    for (const number of device.receipts.keys()) {
      if (number <= batch.acknowledged) device.receipts.delete(number);
    }
    const receipts = batch.writes.map((write, at) => {
      const number = batch.acknowledged + at + 1;
      if (number === device.chains.length) {
        device.receipts.set(number, this.#decide(write));
        device.chains.push(write.chain);
      }
      if (device.chains[number] !== write.chain || !device.receipts.has(number)) throw diverged;
      return device.receipts.get(number);
    });
    return { history: this.history, receipts };
  }

  #decide(write: Batch["writes"][number]): object {
    const post = postOf(write);
    if (post && this.isFull) throw new Refusal(507, "quota_exceeded");
    const isApplied = post && !post.isRefused;
    this.append(...(isApplied ? changesOf(post, this.state) : []));
    if (post) this.decisions.push({ tag: post.tag, index: this.index });
    const cursor = this.cursor();
    if (isApplied) return { state: "applied", cursor, reason: null, results: [post.tag] };
    return { state: "refused", cursor, reason: post ? "not allowed" : "withdrawn", results: null };
  }
}

/** A transaction is refused if it has a condition. */
export function postOf(write: object): Post | undefined {
  const { call, transaction } = write as Batch["writes"][number];
  if (!transaction) return call?.arguments;
  return { tag: transaction.then[0]!.value, isRefused: transaction.if.length > 0 };
}
