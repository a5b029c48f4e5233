// The playground's counters, and its buttons that inject faults.

import type { JSX } from "preact";
import { count } from "../common/format";
import { Stat } from "../common/layout";
import { leaderOf } from "./cluster";
import type { Playground, PlaygroundPeer } from "./playground-types";

/** Sends a request below /v1/playground. */
export type Act = (path: string, body?: object) => void;

interface Props {
  playground: Playground;
  act: Act;
}

export function Controls({ playground, act }: Props): JSX.Element {
  const { peers, acknowledged, verified, lost, most_peers } = playground;
  const leader = leaderOf(playground)?.name;
  const partitioned = peers.some((peer) => peer.isolated);
  // The leader is on the smaller side, so that the other side has to elect one.
  const others = peers.map(({ name }) => name).filter((name) => name !== leader);
  const minority = [leader, ...others].slice(0, Math.max(Math.floor((peers.length - 1) / 2), 1));
  return (
    <section class="card controls" aria-label="Playground">
      <dl class="stats">
        <Stat label="Writes acknowledged" value={count(acknowledged)} />
        <Stat label="Verified by reads" value={count(verified)} />
        <Stat label="Lost" value={count(lost)} bad={lost > 0} />
      </dl>
      <div class="row">
        <button
          type="button"
          class="danger"
          disabled={!leader}
          onClick={() => act(`peers/${leader}/kill`)}
        >
          Kill the leader
        </button>
        <button
          type="button"
          disabled={!partitioned && !leader}
          onClick={() => (partitioned ? act("heal") : act("partition", { isolate: minority }))}
        >
          {partitioned ? "Heal the network" : "Partition the network"}
        </button>
        <button
          type="button"
          class="primary"
          disabled={peers.length >= most_peers}
          onClick={() => act("peers")}
        >
          Add a peer
        </button>
      </div>
    </section>
  );
}

export function PeerButtons({
  playground,
  peer,
  act,
}: Props & { peer: PlaygroundPeer }): JSX.Element {
  const isolate = playground.peers
    .filter((it) => (it.name === peer.name ? !it.isolated : it.isolated))
    .map(({ name }) => name);
  const killed = peer.state === "killed";
  const button = (label: string, onClick: () => void, disabled = false) => (
    <button
      type="button"
      class="fault"
      aria-label={`${label} ${peer.name}`}
      disabled={disabled}
      onClick={onClick}
    >
      {label}
    </button>
  );
  const fault = (label: string, disabled = false) =>
    button(label, () => act(`peers/${peer.name}/${label.toLowerCase()}`), disabled);
  return (
    <>
      {fault(killed ? "Restart" : "Kill")}
      {fault(peer.state === "paused" ? "Resume" : "Pause", killed)}
      {button(peer.isolated ? "Connect" : "Isolate", () => act("partition", { isolate }))}
    </>
  );
}
