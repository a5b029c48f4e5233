// Elections and faults for the plots, found by comparing successive states.

import { useRef } from "preact/hooks";
import { leaderOf } from "./cluster";
import type { Playground } from "./playground-types";
import { WINDOW } from "./rates";
import type { StatusBody } from "./types";

interface Event {
  kind: "election" | "fault";
  /** The id of the peer whose name precedes the text. */
  peer?: string;
  text: string;
}

export interface Mark extends Event {
  /** When the page noticed the event, on the clock of the samples. */
  time: number;
  /** Counts all marks, so that a label keeps its row. */
  number: number;
}

function faults(status: StatusBody, playground?: Playground): Event[] {
  const fault = (text: string, peer?: string): Event => ({ kind: "fault", peer, text });
  if (playground) {
    const stopped = playground.peers.filter(({ state }) => state !== "running");
    const partition = playground.peers.some((it) => it.isolated) ? [fault("partition")] : [];
    return [...stopped.map(({ peer, state }) => fault(state, peer)), ...partition];
  }
  const members = [...status.voters, ...status.learners];
  return status.peers
    .filter(({ peer, link }) => link !== "up" && members.includes(peer))
    .map(({ peer }) => fault("unreachable", peer));
}

interface Seen {
  status: StatusBody;
  /** When `status` arrived. */
  time: number;
  faults: Event[];
  /** The highest term that had a leader. */
  term: number;
  marks: Mark[];
}

export function useMarks(status?: StatusBody, playground?: Playground): Mark[] {
  const seen = useRef<Seen | undefined>(undefined);
  if (!status) return [];
  const time = performance.now() / 1_000;
  const { leader, term = 0 } = (playground ? leaderOf(playground)?.status : status) ?? {};
  const arrived = status === seen.current?.status ? seen.current.time : time;
  const now = {
    status,
    time: arrived,
    faults: faults(status, playground),
    term: leader ? term : 0,
    marks: [],
  };
  // After a long pause, as in a hidden tab, a change may be older than the plots.
  const before = seen.current && time - seen.current.time < WINDOW ? seen.current : now;
  const events = now.faults.filter(
    ({ peer, text }) => !before.faults.some((it) => it.peer === peer && it.text === text),
  );
  if (leader && term > before.term) {
    events.push({ kind: "election", peer: leader, text: "elected" });
  }
  const first = (before.marks.at(-1)?.number ?? -1) + 1;
  const marks = [
    ...before.marks.filter((mark) => mark.time > time - WINDOW),
    ...events.map((event, at) => ({ ...event, time, number: first + at })),
  ];
  seen.current = { ...now, term: Math.max(now.term, before.term), marks };
  return marks;
}
