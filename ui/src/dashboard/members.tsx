// The table of members, with the operator's actions.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { count, duration, NONE, visible } from "../common/format";
import { Card, RoleTag, Table } from "../common/layout";
import type { Api } from "./api";
import type { Peer } from "./cluster";
import { Dialog } from "./dialog";
import { useCaller } from "./rights";

interface MembersProps {
  api: Api;
  peers: Peer[];
  /** The failures that the group survives. */
  survival?: string;
  /** Returns further buttons for a peer's row. */
  actions(peer: Peer): JSX.Element | undefined;
}

type Asked = { action: "transfer" | "remove"; peer: Peer };

function link({ member, playground }: Peer): string {
  if (playground?.isolated) return "isolated";
  if (!member) return "not a member";
  if (member.asked) return "this peer";
  if (member.idle) return "not needed";
  if (member.link !== "up") return member.link ?? NONE;
  const rtt = member.rtt_us == null ? "" : `, ${duration(member.rtt_us / 1_000)}`;
  return (member.path ?? "up") + rtt;
}

function Confirmation(props: Asked & { api: Api; onClose(): void }): JSX.Element {
  const { api, action, peer, onClose } = props;
  if (action === "transfer") {
    const run = () => api.post("v1/transfer-leader", { to: peer.id });
    return (
      <Dialog title={`Make ${peer.name} the leader?`} action="Transfer" run={run} onClose={onClose}>
        <p>Writes and reads wait during the transfer, normally for one or two round trips.</p>
      </Dialog>
    );
  }
  const run = () => api.post("v1/members/remove", { member: peer.id });
  return (
    <Dialog title={`Remove ${peer.name}?`} action="Remove" run={run} onClose={onClose}>
      <p>
        The member stops counting towards the quorum, so the group may tolerate fewer failures. A
        removed peer that is still running joins again as a learner.
      </p>
    </Dialog>
  );
}

export function Members({ api, peers, survival, actions }: MembersProps): JSX.Element {
  const [asked, setAsked] = useState<Asked>();
  const columns = ["Name", "Role", ">Term", ">Log position", ">Lag", "Link", "Address"];
  const { admin } = useCaller();
  const hasVersions = peers.some((peer) => peer.member?.application_version);
  if (hasVersions) columns.push("Version");
  const hasZones = peers.some((peer) => peer.member?.zone);
  if (hasZones) columns.push("Zone");
  const hasParents = peers.some((peer) => peer.member?.parent);
  if (hasParents) columns.push("Parent");
  const parent = ({ member, role }: Peer) => {
    if (role === "leader" || member?.lag == null) return NONE;
    return peers.find((it) => it.id === member.parent)?.name ?? "(leader)";
  };
  if (admin) columns.push(">Actions");
  const row = (peer: Peer) => (
    <tr key={peer.id} data-testid="member" data-name={peer.name} data-role={peer.role}>
      <td class="name" title={peer.id}>
        {peer.name}
      </td>
      <td title={peer.member?.why ?? undefined}>
        <RoleTag name={peer.role} />
      </td>
      <td class="number">{count(peer.term)}</td>
      <td class="number">{count(peer.position)}</td>
      <td class="number">{count(peer.lag)}</td>
      <td class="link-state">{link(peer)}</td>
      <td class="mono muted address">{peer.member?.address ?? NONE}</td>
      {hasVersions && <td>{visible(peer.member?.application_version ?? NONE)}</td>}
      {hasZones && <td>{visible(peer.member?.zone ?? NONE)}</td>}
      {hasParents && <td class="name">{parent(peer)}</td>}
      {admin && (
        <td class="number">
          {actions(peer)}
          <button
            type="button"
            aria-label={`Make ${peer.name} the leader`}
            disabled={peer.role !== "follower"}
            onClick={() => setAsked({ action: "transfer", peer })}
          >
            Make leader
          </button>
          <button
            type="button"
            aria-label={`Remove ${peer.name}`}
            disabled={!peer.member}
            onClick={() => setAsked({ action: "remove", peer })}
          >
            Remove
          </button>
        </td>
      )}
    </tr>
  );
  return (
    <Card title="Members" aside={survival}>
      <Table columns={columns} empty="No members yet.">
        {peers.map(row)}
      </Table>
      {asked && <Confirmation {...asked} api={api} onClose={() => setAsked(undefined)} />}
    </Card>
  );
}
