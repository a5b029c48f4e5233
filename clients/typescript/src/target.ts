// The requests, steps and conditions for one named collection.

import { segment, toBase64 } from "./bytes.js";
import { invalid } from "./error.js";
import { json, type Reply, withQuery } from "./http.js";
import { decodeItem, type Fields, listAll, type Listing } from "./items.js";
import { isPlain, parse, stringify } from "./json.js";
import { type CallOptions, check, toArguments, type WatchOptions } from "./options.js";
import type { Session } from "./session.js";
import { Condition, Step } from "./transaction.js";
import { Watch } from "./watch.js";

export interface Operation {
  op: string;
  isRead?: boolean;
  fields?: Fields;
  options?: CallOptions;
  /** The names of the options besides `signal`. */
  known?: string[];
  /** Converts the result, in which an item is decoded and null is undefined. */
  convert?: (result: never) => unknown;
}

export class Target {
  readonly #path: string;

  constructor(
    readonly session: Session,
    readonly kind: string,
    readonly name: string,
  ) {
    if (typeof name !== "string") throw invalid("the collection's name must be a string");
    this.#path = `/v1/collections/${kind}/${segment(name, "the collection's name")}`;
  }

  path(op: string): string {
    return `${this.#path}/${op}`;
  }

  async call(operation: Operation): Promise<unknown> {
    const [fields, signal] = [fieldsOf(operation), operation.options?.signal];
    const path = `${this.path(operation.op)}?missing=empty`;
    const finish = (reply: Reply) => resultOf(operation, json<Fields>(reply, "result").result);
    if (operation.isRead) return finish(await this.session.read(query(path, fields), signal));
    const body = stringify(fields, "");
    return this.session.write({ method: "POST", path, body, signal }, finish);
  }

  step(operation: Operation): Step {
    const fields = { kind: this.kind, name: this.name, op: operation.op, ...fieldsOf(operation) };
    if (operation.options?.signal) throw invalid("pass the signal to `transaction`, not to a step");
    return new Step(fields, (result) => resultOf(operation, result));
  }

  condition(test: string, fields?: Fields): Condition {
    return new Condition({ kind: this.kind, name: this.name, test, ...fields });
  }

  /** Lists the items, or only the field `pick` of each. */
  async items<T>(options: CallOptions = {}, known: string[] = [], pick?: string) {
    const path = query(`${this.path("list")}?missing=empty`, toArguments(options, known));
    const all = await listAll(this.session, path, (it) => it.result as Fields, options.signal);
    return { ...all, items: pick ? all.items.map((item) => item[pick]) : all.items } as Listing<T>;
  }

  async watch<T>(options: WatchOptions & { prefix?: string } = {}): Promise<Watch<T>> {
    check(options, "signal", "after", "prefix");
    const path = withQuery(this.path("watch"), { prefix: options.prefix });
    const decode = (event: string, data: string) =>
      event === "change" ? (decodeItem(parse(data)) as T) : undefined;
    return Watch.open(this.session, { path, decode }, options);
  }
}

function fieldsOf({ fields, options, known = [] }: Operation): Fields {
  return options === undefined ? { ...fields } : { ...fields, ...toArguments(options, known) };
}

function resultOf({ convert }: Operation, result: unknown): unknown {
  const decoded = isPlain(result) ? decodeItem(result) : (result ?? undefined);
  return convert ? convert(decoded as never) : decoded;
}

/** A query has only text, so a key of another type is sent as its JSON, or as base64. */
function query(path: string, fields: Fields): string {
  const encode = ([name, value]: [string, unknown]): [string, string] => {
    if (value instanceof Uint8Array) return [`${name}_base64`, toBase64(value)];
    return [name, typeof value === "string" ? value : stringify(value, name)];
  };
  return withQuery(path, Object.fromEntries(Object.entries(fields).map(encode)));
}
