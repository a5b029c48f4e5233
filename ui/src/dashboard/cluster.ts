// The cluster as the overview shows it: from one peer's view, or from all peers of the playground.

import { duration, shortId, visible } from "../common/format";
import type { Link, Node } from "../common/topology";
import type { Playground, PlaygroundPeer } from "./playground-types";
import type { CatchUpBody, MemberBody, StatusBody } from "./types";

export interface Peer extends Node {
  position: number | null;
  lag: number | null;
  /** The member's line of /v1/members, if the peer is a member. */
  member?: MemberBody;
  playground?: PlaygroundPeer;
}

export interface Cluster {
  peers: Peer[];
  links: Link[];
  catchUp?: { peer: string; progress: CatchUpBody };
}

function rtt(member?: MemberBody): string | undefined {
  if (member?.rtt_us == null || member.link !== "up") return undefined;
  return duration(member.rtt_us / 1_000) + (member.path === "relayed" ? ", relayed" : "");
}

/** Returns the CSS class with a provider's colour. Both views number the peers in their order. */
export function providerClass(peers: Peer[], id: string): string {
  const index = peers.findIndex((peer) => peer.id === id);
  return `provider-${(index < 0 ? Number.parseInt(id.slice(0, 2), 16) : index) % 9}`;
}

/** Returns true if the catch-up fetches the missed entries, and no snapshot. */
export function isReplay(progress: { phase: string }): boolean {
  return progress.phase === "fetching_log";
}

function withCatchUp(cluster: Cluster): Cluster {
  const { peers, links, catchUp } = cluster;
  if (!catchUp?.progress.active) return cluster;
  const { items, items_total, bytes, bytes_total, sources } = catchUp.progress;
  const progress = isReplay(catchUp.progress)
    ? bytes / Math.max(bytes_total, 1)
    : items / Math.max(items_total, 1);
  const isUp = (peer: string) =>
    links.some(
      ({ from, to, kind }) =>
        kind !== "down" && [from, to].includes(peer) && [from, to].includes(catchUp.peer),
    );
  const flows = sources
    .filter(({ peer }) => isUp(peer))
    .map(
      ({ peer }): Link => ({
        from: peer,
        to: catchUp.peer,
        kind: "snapshot",
        class: providerClass(peers, peer),
      }),
    );
  return {
    catchUp,
    peers: peers.map((peer) => (peer.id === catchUp.peer ? { ...peer, progress } : peer)),
    links: [...links, ...flows],
  };
}

export function fromPeer(
  status: StatusBody,
  members: MemberBody[],
  progress: CatchUpBody | null,
): Cluster {
  const leaderLast = status.last + (members.find((it) => it.asked)?.lag ?? 0);
  const toPeer = (member: MemberBody): Peer => {
    const reachable = member.asked || member.link === "up" || member.idle;
    const follows = member.counts === "voter" ? "follower" : "learner";
    const role = member.peer === status.leader ? "leader" : follows;
    const known = member.lag == null ? null : Math.max(leaderLast - member.lag, 0);
    return {
      id: member.peer,
      name: visible(member.name ?? shortId(member.peer)),
      role: member.asked ? status.role : reachable ? role : "unreachable",
      term: member.asked || (reachable && status.leader) ? status.term : null,
      position: member.asked ? status.last : known,
      lag: member.lag ?? null,
      member,
    };
  };
  // A peer that lost its log is listed twice until it replaces its old incarnation.
  const peers = [...new Map(members.map((it) => [it.peer, toPeer(it)])).values()];
  if (!peers.some((peer) => peer.id === status.peer)) {
    const { peer: id, role, term, last: position } = status;
    peers.push({ id, name: shortId(id), role, term, position, lag: null });
  }
  peers.sort((one, other) => one.name.localeCompare(other.name, "en", { numeric: true }));
  const others = peers.filter((peer) => peer.id !== status.peer);
  const needed = others.filter(({ member }) => !member?.idle);
  const own = needed.map(
    ({ id, member }): Link => ({
      from: status.peer,
      to: id,
      kind: member?.link === "up" ? (member.path === "relayed" ? "relayed" : "direct") : "down",
      label: rtt(member),
    }),
  );
  // Without these lines, a healthy group would seem to lack links. Pairs of learners are left out,
  // because their lines would hide the others. In a group of over five, learners have few links.
  const reachable = others.filter(({ role }) => role !== "unreachable");
  const between = reachable.flatMap((one, at) =>
    reachable
      .slice(at + 1)
      .filter((other) => {
        const roles = [one.role, other.role];
        if (peers.length > 5) return !roles.includes("learner") || roles.includes("leader");
        return roles.some((role) => role !== "learner");
      })
      .map((other): Link => ({ from: one.id, to: other.id, kind: "unobserved" })),
  );
  const links = [...between, ...own];
  const catchUp = progress ? { peer: status.peer, progress } : undefined;
  return withCatchUp({ peers, links, catchUp });
}

/** Says how many failures the group survives, and the loss of which zones. */
export function survival(status: StatusBody): string | undefined {
  const { tolerated_failures: failures, survivable_zones = [], critical_zones = [] } = status;
  if (failures == null) return undefined;
  const zones = (how: string, names: string[]) =>
    names.length > 0 ? [`${how} of zone ${names.map(visible).join(" or ")}`] : [];
  const voters = `the failure of ${failures} voter${failures === 1 ? "" : "s"}`;
  return [
    `Survives ${failures === 0 ? "no failure of a voter" : voters}`,
    ...zones("the loss", survivable_zones),
    ...zones("NOT the loss", critical_zones),
  ].join("; ");
}

/** Returns the running leader with the highest term. A partition may leave an older one. */
export function leaderOf(playground: Playground): PlaygroundPeer | undefined {
  return playground.peers
    .filter((peer) => peer.state === "running" && peer.status?.role === "leader")
    .sort((one, other) => (other.status?.term ?? 0) - (one.status?.term ?? 0))[0];
}

export function fromPlayground(playground: Playground, members: MemberBody[]): Cluster {
  const leaderLast = leaderOf(playground)?.status?.last;
  const peers = playground.peers.map((it): Peer => {
    const stopped = it.state === "paused" ? "paused" : "down";
    const member = members.find(({ peer }) => peer === it.peer);
    const own = it.status && leaderLast != null ? Math.max(leaderLast - it.status.last, 0) : null;
    return {
      id: it.peer,
      name: it.name,
      role: it.state === "running" ? (it.status?.role ?? "joiner") : stopped,
      term: it.status?.term ?? null,
      position: it.status?.last ?? null,
      lag: own ?? member?.lag ?? null,
      member,
      playground: it,
    };
  });
  const asked = members.find((member) => member.asked)?.peer;
  const links = playground.peers.flatMap((one, at) =>
    playground.peers.slice(at + 1).flatMap((other): Link[] => {
      if (!one.status || !other.status) return [];
      const seen = one.status.peers.find(({ peer }) => peer === other.peer);
      if (seen?.idle) return [];
      const up = seen?.link === "up";
      const far = { [one.peer]: other.peer, [other.peer]: one.peer }[asked ?? ""];
      const label = up ? rtt(members.find(({ peer }) => peer === far)) : undefined;
      return [{ from: one.peer, to: other.peer, kind: up ? "direct" : "down", label }];
    }),
  );
  const rank = ({ active, since }: CatchUpBody) => `${Number(active)}${since}`;
  const [catchUp] = playground.peers
    .flatMap(({ peer, catch_up }) => (catch_up ? [{ peer, progress: catch_up }] : []))
    .sort((one, other) => rank(other.progress).localeCompare(rank(one.progress)));
  return withCatchUp({ peers, links, catchUp });
}
