//! The explorer's actions and their bounds.

use std::fmt;

use super::model_disk::Place;

/// How many peers an exploration has.
pub(super) const HOSTS: usize = 3;

/// The pairs of hosts, in the order of their bits.
pub(super) const PAIRS: [(usize, usize); 3] = [(0, 1), (0, 2), (1, 2)];

/// Which of a link's lanes a frame is on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) enum LaneKind {
    /// Small messages, in order.
    Control,
    /// Entries, in order.
    Entries,
    /// Snapshot chunks, in any order.
    Bulk,
}

/// A queue of pending work, which the explorer can delay as a whole.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) enum Queue {
    /// A lane from one host to another.
    Lane { from: u8, to: u8, way: LaneKind },
    /// The pending log writes or hard state writes of a host.
    Disk { host: u8, place: Place },
    /// The pending state operations of a host.
    State { host: u8 },
}

/// A transition of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Action {
    /// The frame at position `place` of a lane arrives.
    Deliver {
        from: u8,
        to: u8,
        way: LaneKind,
        place: u8,
    },
    /// A disk finishes its oldest pending write to the log or to the hard state.
    Finish { host: u8, place: Place },
    /// A host executes its oldest pending state operation.
    Work { host: u8 },
    /// A host's clock advances to the peer's next deadline, and the timer fires.
    Wake { host: u8 },
    /// All clocks advance by the longest election timeout, but no timer fires yet.
    Elapse,
    /// A client writes.
    Write { host: u8 },
    /// A process crashes. The first `log` log writes and `ballots` hard state writes that were
    /// pending survive.
    Crash { host: u8, log: u8, ballots: u8 },
    /// A process dies and its disk is lost.
    Wipe { host: u8 },
    /// A process is started.
    Start { host: u8 },
    /// The link of a pair is lost, with its frames in flight.
    Cut { pair: u8 },
    /// A pair connects and exchanges handshakes.
    Join { pair: u8 },
    /// A queue is delayed until it is released.
    Hold { queue: Queue },
    /// A delayed queue resumes.
    Release { queue: Queue },
}

impl Action {
    /// Returns the queue that the action consumes from, and the host that executes it.
    pub(super) fn queue(&self) -> Option<(Queue, u8)> {
        match *self {
            Self::Deliver { from, to, way, .. } => Some((Queue::Lane { from, to, way }, to)),
            Self::Finish { host, place } => Some((Queue::Disk { host, place }, host)),
            Self::Work { host } => Some((Queue::State { host }, host)),
            _ => None,
        }
    }
}

/// Limits on the spontaneous events of an exploration.
///
/// Their consequences, such as frames, disk operations and restarts, are not limited. These bounds
/// make the state space finite.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Bounds {
    /// The number of times that each peer's timer fires.
    pub wakes: [u8; HOSTS],
    /// The number of times that an election timeout passes without any peer running.
    pub elapses: u8,
    /// The number of client writes.
    pub writes: u8,
    /// The number of crashes that keep the disk.
    pub crashes: u8,
    /// The number of crashes that lose the disk.
    pub wipes: u8,
    /// The number of links that are lost with their frames in flight.
    pub cuts: u8,
    /// The number of queues that may be delayed arbitrarily. Peers then run in any order, and a
    /// running peer takes all its other inputs. `None` explores every order of single inputs.
    pub holds: Option<u8>,
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [first, second, third] = self.wakes;
        write!(f, "wakes {first}+{second}+{third}")?;
        let rest = [
            ("elapses", self.elapses),
            ("writes", self.writes),
            ("crashes", self.crashes),
            ("wipes", self.wipes),
            ("cuts", self.cuts),
        ];
        for (name, count) in rest.into_iter().filter(|(_, count)| *count > 0) {
            write!(f, ", {name} {count}")?;
        }
        match self.holds {
            None => write!(f, ", any order"),
            Some(holds) => write!(f, ", holds {holds}"),
        }
    }
}

impl fmt::Display for LaneKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Control => "control lane",
            Self::Entries => "entries lane",
            Self::Bulk => "bulk lane",
        })
    }
}

impl fmt::Display for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Lane { from, to, way } => write!(f, "the {way} from {from} to {to}"),
            Self::Disk { host, place } => write!(f, "writes to the {place} of {host}"),
            Self::State { host } => write!(f, "state operations of {host}"),
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Deliver {
                from,
                to,
                way,
                place,
            } => {
                write!(f, "{from} -> {to}: {way}")?;
                if place > 0 {
                    write!(f, ", overtaking {place}")?;
                }
                Ok(())
            }
            Self::Finish { host, place } => {
                write!(f, "{host}: the disk finishes a write to its {place}")
            }
            Self::Work { host } => write!(f, "{host}: a state operation finishes"),
            Self::Wake { host } => write!(f, "{host}: its timer fires"),
            Self::Elapse => write!(f, "an election timeout passes everywhere"),
            Self::Write { host } => write!(f, "{host}: a client writes"),
            Self::Crash { host, log, ballots } => write!(
                f,
                "{host}: crashes; {log} pending log writes and {ballots} pending hard states \
                 survive"
            ),
            Self::Wipe { host } => write!(f, "{host}: crashes and loses its disk"),
            Self::Start { host } => write!(f, "{host}: starts"),
            Self::Cut { pair } => {
                let (one, other) = PAIRS[usize::from(pair)];
                write!(f, "{one} -- {other}: the link is lost")
            }
            Self::Join { pair } => {
                let (one, other) = PAIRS[usize::from(pair)];
                write!(f, "{one} -- {other}: a link comes up")
            }
            Self::Hold { queue } => write!(f, "delayed from now on: {queue}"),
            Self::Release { queue } => write!(f, "no longer delayed: {queue}"),
        }
    }
}
