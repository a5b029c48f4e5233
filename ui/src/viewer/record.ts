// The record that the simulator writes into the page, and lookups by time. Times are microseconds.

import { bisector } from "d3-array";

export interface State {
  at: number;
  peer: number;
  role: string;
  term: number;
  leader: number | null;
  last: number;
  commit: number;
}

export interface Fault {
  at: number;
  end: number | null;
  kind: string;
  text: string;
  peers: number[];
}

export type LinkChange = [at: number, from: number, to: number, up: boolean];
export type Message = [at: number, arrived: number | null, from: number, to: number, text: number];
export type Step = [at: number, peer: number, text: number];
export type Operation = [
  at: number,
  end: number | null,
  peer: number,
  ok: boolean,
  request: number,
  reply: number | null,
];

interface Rows<T> {
  dropped: number;
  rows: T[];
}

interface RunRecord {
  seed: string;
  subject: string | null;
  replay: string;
  peers: number;
  /** The names of the hosts of a simulated application. */
  names?: string[];
  groups: number;
  events: number;
  duration: number;
  violation: { invariant: string; detail: string; peer: number | null; at: number } | null;
  timeline: {
    states: Rows<State>;
    links: Rows<LinkChange>;
    faults: Rows<Fault>;
    messages: Rows<Message>;
    operations: Rows<Operation>;
    /** The log lines of a simulated application, with its starts and stops. */
    application?: [at: number, peer: number, text: number][];
    steps: Step[];
    texts: string[];
  };
}

export const run: RunRecord = JSON.parse(document.getElementById("record")?.textContent ?? "");
export const { timeline } = run;

/** The peers that have a lane. One more than `run.peers` may run on a copied data directory. */
export const peers: number[] = Array.from({ length: run.peers + 1 }, (_, peer) => peer).filter(
  (peer) => peer < run.peers || timeline.states.rows.some((state) => state.peer === peer),
);

/** The characters that a column of peers' names needs. */
export const nameLength = Math.max(4, ...(run.names ?? []).map((name) => name.length));

/** Names the invariant that the protocol has violated, or the way in which an application failed. */
export function failureTitle(invariant: string): string {
  return run.names ? `Failed with ${invariant}` : `Violation of ${invariant}`;
}

export function peerName(peer: number): string {
  return run.names?.[peer] ?? (peer < run.peers ? `p${peer}` : "copy");
}

/** Writes the simulator's "peer 4" as the page's name for that peer. Quoted text is unchanged. */
function withPeerNames(text: string): string {
  if (run.names) return text;
  const mention = /"(?:[^"\\]|\\.)*"|\bpeer (\d+)\b|\bpeers (\d+) and (\d+)\b/g;
  return text.replace(mention, (all, only?: string, one?: string, other?: string) => {
    if (only) return peerName(Number(only));
    return one ? `${peerName(Number(one))} and ${peerName(Number(other))}` : all;
  });
}

timeline.texts = timeline.texts.map(withPeerNames);
for (const fault of timeline.faults.rows) fault.text = withPeerNames(fault.text);
if (run.violation) run.violation.detail = withPeerNames(run.violation.detail);

export function text(index: number | null): string {
  return timeline.texts[index ?? -1] ?? "";
}

export function seconds(at: number, digits = 6): string {
  return `${(at / 1e6).toFixed(digits)} s`;
}

const states = peers.map((peer) => timeline.states.rows.filter((state) => state.peer === peer));

/** For each peer, the states at which its role or term changed. */
export const roleChanges: State[][] = states.map((all) =>
  all.filter((it, at) => it.role !== all[at - 1]?.role || it.term !== all[at - 1]?.term),
);

export function stateAt(peer: number, time: number): State | undefined {
  const all = states[peer] ?? [];
  return all[bisector((state: State) => state.at).right(all, time) - 1];
}

/** Returns the rows that start in a span of time, both ends included. */
export function within<T extends [number, ...unknown[]]>(rows: T[], from: number, to: number): T[] {
  const byTime = bisector((row: T) => row[0]);
  return rows.slice(byTime.left(rows, from), byTime.right(rows, to));
}

export function faultsAt(time: number): Fault[] {
  return timeline.faults.rows.filter(({ at, end }) => at <= time && (end === null || time < end));
}

/** Returns true if a fault drops the packets between two peers. */
export function separates({ kind, peers }: Fault, one: number, other: number): boolean {
  if (kind === "link-partition") return peers.includes(one) && peers.includes(other);
  return kind.endsWith("partition") && peers.includes(one) !== peers.includes(other);
}

/** Returns the links that are up, as `from to`. */
export function linksAt(time: number): Set<string> {
  const links = new Set<string>();
  for (const [, from, to, up] of within(timeline.links.rows, 0, time)) {
    if (up) links.add(`${from} ${to}`);
    else links.delete(`${from} ${to}`);
  }
  return links;
}
