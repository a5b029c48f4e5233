// One page of the items of any kind of collection.

import type { ComponentChildren as Children, JSX } from "preact";
import { expiry, NONE, size, truncate, visible } from "../common/format";
import { Card, Table } from "../common/layout";
import { type Api, ApiError } from "./api";
import { escapeBytes, escapedSegment, fromBase64, fromText } from "./bytes";
import { Failure } from "./dialog";
import { elements, type Fields, fields } from "./json";
import { usePages } from "./pages";
import { usePoll } from "./poll";
import { prefixes, useCaller } from "./rights";
import type { CollectionBody } from "./types";

/** The characters or bytes that a cell shows. */
const SHOWN = 200;

/** Returns a field that is not the user's data, and that `JSON.parse` therefore cannot distort. */
const parsed = <T,>(json?: string): T | undefined => JSON.parse(json ?? "null") ?? undefined;

/** Shows a key, a priority or a value: its JSON, its text with `unquote`, or else its bytes. */
function stored(item: Fields, field: string, unquote = false): Children {
  const cut = (bytes: number) => <span class="tag">cut, {size(bytes)} in all</span>;
  const base64 = parsed<string>(item[`${field}_base64`]);
  if (base64 !== undefined) {
    const head = fromBase64(base64.slice(0, 4 * SHOWN)).slice(0, SHOWN);
    const total = Math.floor((base64.replace(/=+$/, "").length * 3) / 4);
    const text = `b"${escapeBytes(head)}`;
    return total > SHOWN ? [`${text}\u2026 `, cut(total)] : `${text}"`;
  }
  const json = item[field] ?? NONE;
  const text = (unquote && json.startsWith('"') && parsed<string>(json)) || json;
  const head = truncate(text, SHOWN);
  return head === text ? visible(text) : [`${visible(head)} `, cut(fromText(text).length)];
}

function jobState(item: Fields): string {
  if (item.lease) return `claimed by lease ${parsed(item.lease)}`;
  return item.remaining_ms ? `delayed, due ${expiry(parsed(item.remaining_ms))}` : "available";
}

interface Column {
  /** A heading as `Table` takes it. */
  heading: string;
  class: string;
  cell(item: Fields, collection: CollectionBody): Children;
}

const data = (heading: string, cell: Column["cell"]) => ({ heading, class: "mono data", cell });
const note = (heading: string, cell: Column["cell"]) => ({ heading, class: "muted", cell });
const number = (heading: string, field: string): Column => ({
  heading: `>${heading}`,
  class: "number narrow",
  cell: (item) => item[field],
});

const KEY = data("Key", (item) => stored(item, "key", true));
const VALUE = data("Value", (item, { format }) => stored(item, "value", format === "text"));

/** The columns of the kinds that have pages. The other kinds have one value, which `get` reads. */
const COLUMNS: Partial<Record<string, Column[]>> = {
  map: [KEY, VALUE, note("Expires", (it) => expiry(parsed(it.remaining_ms), parsed(it.lease)))],
  set: [KEY],
  list: [number("Index", "index"), VALUE],
  priority_queue: [data("Priority", (item) => stored(item, "priority")), KEY, VALUE],
  queue: [number("Id", "id"), VALUE, number("Deliveries", "deliveries"), note("State", jobState)],
};

async function read(api: Api, { kind, name }: CollectionBody, query: string) {
  if (/^\.\.?$/.test(name)) {
    throw new ApiError(
      400,
      "a browser cannot put this name into a URL",
      "use `quorate export --all`",
    );
  }
  const operation = COLUMNS[kind] ? `list?${query}` : "get?consistency=local";
  const segment = escapedSegment(fromText(name));
  const path = `v1/escaped/collections/${kind}/${segment}/${operation}&missing=empty`;
  const { result = "null" } = fields(await (await api.send(path)).text());
  if (kind === "counter") return { query, items: [{ value: result }] };
  if (!COLUMNS[kind]) return { query, items: result === "null" ? [] : [fields(result)] };
  const { items = "[]", next } = fields(result);
  return { query, items: elements(items).map(fields), next: parsed<string>(next) };
}

export function Items({ api, collection }: { api: Api; collection: CollectionBody }): JSX.Element {
  const { kind, name, format } = collection;
  const { prefix, query, search, buttons } = usePages(prefixes(useCaller(), "read", name));
  const columns = COLUMNS[kind] ?? [VALUE];
  const row = (item: Fields, at: number) => (
    <tr key={at} data-testid="item">
      {columns.map((column) => (
        <td key={column.heading} class={column.class}>
          {column.cell(item, collection)}
        </td>
      ))}
    </tr>
  );
  // The rows are built once per reading, because the page renders several times a second.
  const load = async () => {
    const { items, ...page } = await read(api, collection, query);
    return { ...page, rows: items.map(row) };
  };
  const { data: page, error } = usePoll(load, 1_000, [api, query]);
  const controls = (
    <>
      {(kind === "map" || kind === "set") && search}
      {COLUMNS[kind] && buttons(page)}
    </>
  );
  const empty = prefix ? "No key starts with this prefix." : "There are no items.";
  return (
    <Card title={visible(name)} aside={controls} class="items">
      {format === "bytes" && (
        <p class="muted">Read-only: this peer does not know the types, so it shows stored bytes.</p>
      )}
      {error?.status ? (
        <Failure error={error} />
      ) : (
        <Table columns={columns.map((it) => it.heading)} empty={page ? empty : "Loading."}>
          {page?.rows ?? []}
        </Table>
      )}
    </Card>
  );
}
