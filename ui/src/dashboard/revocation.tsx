// The confirmation before a lease is revoked, with everything that ends with the lease.

import type { JSX } from "preact";
import { count, truncate, visible } from "../common/format";
import type { Api } from "./api";
import { Dialog } from "./dialog";
import type { LeaseBody, LockBody } from "./types";

interface RevocationProps {
  api: Api;
  lease: LeaseBody;
  /** The listed locks and elections. The lease may also be in others. */
  locks: LockBody[];
  elections: LockBody[];
  onClose(): void;
}

export function Revocation(props: RevocationProps): JSX.Element {
  const { lease } = props.lease;
  const attached = props.lease.attached ?? 0;
  const effects = (all: LockBody[], holds: string, waits: string) =>
    all.flatMap(({ name, holder, waiters }) => {
      const effect =
        holder?.lease === lease ? holds : waiters.some((it) => it.lease === lease) && waits;
      if (!effect) return [];
      return (
        <li key={`${effect} ${name}`}>
          {effect} <code>{truncate(visible(name), 120)}</code>
        </li>
      );
    });
  const named = [
    ...effects(props.locks, "releases the lock", "stops waiting for the lock"),
    ...effects(props.elections, "ends the leadership of", "leaves the election"),
  ];
  const others = attached - named.length;
  const run = () => props.api.send(`v1/leases/${lease}`, { method: "DELETE" });
  return (
    <Dialog title={`Revoke lease ${lease}?`} action="Revoke" run={run} onClose={props.onClose}>
      {attached > 0 && (
        <div>
          Revoking the lease:
          <ul>
            {named}
            {others > 0 && (
              <li>
                ends {count(others)} {named.length > 0 && "more "}attached{" "}
                {others === 1 ? "item" : "items"}: keys are deleted, claimed jobs are delivered
                again, and locks are released
              </li>
            )}
          </ul>
        </div>
      )}
      {others <= 0 && <p>No key or job is attached to the lease.</p>}
      <p>
        The lease's owner is not stopped, and may keep working until its next renewal fails. Only a
        fencing token keeps its writes out meanwhile.
      </p>
    </Dialog>
  );
}
