// Leases, locks and elections.

import type { JSX } from "preact";
import { count, duration, NONE, truncate, visible } from "../common/format";
import { Card, Table } from "../common/layout";
import type { Api } from "./api";
import { Failure } from "./dialog";
import { usePoll } from "./poll";
import type { Lease, Lock } from "./types";

/** Rows of each table. The commands list all. */
const ROWS = 100;

type Listed<T> = T & { next?: string | null };

function more(listing?: { next?: string | null }): string | undefined {
  return listing?.next ? `The first ${ROWS} are shown` : undefined;
}

function Locks(props: {
  title: string;
  holder: string;
  empty: string;
  aside?: string;
  locks?: Lock[];
}): JSX.Element {
  const row = ({ name, holder, waiters }: Lock) => (
    <tr key={name}>
      <td class="name">{visible(name)}</td>
      <td>{truncate(visible(holder?.value ?? ""), 80) || NONE}</td>
      <td class="mono address">{holder?.lease}</td>
      <td class="number">{holder?.token}</td>
      <td class="number">{count(waiters.length)}</td>
    </tr>
  );
  return (
    <Card title={props.title} aside={props.aside}>
      <Table
        columns={["Name", props.holder, "Lease", ">Fencing token", ">Waiting"]}
        empty={props.empty}
      >
        {(props.locks ?? []).map(row)}
      </Table>
    </Card>
  );
}

export function Coordination({ api }: { api: Api }): JSX.Element {
  const query = `consistency=local&limit=${ROWS}`;
  const load = () =>
    Promise.all([
      api.get<Listed<{ leases: Lease[] }>>(`v1/leases?${query}`),
      api.get<Listed<{ locks: Lock[] }>>(`v1/locks?${query}`),
      api.get<Listed<{ elections: Lock[] }>>(`v1/elections?${query}`),
    ]);
  const { data, error } = usePoll(load, 1_000, [api]);
  const [leases, locks, elections] = data ?? [];
  const row = (lease: Lease) => (
    <tr key={lease.lease}>
      <td class="mono address">{lease.lease}</td>
      <td class="number">{duration(lease.ttl_ms)}</td>
      <td class="number">{duration(lease.remaining_ms)}</td>
      <td class="number">{count(lease.attached)}</td>
    </tr>
  );
  return (
    <>
      <Failure error={error?.status ? error : undefined} />
      <Locks
        title="Locks"
        holder="Holder"
        empty="No lock is held."
        aside={more(locks)}
        locks={locks?.locks}
      />
      <Locks
        title="Elections"
        holder="Leader"
        empty="No election has a candidate."
        aside={more(elections)}
        locks={elections?.elections}
      />
      <Card title="Leases" aside={more(leases)}>
        <Table
          columns={["Lease", ">TTL", ">Remaining", ">Attached keys and locks"]}
          empty="There are no leases."
        >
          {(leases?.leases ?? []).map(row)}
        </Table>
      </Card>
    </>
  );
}
