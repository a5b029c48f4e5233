// The cluster at the chosen time: its topology, and the events that led up to it.

import type { JSX } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { count, NONE, visible } from "../common/format";
import { Card, RoleTag, Table } from "../common/layout";
import { type Link, type Node, Topology } from "../common/topology";
import { describeOperation } from "./lanes";
import {
  failureTitle,
  faultsAt,
  linksAt,
  nameLength,
  peerName,
  peers,
  roleChanges,
  run,
  seconds,
  separates,
  stateAt,
  text,
  timeline,
  within,
} from "./record";

/** Rows of the list of events. */
const ROWS = 150;

export function ClusterAt({ time }: { time: number }): JSX.Element {
  const [faults, up] = [faultsAt(time), linksAt(time)];
  const nodes = peers.map((peer): Node => {
    const state = stateAt(peer, time);
    const paused = faults.some((fault) => fault.kind === "pause" && fault.peers.includes(peer));
    const role = state?.role ?? "down";
    const runs = role !== "down";
    return {
      id: `${peer}`,
      name: peerName(peer),
      role: runs && paused ? "paused" : role,
      term: runs && role !== "running" ? (state?.term ?? null) : null,
    };
  });
  const running = peers.filter((peer) => nodes[peer]?.role !== "down");
  const links = running.flatMap((one, at) =>
    running.slice(at + 1).map((other): Link => {
      const linked = up.has(`${one} ${other}`) && up.has(`${other} ${one}`);
      const works = linked && !faults.some((fault) => separates(fault, one, other));
      return { from: `${one}`, to: `${other}`, kind: works ? "direct" : "down" };
    }),
  );
  const row = (peer: number) => {
    const state = stateAt(peer, time);
    return (
      <tr key={peer} data-testid="peer-state">
        <td>{peerName(peer)}</td>
        <td>
          <RoleTag name={nodes[peer]?.role ?? "down"} />
        </td>
        <td>{state?.leader == null ? NONE : peerName(state.leader)}</td>
        <td class="number">{count(state?.term)}</td>
        <td class="number">{count(state?.last)}</td>
        <td class="number">{count(state?.commit)}</td>
      </tr>
    );
  };
  return (
    <Card title="Cluster" aside={`at ${seconds(time)}`}>
      <Topology nodes={nodes} links={links} />
      <Table
        columns={["Peer", "Role", "Its leader", ">Term", ">Last index", ">Commit index"]}
        empty=""
      >
        {peers.map(row)}
      </Table>
      {faults.map((fault) => (
        <p key={fault} class="active-fault">
          Since {seconds(fault.at, 3)}: {fault.text}
        </p>
      ))}
    </Card>
  );
}

interface Event {
  at: number;
  /** The peers that the event concerns. The first is named in its row. */
  peers: number[];
  text: string;
  kind: string;
}

const KINDS = {
  key: "Faults and elections",
  ...(timeline.application
    ? { application: "The application" }
    : { operations: "Client operations" }),
  all: "Every step",
};

function events(kind: string, time: number): Event[] {
  const faults = timeline.faults.rows.map((it): Event => ({ ...it, peers: [], kind: "fault" }));
  if (kind === "operations") {
    return within(timeline.operations.rows, 0, time).map((it) => ({
      at: it[0],
      peers: [it[2]],
      text: describeOperation(it),
      kind: "",
    }));
  }
  if (kind === "key") {
    const roles = roleChanges.flat().map(({ at, peer, role, term }): Event => {
      const what = role === "down" ? "stops" : `is ${role} in term ${term}`;
      return { at, peers: [peer], text: what, kind: role === "leader" ? "leader" : "" };
    });
    return [...faults, ...roles];
  }
  // Only the end of a run has every step. Before that, the record has the messages.
  const rows = (kind === "application" && timeline.application) || timeline.steps;
  const first = rows[0]?.[0] ?? run.duration;
  if (time >= first) {
    const steps = within(rows, 0, time).map(([at, peer, it]) => ({
      at,
      peers: [peer],
      text: text(it),
      kind: "",
    }));
    return [...faults.filter(({ at }) => at >= first), ...steps];
  }
  const sent = within(timeline.messages.rows, 0, time).slice(-20 * ROWS);
  return sent.map(([at, , from, to, it]) => ({
    at,
    peers: [from, to],
    text: `-> ${peerName(to)} ${text(it)}`,
    kind: "",
  }));
}

export function Steps({ time, onTime }: { time: number; onTime(time: number): void }): JSX.Element {
  const protocolKind = run.violation ? "all" : "key";
  const [kind, setKind] = useState(timeline.application ? "application" : protocolKind);
  const [only, setOnly] = useState(timeline.application ? -1 : (run.violation?.peer ?? -1));
  const list = useRef<HTMLOListElement>(null);
  const shown = events(kind, time)
    .filter((it) => it.at <= time && (only < 0 || it.peers.length === 0 || it.peers.includes(only)))
    .sort((one, other) => one.at - other.at)
    .slice(-ROWS);
  const violation = run.violation && time >= run.violation.at ? run.violation : null;
  useLayoutEffect(() => list.current?.scrollTo(0, list.current.scrollHeight), [time, kind, only]);
  const filters = (
    <>
      <select
        aria-label="Kind of event"
        value={kind}
        onChange={(event) => setKind(event.currentTarget.value)}
      >
        {Object.entries(KINDS).map(([id, label]) => (
          <option key={id} value={id}>
            {label}
          </option>
        ))}
      </select>
      <select
        aria-label="Peer"
        value={only}
        onChange={(event) => setOnly(Number(event.currentTarget.value))}
      >
        <option value={-1}>All peers</option>
        {peers.map((peer) => (
          <option key={peer} value={peer}>
            {peerName(peer)}
          </option>
        ))}
      </select>
    </>
  );
  return (
    <Card
      title={violation ? "Steps that led to the violation" : "Events up to this time"}
      aside={filters}
      class="steps"
    >
      <ol ref={list} style={{ "--name": `${nameLength + 3}ch` }}>
        {shown.map((it, index) => (
          <li key={index} class={it.kind} data-testid="step">
            {it.at === shown[index - 1]?.at ? (
              <span />
            ) : (
              <button type="button" class="quiet" onClick={() => onTime(it.at)}>
                {seconds(it.at)}
              </button>
            )}
            <b>{it.peers[0] === undefined ? "fault" : peerName(it.peers[0])}</b>
            <span>{visible(it.text)}</span>
          </li>
        ))}
        {violation && (
          <li class="violated" data-testid="violation-step">
            <span>{seconds(violation.at)}</span>
            <b>{violation.peer === null ? "" : peerName(violation.peer)}</b>
            <span>{visible(`${failureTitle(violation.invariant)}: ${violation.detail}`)}</span>
          </li>
        )}
      </ol>
    </Card>
  );
}
