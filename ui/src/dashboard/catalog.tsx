// The peers of the catalog, with their tags and what they offer.

import type { JSX } from "preact";
import { duration, NONE, shortId, visible } from "../common/format";
import { Card, Table } from "../common/layout";
import type { Api } from "./api";
import type { Peer } from "./cluster";
import { usePoll } from "./poll";
import type { CatalogPeer } from "./types";

/** Rows of the table. `quorate peers` lists all. */
const ROWS = 200;

const names = (list: string[]) => visible(list.join(", ")) || NONE;

export function Catalog({ api, members }: { api: Api; members: Peer[] }): JSX.Element {
  const { data, error } = usePoll(() => api.get<{ peers: CatalogPeer[] }>("v1/peers"), 2_000, [
    api,
  ]);
  const isMember = (peer: CatalogPeer) => members.some(({ id }) => id === peer.id);
  const peers = [...(data?.peers ?? [])].sort(
    (a, b) =>
      Number(isMember(a)) - Number(isMember(b)) || (a.name ?? a.id).localeCompare(b.name ?? b.id),
  );
  const others = peers.filter((peer) => !isMember(peer)).length;
  const cut = peers.length > ROWS ? `; the first ${ROWS} are shown` : "";
  const row = (peer: CatalogPeer) => (
    <tr key={peer.id}>
      <td class="name" title={peer.id}>
        {visible(peer.name ?? shortId(peer.id))}
      </td>
      <td>{names(Object.entries(peer.tags).map(([key, value]) => `${key}=${value}`))}</td>
      <td>{names(peer.groups.map((group) => group.name))}</td>
      <td>{names(peer.streams)}</td>
      <td>{names(peer.subscriptions)}</td>
      <td>{names(peer.functions)}</td>
      <td class="number">{duration(peer.rtt_ms)}</td>
    </tr>
  );
  return (
    <Card title="Catalog" aside={`${peers.length} known, ${others} outside this group${cut}`}>
      <Table
        columns={[
          "Peer",
          "Tags",
          "Groups",
          "Publishes",
          "Subscribes to",
          "Functions",
          ">Round trip",
        ]}
        empty={error?.message ?? "The catalog is empty."}
      >
        {peers.slice(0, ROWS).map(row)}
      </Table>
    </Card>
  );
}
