// Tokens, admitted peers and invitations, for administrators.

import type { JSX } from "preact";
import { NONE, shortId, visible } from "../common/format";
import { Banner, Card, Table } from "../common/layout";
import type { Api } from "./api";
import { display } from "./bytes";
import { Failure, Prose } from "./dialog";
import { usePoll } from "./poll";
import { prefixOf } from "./rights";
import type { AccessBody, Grant, TokenBody } from "./types";

/** Rows of each table. The commands list all. */
const ROWS = 200;

const more = (rows: unknown[]) => rows.length > ROWS && `The first ${ROWS} are shown`;

function describe(grant: Grant): string {
  if (grant.right === "admin") return "admin";
  const prefix = prefixOf(grant);
  const keys = prefix.length ? `"${display(prefix)}"*` : "*";
  return [grant.right, visible(grant.collection ?? ""), keys].filter(Boolean).join(" ");
}

function Expiry({ time }: { time?: string | null }): JSX.Element {
  if (!time) return <td>never</td>;
  const date = new Date(time);
  return (
    <td>
      {date.toLocaleString()} {date.getTime() <= Date.now() && <span class="tag">expired</span>}
    </td>
  );
}

function Tokens({ tokens }: { tokens: TokenBody[] }): JSX.Element {
  const row = (token: TokenBody) => (
    <tr key={token.name} data-testid="token">
      <td class="name">{visible(token.name)}</td>
      <td class="mono wide">
        {[...token.grants.map(describe), ...(token.monitor ? ["monitor"] : [])].join(", ")}
      </td>
      <td>{new Date(token.created).toLocaleString()}</td>
      <Expiry time={token.expires} />
    </tr>
  );
  return (
    <Card title="Tokens" aside={more(tokens) || <code>quorate token --help</code>}>
      <Table columns={["Name", "Grants", "Created", "Expires"]} empty="There are no tokens.">
        {tokens.slice(0, ROWS).map(row)}
      </Table>
    </Card>
  );
}

function Peers({ closed, peers, invitations }: AccessBody): JSX.Element {
  const name = (id?: string | null) =>
    id ? visible(peers.find(({ peer }) => peer === id)?.name ?? shortId(id)) : NONE;
  const peerRow = (it: AccessBody["peers"][number]) => (
    <tr key={it.peer} data-testid="admission">
      <td class="mono address" title={it.peer}>
        {shortId(it.peer)}
      </td>
      <td class="name">{visible(it.name ?? NONE)}</td>
      <td>{it.state}</td>
      <td title={it.admitted_by ?? undefined}>{name(it.admitted_by)}</td>
      <td>{it.up_to_date === null ? NONE : it.up_to_date ? "yes" : "not yet reached"}</td>
    </tr>
  );
  const invitationRow = (it: AccessBody["invitations"][number]) => (
    <tr key={it.id} data-testid="invitation">
      <td class="mono address">{it.id}</td>
      <Expiry time={it.expires} />
      <td>{it.reusable ? "reusable" : "single use"}</td>
      <td title={it.used_by ?? undefined}>{name(it.used_by)}</td>
    </tr>
  );
  const admission = closed
    ? "Admission is closed: only listed peers are admitted."
    : "Admission is open: a ticket admits any peer, until you run `quorate access close`.";
  return (
    <>
      <Card title="Admissions" aside={more(peers)}>
        <Prose text={admission} />
        <Table
          columns={["Peer", "Name", "State", "Admitted by", "Up to date"]}
          empty="No peer is listed."
        >
          {peers.slice(0, ROWS).map(peerRow)}
        </Table>
      </Card>
      <Card title="Invitations" aside={more(invitations) || <code>quorate invite --help</code>}>
        <Table columns={["Id", "Expires", "Kind", "Used by"]} empty="There are no invitations.">
          {invitations.slice(0, ROWS).map(invitationRow)}
        </Table>
      </Card>
    </>
  );
}

export function Access({ api }: { api: Api }): JSX.Element {
  // Without a quorum, the peer answers from its own state after this time.
  const query = "timeout_ms=2000";
  const load = () =>
    Promise.all([
      api.get<{ tokens: TokenBody[]; local: boolean }>(`v1/access/tokens?${query}`),
      api.get<AccessBody>(`v1/access?${query}`),
    ]);
  const { data, error } = usePoll(load, 2_000, [api]);
  const [listed, admissions] = data ?? [];
  return (
    <>
      <Failure error={error?.status ? error : undefined} />
      {(listed?.local || admissions?.local) && (
        <Banner kind="warning" title="The peer reached no quorum, so these lists may be stale" />
      )}
      {admissions?.rotating && (
        <Banner kind="warning" title="A rotation of the members' secret is unfinished">
          <Prose text="If that lasts, run `quorate secret rotate`." />
        </Banner>
      )}
      {listed && <Tokens tokens={listed.tokens} />}
      {admissions && <Peers {...admissions} />}
    </>
  );
}
