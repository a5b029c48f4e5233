//! The types of operator membership requests: remove, promote, demote and list.
//!
//! The released [`crate::ClientOp`] and [`crate::Reply`] enums are exhaustive, so these requests
//! enter through [`crate::PeerInput::ChangeMember`] and [`crate::PeerInput::QueryMembers`].

use std::{fmt, str::FromStr, time::Duration};

use crate::{
    id::{Member, PeerId},
    limits,
    program::Program,
    time::Time,
};

/// The reason why a learner has not been promoted to voter.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum LearnerReason {
    /// The learner has not caught up with the log.
    NotCaughtUp,
    /// The learner is not responding, or was not until recently.
    NotSteady,
    /// The group already has the configured number of voters.
    Enough,
    /// Promotion would make the number of voters even, so the learner waits for a second one.
    Odd,
    /// The learner is leaving the group.
    Leaving,
    /// The learner is configured as a reader, or has a [`Hold`]. The leader does not promote it.
    Reader,
    /// The learner is untrusted: it is on another machine, the application has not named it, and
    /// the group's key is derived from a public name.
    Stranger,
    /// The learner cannot run the group's active state machine version, or its release of Quorate
    /// would ignore the group's [`Hold`]s.
    OtherVersion,
    /// The next membership change promotes the learner.
    Next,
}

/// A membership change that an operator requests for one peer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum MemberChange {
    /// Remove the peer. If it returns, it stays a learner until it is promoted.
    Remove,
    /// Make a learner a voter, even beyond the target number of voters.
    Promote,
    /// Make the peer a learner until it is promoted.
    Demote,
}

/// An operator's request to change one member.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct ChangeRequest {
    /// The change.
    pub change: MemberChange,
    /// The peer to change.
    pub peer: PeerId,
    /// When the operator stops waiting.
    pub deadline: Time,
}

impl ChangeRequest {
    /// Creates a request.
    pub fn new(change: MemberChange, peer: PeerId, deadline: Time) -> Self {
        Self {
            change,
            peer,
            deadline,
        }
    }
}

/// The operator's decision that keeps a peer from being promoted automatically.
///
/// A hold is replicated, and applies to every incarnation of the peer.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Hold {
    /// The peer was removed.
    Removed,
    /// The peer was demoted.
    Demoted,
}

/// A membership request failed. Only after [`MemberError::Unavailable`] and
/// [`MemberError::Closed`] may the change still take effect.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MemberError {
    /// The peer is not a member of the group.
    #[error("the peer is not a member of the group: name one of its members")]
    NotMember,
    /// The peer is the only voter.
    #[error("the peer is the group's last voter: promote another member first")]
    LastVoter,
    /// The voters that the change would leave have no majority that is reachable and not stuck.
    #[error(
        "the quorum would be lost: the leader reaches {reachable} of the {voters} voters that the \
         group would have; start or remove the unreachable or stuck voters first"
    )]
    WouldLoseQuorum {
        /// The number of those voters that are reachable and not stuck, including the leader.
        reachable: usize,
        /// The number of voters after the change.
        voters: usize,
    },
    /// No other reachable voter has the state and runs the active state machine version.
    #[error("no other reachable voter can serve the group's state: wait until one has caught up")]
    LastWithState,
    /// A member runs a release of Quorate that would ignore or undo the change.
    #[error("member {} runs a release that is too old for this: upgrade it first", peer.short())]
    TooOld {
        /// The member.
        peer: PeerId,
    },
    /// A voter has not connected since the leader started, so its release may be too old.
    #[error(
        "voter {} has not connected since the leader started and may be too old for this: start \
         or remove it first",
        peer.short()
    )]
    UnknownRelease {
        /// The voter.
        peer: PeerId,
    },
    /// The request came from an untrusted learner; see [`LearnerReason::Stranger`].
    #[error("an untrusted learner cannot change the membership: send the request to a voter")]
    Untrusted,
    /// The learner cannot be promoted.
    #[error("the learner {}", not_ready(*reason))]
    NotReady {
        /// The obstacle.
        reason: LearnerReason,
    },
    /// The group has [`limits::VOTERS`] voters.
    #[error(
        "the group has its limit of {} voters: demote one first",
        limits::VOTERS
    )]
    TooManyVoters,
    /// The configuration has no room for another learner or [`Hold`].
    #[error(
        "the group has its limit of {} learners, or of {} removed and demoted members: promote \
         or stop a learner first",
        limits::LEARNERS,
        limits::HOLDS
    )]
    TooManyLearners,
    /// Too many admin requests are in progress.
    #[error(
        "too many admin requests are in progress (limit: {} per group): try again later",
        limits::ADMIN_REQUESTS
    )]
    Busy,
    /// There was no leader or no quorum before the deadline.
    #[error(
        "the membership change timed out (no leader or no quorum) and may still complete: check \
         the group's status"
    )]
    Unavailable,
    /// The group is closed on this peer, or this peer has left it.
    #[error("the group is closed on this peer")]
    Closed,
}

fn not_ready(reason: LearnerReason) -> &'static str {
    match reason {
        LearnerReason::NotCaughtUp => "has not caught up with the leader: try again when it has",
        LearnerReason::Leaving => "is leaving the group: restart it first",
        LearnerReason::Reader => "runs as a reader: restart it without that option first",
        LearnerReason::Stranger => "is untrusted: give the group a secret key first",
        LearnerReason::OtherVersion => "cannot run the group's state machine: upgrade it first",
        _ => "has no steady, direct link to the leader: start it or check its network first",
    }
}

/// The name that a member gives itself: 1 to [`limits::MEMBER_NAME`] bytes without control
/// characters. Parsing trims surrounding whitespace.
///
/// Names need not be unique, and any peer with the group's key may claim any name. Treat the name
/// of another member as untrusted text.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct MemberName(String);

/// A text is not a valid [`MemberName`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MemberNameError {
    /// The name is empty or too long.
    #[error("the name has {bytes} bytes: use 1 to {}", limits::MEMBER_NAME)]
    Length {
        /// The length of the name.
        bytes: usize,
    },
    /// The name contains a control character.
    #[error("the name contains a control character: use printable text on one line")]
    ControlCharacter,
}

impl MemberName {
    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for MemberName {
    type Err = MemberNameError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim_start_matches('\u{feff}').trim();
        if text.is_empty() || text.len() > limits::MEMBER_NAME {
            Err(MemberNameError::Length { bytes: text.len() })
        } else if text.chars().any(char::is_control) {
            Err(MemberNameError::ControlCharacter)
        } else {
            Ok(Self(text.to_owned()))
        }
    }
}

/// Returns the canonical name of a zone: a [`MemberName`] in lower case, because two spellings
/// would count as two zones. The function has no stable API.
///
/// # Errors
/// See [`MemberNameError`].
#[doc(hidden)]
pub fn zone_name(text: &str) -> Result<String, MemberNameError> {
    text.to_ascii_lowercase()
        .parse()
        .map(|MemberName(name)| name)
}

impl fmt::Display for MemberName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// The settings that a peer announces to the other peers of a group.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
#[non_exhaustive]
pub struct MemberProfile {
    /// The peer's name.
    pub name: Option<MemberName>,
    /// Leadership moves to a healthy voter with a higher priority than the leader's.
    pub leader_priority: u32,
    /// The size of the state that the peer has memory for. The core only reports the voters'
    /// smallest limit, in [`crate::GroupView::max_state_bytes`], and the driver refuses writes.
    pub max_state_bytes: Option<u64>,
    /// Whether `max_state_bytes` is a default. A default is enforced only in a history with
    /// [distinct terms](crate::Peer::with_distinct_terms), which releases up to 0.1.1 lack.
    pub is_default_limit: bool,
    /// The size of the log at which a peer with a disk delays writes until checkpoints have
    /// shortened the log. This setting is not announced.
    pub max_log_bytes: Option<u64>,
    /// The state machine version beyond which the peer agrees to no upgrade. The peer still runs a
    /// later version that is in effect. Set it before the first message of a leader arrives.
    pub held_version: Option<u32>,
    /// The time between two comparisons of digests, while this peer leads. With `None`, the group
    /// makes no comparisons.
    pub digest_interval: Option<Duration>,
    /// The state machine version from which snapshots have the second tree format. As the leader,
    /// the peer refuses them to releases that lack it. This setting is not announced.
    pub tree_2_version: Option<u32>,
    /// The peer's failure domain, written like a [`MemberName`] in lower case. The leader spreads
    /// the voters over zones.
    pub zone: Option<String>,
    /// Among otherwise equal members, those with a higher priority vote.
    pub voter_priority: u32,
    /// Whether the peer has no data directory. The leader prefers voters that have one.
    pub is_in_memory: bool,
    /// Whether the peer sends no entries to other learners.
    pub declines_children: bool,
    /// On a voter: whether the group has no replication tree. On a learner: whether that learner
    /// stays outside the tree.
    pub disables_tree: bool,
    /// How long a durable voter must be away before this peer, as the leader, removes it without a
    /// successor. `None` is an hour. This setting is not announced.
    pub shrink_after: Option<Duration>,
    pub(crate) reports: Reports,
    pub(crate) program: Option<Program>,
}

/// The part of a profile that the driver learns while the peer runs.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Reports {
    /// The number of voters that the peer's program or operator has asked for.
    pub(crate) asked_voters: usize,
    /// The reason why the last test write to the peer's disk has failed.
    pub(crate) disk_fault: Option<StuckReason>,
    /// Whether the peer's process is about to end, and wants to give up its vote.
    pub(crate) is_stopping: bool,
}

/// The reason why a healthy learner would make its group worse as a voter.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum Unfit {
    /// The learner has no data directory, and a write would be on fewer disks if it voted.
    InMemory,
    /// The learner's limit on the state's size is below what the group stores.
    TooSmall,
    /// With the learners that are ready, the group would survive the loss of fewer zones.
    Zone,
}

impl MemberProfile {
    pub(crate) fn takes_children(&self) -> bool {
        !self.declines_children && !self.disables_tree
    }
}

/// The members of a group, as one peer sees them with the leader's help.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Membership {
    /// Every member of the latest configuration, including this peer, sorted by id.
    pub members: Vec<MemberStatus>,
    /// The number of voters that the group keeps or grows to, after promotions and demotions.
    pub target_voters: usize,
    /// Whether the leader has answered. If not, lag, reachability and learner reasons are unknown.
    pub from_leader: bool,
    /// Whether this peer waits to take the place of a missing voter: as a learner, or in the joint
    /// configuration that promotes it. False for a reader, a peer with a [`Hold`], and a learner
    /// that the group does not need.
    pub awaits_promotion: bool,
}

impl Membership {
    /// Returns the status of `peer`. Of two incarnations, the voter is returned.
    pub fn get(&self, peer: PeerId) -> Option<&MemberStatus> {
        let incarnations = self.members.iter().filter(|it| it.member.peer == peer);
        incarnations.max_by_key(|it| it.voter)
    }
}

/// The two rates of a peer that cannot catch up, because the group writes faster than it receives.
///
/// Both are averages over about 20 seconds, or over the last periods of a link that keeps failing.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct Outrun {
    /// The bytes of entries that the group commits per second.
    pub written: u64,
    /// The bytes of entries and of new snapshot data that the peer receives per second.
    pub received: u64,
}

/// The reason why a member is stuck: it answers the leader, but does not keep up with the log.
///
/// `Display` gives a predicate that follows the member's name, such as "has a full disk".
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum StuckReason {
    /// The member accepts no entries until its disk has space.
    FullDisk,
    /// The member acknowledges no entries until it has restored a snapshot.
    Restoring,
    /// The member has no usable state: it loads a checkpoint, replays its log from the disk, or has
    /// found its state damaged or outdated. Its acks do not say which.
    NoState,
    /// The member receives or stores entries too slowly or not at all.
    Lagging,
}

impl fmt::Display for StuckReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::FullDisk => "has a full disk",
            Self::Restoring => "is restoring a snapshot",
            Self::NoState => "is loading or rebuilding its state",
            Self::Lagging => "receives or stores entries too slowly",
        })
    }
}

/// One member of a [`Membership`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct MemberStatus {
    /// The member.
    pub member: Member,
    /// Whether the member votes.
    pub voter: bool,
    /// The name that the member last announced.
    pub name: Option<MemberName>,
    /// The leader priority that the member last announced.
    pub leader_priority: u32,
    /// The zone that the member last announced.
    pub zone: Option<String>,
    /// The voter priority that the member last announced.
    pub voter_priority: u32,
    /// Whether this learner is not promoted because it has failed to connect to a voter or to
    /// another learner. `learner` is then `None`.
    pub lacks_links: bool,
    /// The reason why this learner gets a vote only on request. `learner` is then `None`.
    pub unfit: Option<Unfit>,
    /// The member that keeps this learner from taking the vote of a worse voter. That member is an
    /// unhealthy voter, has not connected, or runs or holds a release before 0.1.3.
    pub swap_blocker: Option<PeerId>,
    /// The number of committed entries that the member has not acknowledged, if the leader knows.
    pub lag: Option<u64>,
    /// The rates of a member that cannot catch up with the writes. Only the leader knows them.
    pub outrun: Option<Outrun>,
    /// The reason why a reachable member is stuck. A leader of release 0.1.3 or earlier gives none.
    pub stuck: Option<StuckReason>,
    /// The member that passes entries on to this learner. `None` if the leader sends them over a
    /// link of its own, or has not answered.
    pub parent: Option<PeerId>,
    /// Whether the leader has heard from the member within an election timeout.
    pub reachable: Option<bool>,
    /// The reason why a learner is not a voter. `hold` is more precise when it is set.
    pub learner: Option<LearnerReason>,
    /// The operator's decision that keeps the member a learner.
    pub hold: Option<Hold>,
    /// Whether the member is known to run an older program than other members: release 0.1.0, or a
    /// state machine that keeps the group from their newest version.
    pub outdated: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_trimmed_and_limited() {
        let parse = |text: &str| text.parse::<MemberName>().map(|name| name.to_string());
        assert_eq!(parse("\u{feff} db 1\r\n"), Ok("db 1".to_owned()));
        assert_eq!(parse(" "), Err(MemberNameError::Length { bytes: 0 }));
        let long = "x".repeat(limits::MEMBER_NAME + 1);
        assert!(parse(&long).is_err() && parse(&long[1..]).is_ok());
        assert_eq!(parse("a\x1b[2J"), Err(MemberNameError::ControlCharacter));
    }
}
