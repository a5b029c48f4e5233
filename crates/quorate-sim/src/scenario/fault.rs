//! The kinds of faults, as plain data.

mod draw;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::packet_faults::PacketFaults;
use crate::util::rng::DurationRange;

/// A fault and its start time.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Fault {
    /// The time since the start of the run.
    pub at: Duration,
    /// The fault.
    pub kind: FaultKind,
}

/// A position in the synced part of a log, in parts per million.
pub(crate) type Place = u32;

/// A kind of fault, with its parameters.
///
/// Peers are identified by their position in [`Scenario::peers`](crate::Scenario::peers).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum FaultKind {
    /// The peer crashes and restarts. An in-memory peer restarts as a new incarnation.
    Crash {
        /// The affected peer.
        peer: usize,
        /// The downtime before the restart.
        away: Duration,
    },
    /// The peer crashes partway through the effects of its next step.
    CrashWithin {
        /// The affected peer.
        peer: usize,
        /// The number of effects that are still executed.
        effects: u64,
        /// The downtime before the restart.
        away: Duration,
    },
    /// The peer's state machine panics partway through its next command. A second panic hits while
    /// the state is rebuilt, which poisons the group at that peer.
    MachineFailure {
        /// The affected peer.
        peer: usize,
        /// The number of panics.
        times: u32,
        /// The downtime, if the group is poisoned.
        away: Duration,
    },
    /// The peer's process is suspended, as by `SIGSTOP`.
    Pause {
        /// The affected peer.
        peer: usize,
        /// The duration of the fault.
        lasts: Duration,
    },
    /// The network splits into two sides.
    Partition {
        /// The peers on one side. All other peers are on the other side.
        side: Vec<usize>,
        /// The duration of the fault.
        lasts: Duration,
    },
    /// `asymmetric-partition`: one side can send to the other, but receives nothing from it.
    #[serde(alias = "asymmetric-partition")]
    Deaf {
        /// The peers that receive nothing from the rest.
        side: Vec<usize>,
        /// The duration of the fault.
        lasts: Duration,
    },
    /// `link-partition`: two peers cannot reach each other. Other links are unaffected.
    #[serde(alias = "link-partition")]
    Apart {
        /// One of the two peers.
        one: usize,
        /// The other peer.
        other: usize,
        /// The duration of the fault.
        lasts: Duration,
    },
    /// The link between two peers is reset.
    Reset {
        /// One of the two peers.
        one: usize,
        /// The other peer.
        other: usize,
    },
    /// `packet-faults`: frames are lost, duplicated, reordered and delayed.
    #[serde(alias = "packet-faults")]
    Storm {
        /// The probabilities and the delay.
        #[serde(alias = "packet_faults")]
        weather: PacketFaults,
        /// The duration of the fault.
        lasts: Duration,
    },
    /// `throttle`: the bandwidth between two peers is capped.
    #[serde(alias = "throttle")]
    Narrow {
        /// One of the two peers.
        one: usize,
        /// The other peer.
        other: usize,
        /// The cap, in bytes per second.
        rate: u64,
        /// The duration of the fault.
        lasts: Duration,
    },
    /// The peer sends corrupt frames.
    GarbledFrames {
        /// The affected peer.
        peer: usize,
        /// The probability, in parts per million.
        chance: u32,
        /// The duration of the fault.
        lasts: Duration,
    },
    /// The peer serves snapshot chunks and replayed entries with the wrong content.
    WrongChunks {
        /// The affected peer.
        peer: usize,
        /// The probability, in parts per million.
        chance: u32,
        /// The duration of the fault.
        lasts: Duration,
    },
    /// `power-loss-all`: all machines lose power at once.
    #[serde(alias = "power-loss-all")]
    Darkness {
        /// The downtime of the first machine.
        away: Duration,
        /// The interval between the restarts.
        #[serde(alias = "stagger")]
        apart: Duration,
    },
    /// The peer's disk is slow.
    SlowDisk {
        /// The affected peer.
        peer: usize,
        /// The latency of a disk operation.
        delay: DurationRange,
        /// The duration of the fault.
        lasts: Duration,
    },
    /// The peer is short of CPU time.
    SlowPeer {
        /// The affected peer.
        peer: usize,
        /// The scheduling delay before each step.
        delay: DurationRange,
        /// The duration of the fault.
        lasts: Duration,
    },
    /// The peer's wall clock jumps.
    WallJump {
        /// The affected peer.
        peer: usize,
        /// The size of the jump, in milliseconds.
        by: i64,
    },
    /// `discovery-loss`: the other peers lose the peer's address for a while.
    #[serde(alias = "discovery-loss")]
    Forgotten {
        /// The affected peer.
        peer: usize,
        /// The time until they discover it again.
        lasts: Duration,
    },
    /// Connection attempts fail.
    NoDials {
        /// The probability, in parts per million.
        chance: u32,
        /// The duration of the fault.
        lasts: Duration,
    },
    /// An operator requests a leadership transfer.
    Transfer {
        /// The peer that receives the request.
        peer: usize,
        /// The new leader, or `None` for any voter.
        to: Option<usize>,
        /// The request's timeout.
        #[serde(alias = "timeout")]
        patience: Duration,
    },
    /// An operator makes the peer leave the group. The peer is then stopped and restarted.
    Leave {
        /// The affected peer.
        peer: usize,
        /// The downtime before the restart.
        away: Duration,
        /// The request's timeout.
        #[serde(alias = "timeout")]
        patience: Duration,
    },
    /// The peer shuts down gracefully and restarts.
    Stop {
        /// The affected peer.
        peer: usize,
        /// The downtime before the restart.
        away: Duration,
    },
    /// `delayed-completions`: disk completions reach the peer late and out of order.
    #[serde(alias = "delayed-completions")]
    LateReports {
        /// The affected peer.
        peer: usize,
        /// The delay of each completion.
        delay: DurationRange,
        /// The duration of the fault.
        lasts: Duration,
    },
    /// The peer crashes, and its disk is unreadable when it restarts.
    ReadError {
        /// The affected peer.
        peer: usize,
        /// The duration of the fault.
        lasts: Duration,
    },
    /// The peer's next disk write fails. The peer exits and restarts.
    WriteError {
        /// The affected peer.
        peer: usize,
        /// The downtime before the restart.
        away: Duration,
    },
    /// The peer's next fsync fails. The peer exits and restarts.
    SyncError {
        /// The affected peer.
        peer: usize,
        /// Whether the machine also loses power, so that unsynced writes may be lost.
        power: bool,
        /// The downtime before the restart.
        away: Duration,
    },
    /// The peer's disk is full.
    NoSpace {
        /// The affected peer.
        peer: usize,
        /// The duration of the fault.
        lasts: Duration,
    },
    /// The peer's process is killed. Its writes survive, synced or not.
    Kill {
        /// The affected peer.
        peer: usize,
        /// The downtime before the restart.
        away: Duration,
    },
    /// The peer loses power. Its last unsynced write is torn, and the others survive.
    TornWrite {
        /// The affected peer.
        peer: usize,
        /// The downtime before the restart.
        away: Duration,
    },
    /// The peer loses power and all unsynced writes.
    LostWrites {
        /// The affected peer.
        peer: usize,
        /// The downtime before the restart.
        away: Duration,
    },
    /// The peer loses power. Later unsynced writes survive, and earlier ones do not.
    ReorderedWrites {
        /// The affected peer.
        peer: usize,
        /// The downtime before the restart.
        away: Duration,
    },
    /// The peer crashes, and one synced bit of its log flips.
    BitRot {
        /// The affected peer.
        peer: usize,
        /// The position in the synced log, in parts per million.
        place: Place,
        /// The downtime before the restart.
        away: Duration,
    },
    /// The peer crashes, and a synced write is at the wrong position in its log.
    MisdirectedWrite {
        /// The affected peer.
        peer: usize,
        /// The intended position in the synced log, in parts per million.
        meant: Place,
        /// The actual position, in parts per million.
        place: Place,
        /// The downtime before the restart.
        away: Duration,
    },
    /// The peer crashes, and a synced log file is truncated.
    TruncatedFile {
        /// The affected peer.
        peer: usize,
        /// The position of the cut in the synced log, in parts per million.
        place: Place,
        /// The downtime before the restart.
        away: Duration,
    },
    /// The peer crashes, and a synced log file is missing.
    MissingFile {
        /// The affected peer.
        peer: usize,
        /// A position in the synced log that selects the file, in parts per million.
        place: Place,
        /// The downtime before the restart.
        away: Duration,
    },
    /// `lost-dirent`: the peer crashes, and its newest log file is missing because the directory
    /// entry never reached the disk.
    #[serde(alias = "lost-dirent")]
    LostName {
        /// The affected peer.
        peer: usize,
        /// The downtime before the restart.
        away: Duration,
    },
    /// The peer crashes, and one copy of its superblock is corrupt.
    BadSuperblock {
        /// The affected peer.
        peer: usize,
        /// Whether the second copy is corrupt, not the first.
        second: bool,
        /// The downtime before the restart.
        away: Duration,
    },
    /// The peer crashes, and both copies of its superblock are corrupt.
    BadSuperblocks {
        /// The affected peer.
        peer: usize,
        /// The downtime before the restart.
        away: Duration,
    },
    /// The peer crashes, and its latest checkpoint is corrupt.
    BadCheckpoint {
        /// The affected peer.
        peer: usize,
        /// The downtime before the restart.
        away: Duration,
    },
    /// The peer crashes and restarts with an empty disk.
    WipedDisk {
        /// The affected peer.
        peer: usize,
        /// The downtime before the restart.
        away: Duration,
    },
    /// The peer crashes and its data directory is copied. Once all peers know of its restart, the
    /// copy is started on another machine.
    CopiedDirectory {
        /// The affected peer.
        peer: usize,
        /// The downtime before the restart.
        away: Duration,
        /// The delay until the copy is started.
        after: Duration,
        /// How long the copy runs.
        lasts: Duration,
    },
    /// The peer crashes and its data directory is copied. Once all peers know of its restart, it
    /// crashes again and restarts from the old copy.
    RestoredDirectory {
        /// The affected peer.
        peer: usize,
        /// The downtime before the restart.
        away: Duration,
        /// The delay until the copy is restored.
        after: Duration,
    },
}

impl FaultKind {
    /// The stable name of each kind: its key in fault counts and in the scenario files written.
    // A kind's position seeds its draws, so the order must not change.
    pub const NAMES: [&'static str; 41] = [
        "crash",
        "crash-within",
        "pause",
        "partition",
        "deaf",
        "apart",
        "reset",
        "storm",
        "narrow",
        "slow-disk",
        "slow-peer",
        "wall-jump",
        "forgotten",
        "no-dials",
        "transfer",
        "leave",
        "stop",
        "late-reports",
        "read-error",
        "write-error",
        "sync-error",
        "no-space",
        "kill",
        "torn-write",
        "lost-writes",
        "reordered-writes",
        "bit-rot",
        "misdirected-write",
        "truncated-file",
        "missing-file",
        "lost-name",
        "bad-superblock",
        "bad-superblocks",
        "wiped-disk",
        "copied-directory",
        "restored-directory",
        "machine-failure",
        "garbled-frames",
        "wrong-chunks",
        "darkness",
        "bad-checkpoint",
    ];

    /// The name of each kind in reports and in the book, in the order of [`Self::NAMES`].
    ///
    /// Eight of them differ from the stable name. Wherever a name is read, both are accepted.
    pub const DISPLAY_NAMES: [&'static str; 41] = [
        "crash",
        "crash-within",
        "pause",
        "partition",
        "asymmetric-partition",
        "link-partition",
        "reset",
        "packet-faults",
        "throttle",
        "slow-disk",
        "slow-peer",
        "wall-jump",
        "discovery-loss",
        "no-dials",
        "transfer",
        "leave",
        "stop",
        "delayed-completions",
        "read-error",
        "write-error",
        "sync-error",
        "no-space",
        "kill",
        "torn-write",
        "lost-writes",
        "reordered-writes",
        "bit-rot",
        "misdirected-write",
        "truncated-file",
        "missing-file",
        "lost-dirent",
        "bad-superblock",
        "bad-superblocks",
        "wiped-disk",
        "copied-directory",
        "restored-directory",
        "machine-failure",
        "garbled-frames",
        "wrong-chunks",
        "power-loss-all",
        "bad-checkpoint",
    ];

    /// Returns the kind's stable name, one of [`Self::NAMES`].
    pub fn name(&self) -> &'static str {
        Self::NAMES[self.position()]
    }

    /// Returns the kind's name in reports, one of [`Self::DISPLAY_NAMES`].
    pub fn display_name(&self) -> &'static str {
        Self::DISPLAY_NAMES[self.position()]
    }

    /// Returns the stable name for a stable name or a display name, and `None` for other text.
    pub(crate) fn stable_name(name: &str) -> Option<&'static str> {
        let mut pairs = Self::NAMES.into_iter().zip(Self::DISPLAY_NAMES);
        let (stable, _) = pairs.find(|(stable, shown)| name == *stable || name == *shown)?;
        Some(stable)
    }

    fn position(&self) -> usize {
        match self {
            Self::Crash { .. } => 0,
            Self::CrashWithin { .. } => 1,
            Self::Pause { .. } => 2,
            Self::Partition { .. } => 3,
            Self::Deaf { .. } => 4,
            Self::Apart { .. } => 5,
            Self::Reset { .. } => 6,
            Self::Storm { .. } => 7,
            Self::Narrow { .. } => 8,
            Self::SlowDisk { .. } => 9,
            Self::SlowPeer { .. } => 10,
            Self::WallJump { .. } => 11,
            Self::Forgotten { .. } => 12,
            Self::NoDials { .. } => 13,
            Self::Transfer { .. } => 14,
            Self::Leave { .. } => 15,
            Self::Stop { .. } => 16,
            Self::LateReports { .. } => 17,
            Self::ReadError { .. } => 18,
            Self::WriteError { .. } => 19,
            Self::SyncError { .. } => 20,
            Self::NoSpace { .. } => 21,
            Self::Kill { .. } => 22,
            Self::TornWrite { .. } => 23,
            Self::LostWrites { .. } => 24,
            Self::ReorderedWrites { .. } => 25,
            Self::BitRot { .. } => 26,
            Self::MisdirectedWrite { .. } => 27,
            Self::TruncatedFile { .. } => 28,
            Self::MissingFile { .. } => 29,
            Self::LostName { .. } => 30,
            Self::BadSuperblock { .. } => 31,
            Self::BadSuperblocks { .. } => 32,
            Self::WipedDisk { .. } => 33,
            Self::CopiedDirectory { .. } => 34,
            Self::RestoredDirectory { .. } => 35,
            Self::MachineFailure { .. } => 36,
            Self::GarbledFrames { .. } => 37,
            Self::WrongChunks { .. } => 38,
            Self::Darkness { .. } => 39,
            Self::BadCheckpoint { .. } => 40,
        }
    }
}

/// Damage to the synced data on a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Damage {
    /// One bit is flipped.
    Rot { place: Place },
    /// A write for the position `meant` landed at `place`.
    Misdirected { meant: Place, place: Place },
    /// A log file is truncated.
    Truncated { place: Place },
    /// A log file is missing.
    Missing { place: Place },
    /// The newest log file is missing.
    LostName,
    /// One copy of the superblock is corrupt.
    Superblock { second: bool },
    /// Both copies of the superblock are corrupt.
    Superblocks,
    /// The latest checkpoint is corrupt.
    Checkpoint,
    /// The disk is empty.
    Wiped,
}

impl Damage {
    /// Returns the affected peer, the damage and the downtime, if the fault damages a disk.
    pub(crate) fn of(kind: &FaultKind) -> Option<(usize, Self, Duration)> {
        Some(match *kind {
            FaultKind::BitRot { peer, place, away } => (peer, Self::Rot { place }, away),
            FaultKind::MisdirectedWrite {
                peer,
                meant,
                place,
                away,
            } => (peer, Self::Misdirected { meant, place }, away),
            FaultKind::TruncatedFile { peer, place, away } => {
                (peer, Self::Truncated { place }, away)
            }
            FaultKind::MissingFile { peer, place, away } => (peer, Self::Missing { place }, away),
            FaultKind::LostName { peer, away } => (peer, Self::LostName, away),
            FaultKind::BadSuperblock { peer, second, away } => {
                (peer, Self::Superblock { second }, away)
            }
            FaultKind::BadSuperblocks { peer, away } => (peer, Self::Superblocks, away),
            FaultKind::BadCheckpoint { peer, away } => (peer, Self::Checkpoint, away),
            FaultKind::WipedDisk { peer, away } => (peer, Self::Wiped, away),
            _ => return None,
        })
    }

    /// Returns true if the peer restarts as a new incarnation.
    pub(crate) fn ends_incarnation(self) -> bool {
        matches!(self, Self::Superblocks | Self::Wiped)
    }
}
