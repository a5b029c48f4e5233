// The key browser. Each request reads one page, so its cost does not depend on the number of keys.

import type { JSX } from "preact";
import { useRef, useState } from "preact/hooks";
import { size, truncate } from "../common/format";
import { Card, Table } from "../common/layout";
import { type Api, type ApiError, asApiError } from "./api";
import { type Bytes, display, fromBase64, fromText, keyOf, percentEncode, toText } from "./bytes";
import { Changes } from "./changes";
import { Failure } from "./dialog";
import { Deletion, Editor, load } from "./key-editor";
import { usePoll } from "./poll";
import type { Page } from "./types";

const PAGE_KEYS = 25;

/** How long a changed row stays marked. */
const MARK_MS = 2_500;

interface Row {
  id: string;
  key: Bytes;
  base64: string;
  preview: string;
  size: number;
  changedAt: number;
}

interface Listing {
  query: string;
  rows: Row[];
  next?: string;
}

function preview(value: Bytes): string {
  const text = toText(value);
  const head = text === undefined ? value.slice(0, 40) : fromText(truncate(text, 100));
  return truncate(display(head), 100);
}

/** Reads a page, and marks the rows that differ from the earlier reading of the same page. */
async function list(api: Api, query: string, earlier?: Listing): Promise<Listing> {
  const page = await api.get<Page>(`v1/kv?consistency=local&limit=${PAGE_KEYS}&${query}`);
  const before = earlier?.query === query ? earlier.rows : undefined;
  const rows = page.items.map((item): Row => {
    const [key, base64] = [keyOf(item.key, item.key_base64), item.value ?? ""];
    const id = percentEncode(key);
    const same = before?.find((row) => row.id === id && row.base64 === base64);
    if (same) return same;
    const value = fromBase64(base64);
    const changedAt = before ? Date.now() : 0;
    return { id, key, base64, preview: preview(value), size: value.length, changedAt };
  });
  return { query, rows, next: percentEncode(keyOf(page.next, page.next_base64)) || undefined };
}

export function Keys({ api }: { api: Api }): JSX.Element {
  const [prefix, setPrefix] = useState("");
  const [starts, setStarts] = useState<string[]>([]);
  const [dialog, setDialog] = useState<JSX.Element>();
  const [failure, setFailure] = useState<ApiError>();
  const latest = useRef<Listing | undefined>(undefined);
  const query = `prefix=${prefix}&start=${starts.at(-1) ?? ""}`;
  const { data, error, refresh } = usePoll(() => list(api, query, latest.current), 1_000, [
    api,
    query,
  ]);
  latest.current = data;
  const next = data?.query === query ? data.next : undefined;
  const onClose = () => {
    setDialog(undefined);
    setFailure(undefined);
    refresh();
  };
  const edit = (key: Bytes) =>
    load(api, key).then(
      (loaded) => setDialog(<Editor api={api} loaded={loaded} onClose={onClose} />),
      (thrown: unknown) => setFailure(asApiError(thrown)),
    );
  const row = (it: Row) => {
    const name = truncate(display(it.key), 120);
    const remove = () => setDialog(<Deletion api={api} name={it.key} onClose={onClose} />);
    return (
      <tr key={it.id} data-testid="key">
        <td class="mono key-name">{name}</td>
        <td class="mono wide">
          {it.preview} {Date.now() - it.changedAt < MARK_MS && <span class="tag new">changed</span>}
        </td>
        <td class="number muted">{size(it.size)}</td>
        <td class="number">
          <button type="button" aria-label={`Edit ${name}`} onClick={() => edit(it.key)}>
            Edit
          </button>
          <button type="button" aria-label={`Delete ${name}`} onClick={remove}>
            Delete
          </button>
        </td>
      </tr>
    );
  };
  const controls = (
    <>
      <input
        type="search"
        aria-label="Key prefix"
        placeholder="Search by prefix"
        spellcheck={false}
        onInput={(event) => {
          setPrefix(percentEncode(fromText(event.currentTarget.value)));
          setStarts([]);
        }}
      />
      <button
        type="button"
        disabled={!starts.length}
        onClick={() => setStarts(starts.slice(0, -1))}
      >
        Previous
      </button>
      <span>Page {starts.length + 1}</span>
      <button type="button" disabled={!next} onClick={() => next && setStarts([...starts, next])}>
        Next
      </button>
      <button
        type="button"
        class="primary"
        onClick={() => setDialog(<Editor api={api} onClose={onClose} />)}
      >
        New key
      </button>
    </>
  );
  const empty = prefix ? "No key starts with this prefix." : "There are no keys yet.";
  return (
    <>
      <Failure error={failure ?? (error?.status ? error : undefined)} />
      <Card title="Keys" aside={controls}>
        <Table columns={["Key", "Value", ">Size", ">Actions"]} empty={data ? empty : "Loading."}>
          {(data?.rows ?? []).map(row)}
        </Table>
      </Card>
      <Changes api={api} prefix={prefix} />
      {dialog}
    </>
  );
}
