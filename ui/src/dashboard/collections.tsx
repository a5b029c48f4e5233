// The list of the group's collections, beside the items of the chosen one.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { count, visible } from "../common/format";
import { Card, Table } from "../common/layout";
import type { Api } from "./api";
import { fromText, percentEncode } from "./bytes";
import { Failure } from "./dialog";
import { Items } from "./items";
import { usePages } from "./pages";
import { usePoll } from "./poll";
import type { CollectionBody } from "./types";

async function list(api: Api, query: string) {
  type Page = { collections: CollectionBody[]; next: string | null };
  const { collections, next } = await api.get<Page>(`v1/collections?${query}`);
  return { query, collections, next: percentEncode(fromText(next ?? "")) };
}

export function Collections({ api }: { api: Api }): JSX.Element {
  const { query, buttons } = usePages();
  const { data, error } = usePoll(() => list(api, query), 1_000, [api, query]);
  const [clicked, setClicked] = useState<CollectionBody>();
  // A name may be dropped and then used for another kind.
  const chosen = data?.collections.find(({ name }) => name === clicked?.name) ?? clicked;
  const row = (it: CollectionBody) => (
    <tr key={it.name} data-testid="collection">
      <td class="wide">
        <button
          type="button"
          class="choice"
          aria-pressed={it.name === chosen?.name}
          onClick={() => setClicked(it)}
        >
          {visible(it.name)}
        </button>
      </td>
      <td class="address">{it.kind.replace("_", " ")}</td>
      <td class="number">{count(it.size)}</td>
      <td class="address">{it.format === "bytes" ? "bytes, read-only" : it.format}</td>
    </tr>
  );
  const waiting = error ? "Not available." : "Loading.";
  return (
    <>
      <Failure error={error?.status ? error : undefined} />
      <div class="browser">
        <Card title="Collections" aside={buttons(data)}>
          <Table
            columns={["Name", "Kind", ">Items", "Format"]}
            empty={data ? "There are no collections yet." : waiting}
          >
            {(data?.collections ?? []).map(row)}
          </Table>
        </Card>
        {chosen ? (
          <Items key={`${chosen.kind}/${chosen.name}`} api={api} collection={chosen} />
        ) : (
          <Card title="Items">
            <p class="empty">Choose a collection to see its items.</p>
          </Card>
        )}
      </div>
    </>
  );
}
