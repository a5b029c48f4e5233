//! A peer's status, and the result of a checkpoint.

use std::{collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use super::BackupBody;

/// A cursor, as an object.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct CursorBody {
    /// The term.
    pub term: u64,
    /// The index.
    pub index: u64,
}

impl fmt::Display for CursorBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "({}, {})", self.term, self.index)
    }
}

/// One peer's view of its group. Peers are named by their full ids.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct StatusBody {
    /// The peer that was asked.
    pub peer: String,
    /// The network's name.
    pub network: String,
    /// The group's name.
    pub group: String,
    /// The id of the group's history, once the peer has joined.
    pub genesis: Option<String>,
    /// The peer's role: leader, follower, candidate, pre-candidate, learner or joiner.
    pub role: String,
    /// The leader, if known.
    pub leader: Option<String>,
    /// The latest term.
    pub term: u64,
    /// The last index of the log here.
    pub last: u64,
    /// The last index known to be committed.
    pub commit: u64,
    /// The last index the state here has applied.
    pub applied: u64,
    /// The index that the log here begins after.
    pub base: u64,
    /// What an acknowledged write survives.
    pub durability: String,
    /// The newest checkpoint's cursor, and any problem with the next one.
    #[serde(default)]
    pub checkpoint: Option<String>,
    /// The progress of the backup, if this peer has a target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupBody>,
    /// Present if this peer has had a backup and was started without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup_warning: Option<String>,
    /// The active version of the state machine on this peer.
    #[serde(default = "first_version")]
    pub version: u32,
    /// The number of items in this peer's state.
    pub items: u64,
    /// Bytes of their keys and values.
    pub bytes: u64,
    /// The smallest limit of the voters on `bytes`. Stored responses do not count.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_state_bytes: Option<u64>,
    /// Whether writes beyond `max_state_bytes` are refused.
    #[serde(default)]
    pub enforces_quota: bool,
    /// Present once the state has reached 80 % of the limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_warning: Option<String>,
    /// Present while the group writes faster than this peer receives.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_warning: Option<String>,
    /// Present while a member is stuck. Only the leader names stuck learners.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stuck_warning: Option<String>,
    /// The memory budget of this peer, and its use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory: Option<MemoryBody>,
    /// Present while this peer cannot write its audit log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audit_warning: Option<String>,
    /// Present if the group uses access control, and this peer's clock differs from the leader's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_warning: Option<String>,
    /// Present while a member holds upgrades.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub upgrade_hold: Option<String>,
    /// The cursor at which this peer last compared its state with another member's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digests_compared: Option<CursorBody>,
    /// Present while the periodic comparison finds members with another state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest_mismatch: Option<String>,
    /// The voters' ids.
    pub voters: Vec<String>,
    /// The learners' ids.
    pub learners: Vec<String>,
    /// The number of further voters that may fail. Null without a leader that reports it.
    #[serde(default)]
    pub tolerated_failures: Option<u64>,
    /// How the voters would notice the end of the leader's process: `connection` within
    /// milliseconds, or else `timeout`. Absent without a link to a leader, or if no quorum is left
    /// without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub crash_detection: Option<String>,
    /// The ids of two voters that the leader reaches and that have no link to each other.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unlinked_voters: Vec<String>,
    /// The voters' zones whose loss the group would survive now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub survivable_zones: Vec<String>,
    /// The voters' zones whose loss would stop the group.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub critical_zones: Vec<String>,
    /// On the leader, why each learner does not vote.
    pub waiting: Vec<WaitingBody>,
    /// The other peers that this one knows of.
    pub peers: Vec<PeerBody>,
    /// This peer's own addresses.
    #[serde(default)]
    pub addresses: Vec<String>,
    /// Whether this server answers clients that dial by key. Absent before release 0.1.5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serves_by_key: Option<bool>,
    /// All current problems of this peer and its group. Absent before release 0.1.5.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alarms: Option<Vec<AlarmBody>>,
    /// The problems of discovery, each with a next step.
    #[serde(default)]
    pub problems: Vec<String>,
    /// Why the group is stalled, if it is.
    pub standstill: Option<String>,
    /// Present while this peer is behind its group, so that requests through it wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind: Option<String>,
    /// Another history of the group that is reachable, if both have user commands.
    #[serde(default)]
    pub conflict: Option<String>,
    /// The connected peers of that history.
    #[serde(default)]
    pub conflict_peers: Vec<String>,
    /// The epoch of the history: 0, unless it began with a recovery or a restore.
    #[serde(default)]
    pub epoch: u64,
    /// Another peer that has other data, and at which cursor.
    #[serde(default)]
    pub diverged: Option<String>,
    /// This peer's running catch-up.
    pub session: Option<SessionBody>,
    /// A problem with the disk of this peer's log.
    #[serde(default)]
    pub disk: Option<String>,
    /// Why this peer stopped participating in the group, if it did.
    pub poisoned: Option<String>,
}

/// A current problem.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct AlarmBody {
    /// The stable name of the kind, such as `full_disk`. Later releases may add kinds.
    pub kind: String,
    /// `info`, `warning` or `error`.
    pub severity: String,
    /// One word for the start of a line.
    pub label: String,
    /// A heading.
    pub title: String,
    /// The members that the message is about.
    pub members: Vec<AlarmMember>,
    /// What is wrong.
    pub message: String,
    /// What the operator should do.
    pub next_step: String,
}

/// A member that a problem is about.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct AlarmMember {
    /// The member's id.
    pub peer: String,
    /// The member's name, if this peer knows one.
    pub name: Option<String>,
}

/// The version of a peer whose status has none.
fn first_version() -> u32 {
    1
}

/// The fields of a [`StatusBody`] by which a client chooses a peer. A client requires no other
/// field for that, so it can choose among peers of any release.
#[derive(Debug, Deserialize)]
pub struct StatusSummary {
    pub peer: String,
    pub genesis: Option<String>,
    pub leader: Option<String>,
    pub standstill: Option<String>,
    pub behind: Option<String>,
    pub poisoned: Option<String>,
    pub conflict: Option<String>,
}

/// Another peer, as this one sees it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct PeerBody {
    /// The peer's id.
    pub peer: String,
    /// The state of the link, as text.
    pub link: String,
    /// Whether this member has no link to the peer that was asked only because neither needs one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub idle: bool,
    /// The time at which the link entered that state, in RFC 3339.
    pub since: String,
    /// The address that the link uses, or else the last known one.
    #[serde(default)]
    pub address: Option<String>,
    /// `direct` or `relayed`, while the link is up.
    #[serde(default)]
    pub path: Option<String>,
}

/// The memory budget of a peer, and its use.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct MemoryBody {
    /// The memory that the process may use, if that is known.
    pub limit_bytes: Option<u64>,
    /// The resident memory of the process without its code. Only Linux reports it.
    pub used_bytes: Option<u64>,
    /// `normal`, `high` or `critical`.
    pub pressure: String,
    /// The bytes by kind of use.
    pub kinds: BTreeMap<String, u64>,
}

/// A learner that does not vote yet.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct WaitingBody {
    /// The learner's id.
    pub peer: String,
    /// The reason, as text.
    pub why: String,
}

/// A catch-up.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct SessionBody {
    /// The phase: `asking`, `restoring` or `replaying` for a snapshot, and `fetching_log` for a
    /// replay of the missed entries.
    pub phase: String,
    /// Where the snapshot was cut, once one is chosen.
    pub anchor: Option<CursorBody>,
    /// The items received so far.
    pub items: u64,
    /// The items in the snapshot.
    pub items_total: u64,
    /// The log entries received so far in `fetching_log`. Absent before release 0.1.6.
    #[serde(default)]
    pub entries: u64,
    /// The log entries that were missed in `fetching_log`. Absent before release 0.1.6.
    #[serde(default)]
    pub entries_total: u64,
    /// Bytes that were fetched.
    pub bytes: u64,
    /// The bytes in the snapshot, or an estimate of those of the missed entries.
    pub bytes_total: u64,
    /// Bytes per second.
    pub rate: u64,
    /// How long the rest will take, in milliseconds, if that is known.
    pub left_ms: Option<u64>,
    /// The amount received from each provider.
    pub sources: Vec<SourceBody>,
}

/// The amount received from one provider.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct SourceBody {
    /// The provider's id.
    pub peer: String,
    /// Items.
    pub items: u64,
    /// Bytes.
    pub bytes: u64,
    /// Bytes per second.
    #[serde(default)]
    pub rate: u64,
}

/// The response to `POST /v1/checkpoint`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct CreatedBody {
    /// The checkpoint's number, unless it has been deleted already.
    pub id: Option<u64>,
    /// Its name, if any.
    #[serde(default)]
    pub identifier: Option<String>,
    /// The last log entry that it covers.
    pub cursor: CursorBody,
    /// The data directory that it is in, where `quorate checkpoint` finds it.
    #[serde(default)]
    pub directory: Option<String>,
}

impl StatusSummary {
    /// Returns true if the peer has a quorum.
    pub fn is_available(&self) -> bool {
        self.leader.is_some() && self.standstill.is_none() && self.poisoned.is_none()
    }

    /// Returns true if the peer has a quorum and keeps up with the group.
    pub fn is_current(&self) -> bool {
        self.is_available() && self.behind.is_none()
    }

    /// Returns true if the peer has the history `genesis`, and knows of no other.
    pub fn continues(&self, genesis: &str) -> bool {
        self.genesis.as_deref() == Some(genesis) && self.conflict.is_none()
    }

    /// Returns the key by which a client orders peers. A lower rank is better.
    pub fn rank(&self) -> impl Ord + use<> {
        (
            !self.is_available(),
            self.poisoned.is_some(),
            self.leader.is_none(),
            self.genesis.is_none(),
            self.behind.is_some(),
        )
    }
}
