// The key browser. Each request reads one page, so its cost does not depend on the number of keys.

import type { JSX } from "preact";
import { useRef, useState } from "preact/hooks";
import { duration, expiry, size, truncate } from "../common/format";
import { Card, Table } from "../common/layout";
import { type Api, type ApiError, asApiError } from "./api";
import { type Bytes, display, fromBase64, fromText, keyOf, percentEncode, toText } from "./bytes";
import { Changes } from "./changes";
import { Failure } from "./dialog";
import { Deletion, Editor, load } from "./key-editor";
import { usePages } from "./pages";
import { usePoll } from "./poll";
import { prefixes, startsWith, useCaller } from "./rights";
import type { ItemBody, PageBody } from "./types";

/** How long a changed row stays marked. */
const MARK_MS = 2_500;

interface Row {
  id: string;
  key: Bytes;
  base64: string;
  preview: string;
  size: number;
  changedAt: number;
  expires: string;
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

function expires({ metadata }: ItemBody): string {
  const { ttl_ms, remaining_ms, lease } = metadata ?? {};
  return expiry(remaining_ms, lease) + (ttl_ms == null ? "" : ` (TTL ${duration(ttl_ms)})`);
}

/** Reads a page, and marks the rows that differ from the earlier reading of the same page. */
async function list(api: Api, query: string, earlier?: Listing): Promise<Listing> {
  const page = await api.get<PageBody>(`v1/kv?metadata=true&${query}`);
  const before = earlier?.query === query ? earlier.rows : undefined;
  const rows = page.items.map((item): Row => {
    const [key, base64] = [keyOf(item.key, item.key_base64), item.value ?? ""];
    const id = percentEncode(key);
    const same = before?.find((row) => row.id === id && row.base64 === base64);
    if (same) return { ...same, expires: expires(item) };
    const value = fromBase64(base64);
    const changedAt = before ? Date.now() : 0;
    return {
      id,
      key,
      base64,
      preview: preview(value),
      size: value.length,
      changedAt,
      expires: expires(item),
    };
  });
  return { query, rows, next: percentEncode(keyOf(page.next, page.next_base64)) || undefined };
}

export function Keys({ api }: { api: Api }): JSX.Element {
  const caller = useCaller();
  const [readable, writable] = [prefixes(caller, "read", "kv"), prefixes(caller, "write", "kv")];
  const isIn = (all: Bytes[], key: Bytes) => all.some((it) => startsWith(key, it));
  // Creating a key tests that it is absent, which needs both rights.
  const creatable = [...writable, ...readable].find(
    (it) => isIn(readable, it) && isIn(writable, it),
  );
  const { prefix, query, search, buttons } = usePages(readable);
  const [dialog, setDialog] = useState<JSX.Element>();
  const [failure, setFailure] = useState<ApiError>();
  const latest = useRef<Listing | undefined>(undefined);
  const { data, error, refresh } = usePoll(() => list(api, query, latest.current), 1_000, [
    api,
    query,
  ]);
  latest.current = data;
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
        <td class="address muted">{it.expires}</td>
        <td class="number muted">{size(it.size)}</td>
        {creatable && (
          <td class="number">
            {isIn(writable, it.key) && (
              <>
                <button type="button" aria-label={`Edit ${name}`} onClick={() => edit(it.key)}>
                  Edit
                </button>
                <button type="button" aria-label={`Delete ${name}`} onClick={remove}>
                  Delete
                </button>
              </>
            )}
          </td>
        )}
      </tr>
    );
  };
  const controls = (
    <>
      {search}
      {buttons(data)}
      {creatable && (
        <button
          type="button"
          class="primary"
          onClick={() =>
            setDialog(<Editor api={api} prefix={toText(creatable)} onClose={onClose} />)
          }
        >
          New key
        </button>
      )}
    </>
  );
  const empty = prefix ? "No key starts with this prefix." : "There are no keys yet.";
  const waiting = error ? "Not available." : "Loading.";
  return (
    <>
      <Failure error={failure ?? (error?.status ? error : undefined)} />
      <Card title="Keys" aside={controls}>
        <Table
          columns={["Key", "Value", "Expires", ">Size", ...(creatable ? [">Actions"] : [])]}
          empty={data ? empty : waiting}
        >
          {(data?.rows ?? []).map(row)}
        </Table>
      </Card>
      <Changes api={api} prefix={prefix} />
      {dialog}
    </>
  );
}
