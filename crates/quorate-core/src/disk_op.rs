//! The operations that the core requests on the durable log, and the result of recovery.
//!
//! These operations are logical: `quorate-store` turns them into records and block writes. They
//! take effect in submission order, but may complete in any order. A completion counts only for its
//! own operation. The core tracks each group's pending appends, and treats no index at or above the
//! lowest of them as durable. <https://github.com/databendlabs/openraft/issues/1960> shows the bug
//! that this prevents.

use serde::{Deserialize, Serialize};

use crate::{
    boot::{Boot, Lineage},
    configuration::Configuration,
    cursor::{Cursor, Term},
    entries::Entries,
    entry::{Body, Entry, Genesis},
    id::{GenesisId, GroupId, Incarnation, Member},
};

#[allow(deprecated)]
pub use crate::compat::disk_op::*;

/// The id of a disk operation. A peer never reuses an id within a process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct DiskId(pub u64);

/// Raft's persistent election state: `currentTerm` and `votedFor`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct HardState {
    /// The latest term the peer has heard of.
    pub term: Term,
    /// The candidate that the peer voted for in that term.
    pub voted_for: Option<Member>,
}

/// One operation on the durable log of one group.
#[derive(Clone, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct DiskOp {
    /// The id that the completion carries.
    pub id: DiskId,
    /// The group whose log it is.
    pub group: GroupId,
    /// The write.
    pub write: DiskWrite,
}

/// What a disk operation writes.
#[derive(Clone, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum DiskWrite {
    /// Replaces the group's hard state.
    Ballot(HardState),
    /// Starts the group's log with the genesis entry, and drops the group's previous log.
    Genesis(Genesis),
    /// Records that this peer must never accept the genesis. If the peer had accepted it, this also
    /// drops the genesis and the log.
    Refuse(GenesisId),
    /// Records a tombstone: the history was dissolved, and this peer must never rejoin it. If it is
    /// the group's current history, this also drops the genesis and the log.
    Dissolve {
        /// The dissolved history.
        genesis: GenesisId,
        /// The history that its members join.
        into: GenesisId,
    },
    /// Records that the current boot is *taken*: a member of the group has talked to it.
    Taken,
    /// Clears the vote floor ([`RecoveredGroup::floor`]), because the lost entries were refilled.
    Whole,
    /// Appends entries after `previous`, replacing any entries that followed it.
    Append {
        /// The cursor of the entry before the first one.
        previous: Cursor,
        /// The entries.
        entries: Entries,
    },
    /// Rewrites the group's whole log as of all earlier operations, so that the store can delete
    /// the group's older records.
    CopyForward {
        /// Where the log starts.
        base: Box<LogBase>,
        /// All its entries.
        entries: Entries,
    },
    /// Makes the log start after `base`. A snapshot covers all entries up to `base`.
    Base {
        /// The last cursor that the log no longer holds.
        base: Cursor,
        /// The configuration at `base`.
        configuration: Box<Configuration>,
        /// The history. A log that starts after a snapshot has no genesis entry to name it.
        genesis: GenesisId,
        /// Whether the entries after `base` stay; an install over a conflicting log drops them.
        keep: bool,
    },
}

/// Where a log starts.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct LogBase {
    /// The cursor before the first entry.
    pub cursor: Cursor,
    /// The configuration there; empty at [`Cursor::ZERO`].
    pub configuration: Configuration,
    /// The history.
    pub genesis: GenesisId,
}

/// The reason why a disk operation failed.
///
/// Every error is final for the store: no later write may be treated as durable. A full disk is not
/// an error. The operation waits instead; see [`crate::Input::Space`].
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DiskError {
    /// The device reported an error. Data written since the last fsync may be lost.
    #[error("the device reported an error")]
    Device,
}

/// The contents of a peer's durable log at startup.
#[derive(Clone, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Recovered {
    /// The incarnation of the data directory.
    pub incarnation: Incarnation,
    /// The latest boots of this incarnation, including the current one.
    pub lineage: Lineage,
    /// Whether this incarnation was started before.
    pub restarted: bool,
    /// The latest known boot of each other member.
    pub remembered: Vec<(Member, Boot)>,
    /// Whether this incarnation replaces an earlier one in the same directory. The earlier one's
    /// groups may still run on other peers, so this incarnation never bootstraps a group.
    pub succeeds: bool,
    /// The stored groups, sorted by id.
    pub groups: Vec<RecoveredGroup>,
}

/// The recovered state of one group.
#[derive(Clone, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct RecoveredGroup {
    /// The group.
    pub group: GroupId,
    /// The history that this peer has accepted, if any.
    pub genesis: Option<GenesisId>,
    /// The accepted genesis in full, while the log holds nothing after it.
    pub founding: Option<Genesis>,
    /// The histories that this peer has promised never to accept.
    pub refused: Vec<GenesisId>,
    /// Histories that have dissolved, each with the one it dissolved into.
    pub tombstones: Vec<(GenesisId, GenesisId)>,
    /// The hard state.
    pub ballot: HardState,
    /// The cursor before the first entry in the log.
    pub base: Cursor,
    /// The configuration at `base`; empty at [`Cursor::ZERO`].
    pub configuration: Configuration,
    /// The entries after `base`.
    pub entries: Vec<Entry>,
    /// The vote floor: an upper bound on where the log ended before corruption shortened it.
    ///
    /// Until the log reaches this cursor again (by term, then index), the peer votes as if its log
    /// ended there, and does not campaign. It has lost entries that it acknowledged, and a vote for
    /// a candidate without them could undo their commit.
    pub floor: Option<Cursor>,
}

impl RecoveredGroup {
    /// Returns the last configuration in the log, committed or not. Cost: O(entries).
    pub fn latest_configuration(&self) -> &Configuration {
        let mut bodies = self.entries.iter().rev().map(|entry| &entry.body);
        let latest = bodies.find_map(|body| match body {
            Body::Configuration(configuration) => Some(&**configuration),
            _ => None,
        });
        latest.unwrap_or(&self.configuration)
    }
}

impl RecoveredGroup {
    /// Returns the latest configuration in the log, the genesis or the base. It may be empty.
    pub(crate) fn members(&self) -> Configuration {
        let mut in_log = self.entries.iter().rev();
        let in_log = in_log.find_map(|entry| match &entry.body {
            Body::Configuration(configuration) => Some((**configuration).clone()),
            _ => None,
        });
        let founded = || self.founding.as_ref().map(Genesis::configuration);
        let latest = in_log.or_else(founded);
        latest.unwrap_or_else(|| self.configuration.clone())
    }
}
