// Leases, locks and elections.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { count, duration, NONE, truncate, visible } from "../common/format";
import { Card, Table } from "../common/layout";
import { type Api, type ApiError, asApiError } from "./api";
import { Failure } from "./dialog";
import { usePoll } from "./poll";
import { Revocation } from "./revocation";
import { useCaller } from "./rights";
import type { LeaseBody, LockBody } from "./types";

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
  locks?: LockBody[];
  /** Absent unless the caller is an administrator. */
  revoke?(lease: string, label: string): JSX.Element;
}): JSX.Element {
  const row = ({ name, holder, waiting }: LockBody) => (
    <tr key={name}>
      <td class="name">{visible(name)}</td>
      <td>{truncate(visible(holder?.value ?? ""), 80) || NONE}</td>
      <td class="mono address">{holder?.lease}</td>
      <td class="number">{holder?.token}</td>
      <td class="number">{count(waiting)}</td>
      {props.revoke && (
        <td class="number">
          {holder && props.revoke(holder.lease, `Revoke the lease of ${visible(name)}`)}
        </td>
      )}
    </tr>
  );
  return (
    <Card title={props.title} aside={props.aside}>
      <Table
        columns={[
          "Name",
          props.holder,
          "Lease",
          ">Fencing token",
          ">Waiting",
          ...(props.revoke ? [">Actions"] : []),
        ]}
        empty={props.empty}
      >
        {(props.locks ?? []).map(row)}
      </Table>
    </Card>
  );
}

export function Coordination({ api }: { api: Api }): JSX.Element {
  const { admin } = useCaller();
  const query = `consistency=local&limit=${ROWS}`;
  const load = () =>
    Promise.all([
      admin ? api.get<Listed<{ leases: LeaseBody[] }>>(`v1/leases?${query}`) : undefined,
      api.get<Listed<{ locks: LockBody[] }>>(`v1/locks?${query}`),
      api.get<Listed<{ elections: LockBody[] }>>(`v1/elections?${query}`),
    ]);
  const { data, error, refresh } = usePoll(load, 1_000, [api]);
  const [leases, locks, elections] = data ?? [];
  const [asked, setAsked] = useState<LeaseBody>();
  const [failure, setFailure] = useState<ApiError>();
  // A holder's lease may be missing from the listed ones, so the confirmation reads it.
  const ask = (lease: string) => {
    setFailure(undefined);
    const failed = (thrown: unknown) => setFailure(asApiError(thrown));
    api.get<LeaseBody>(`v1/leases/${lease}?consistency=local`).then(setAsked, failed);
  };
  const revoke = (lease: string, label: string) => (
    <button type="button" aria-label={label} onClick={() => ask(lease)}>
      Revoke
    </button>
  );
  const close = () => {
    setAsked(undefined);
    refresh();
  };
  const row = (lease: LeaseBody) => (
    <tr key={lease.lease}>
      <td class="mono address">{lease.lease}</td>
      <td class="number">{duration(lease.ttl_ms)}</td>
      <td class="number">{duration(lease.remaining_ms)}</td>
      <td class="number">{count(lease.attached)}</td>
      <td class="number">{revoke(lease.lease, `Revoke lease ${lease.lease}`)}</td>
    </tr>
  );
  return (
    <>
      <Failure error={failure ?? (error?.status ? error : undefined)} />
      <Locks
        title="Locks"
        holder="Holder"
        empty="No lock is held."
        aside={more(locks)}
        locks={locks?.locks}
        revoke={admin ? revoke : undefined}
      />
      <Locks
        title="Elections"
        holder="Leader"
        empty="No election has a candidate."
        aside={more(elections)}
        locks={elections?.elections}
        revoke={admin ? revoke : undefined}
      />
      {admin && (
        <Card title="Leases" aside={more(leases)}>
          <Table
            columns={["Lease", ">TTL", ">Remaining", ">Attached keys, locks and jobs", ">Actions"]}
            empty="There are no leases."
          >
            {(leases?.leases ?? []).map(row)}
          </Table>
        </Card>
      )}
      {asked && (
        <Revocation
          api={api}
          lease={asked}
          locks={locks?.locks ?? []}
          elections={elections?.elections ?? []}
          onClose={close}
        />
      )}
    </>
  );
}
