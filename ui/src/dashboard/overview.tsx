// The first tab: topology, plots, catch-up, members and catalog.

import type { JSX } from "preact";
import { count, shortId, size } from "../common/format";
import { Card } from "../common/layout";
import { Topology } from "../common/topology";
import type { Api } from "./api";
import { Catalog } from "./catalog";
import { CatchUpCard } from "./catch-up";
import { fromPeer, fromPlayground, type Peer, survival } from "./cluster";
import type { Mark } from "./marks";
import { Members } from "./members";
import { type Act, PeerButtons } from "./playground";
import type { Playground } from "./playground-types";
import { Plots } from "./plots";
import { usePoll } from "./poll";
import type { Sample } from "./rates";
import { useCaller } from "./rights";
import type { CatchUpBody, MemberBody, StatusBody } from "./types";

interface OverviewProps {
  api: Api;
  status?: StatusBody;
  samples: Sample[];
  marks: Mark[];
  playground?: Playground;
  act: Act;
}

export function Overview(props: OverviewProps): JSX.Element | null {
  const { api, status, samples, marks, playground, act } = props;
  const { admin } = useCaller();
  const listed = usePoll(() => api.get<{ members: MemberBody[] }>("v1/members"), 1_000, [api]);
  const members = listed.data?.members ?? [];
  // The playground's state already has the catch-ups of all peers.
  const load = async () =>
    playground ? null : (await api.get<{ catch_up: CatchUpBody | null }>("v1/catch-up")).catch_up;
  const catchUp = usePoll(load, 500, [api]).data ?? null;
  const cluster = playground
    ? fromPlayground(playground, members)
    : status && fromPeer(status, members, catchUp);
  if (!cluster) return null;
  const facts =
    status && `Commit index ${count(status.commit)} \u00b7 ${size(status.bytes)} of state`;
  const actions = (peer: Peer) =>
    playground &&
    peer.playground && <PeerButtons playground={playground} peer={peer.playground} act={act} />;
  const name = (id: string) => cluster.peers.find((peer) => peer.id === id)?.name ?? shortId(id);
  const named = marks.map((it) => (it.peer ? { ...it, text: `${name(it.peer)} ${it.text}` } : it));
  return (
    <>
      <div class="columns">
        <Card title="Topology" aside={facts}>
          <Topology nodes={cluster.peers} links={cluster.links} />
          {cluster.links.some((link) => link.kind === "unobserved") && (
            <p class="muted caption">
              A wide pale line joins two other members. This peer cannot observe their link.
            </p>
          )}
        </Card>
        {admin && <Plots samples={samples} marks={named} />}
      </div>
      <CatchUpCard cluster={cluster} />
      <Members
        api={api}
        peers={cluster.peers}
        survival={status && survival(status)}
        actions={actions}
      />
      {admin && !playground && <Catalog api={api} members={cluster.peers} />}
    </>
  );
}
