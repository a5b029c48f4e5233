//! What a status knows about the voters, beyond their list.

use chrono::{DateTime, TimeDelta, Utc};
use quorate_core::{
    Configuration, GroupView, Member, MemberName, PeerId,
    unstable::{
        Oversized, dominant_zone, dropped_voters, needed_memory_voters, newer_voters,
        oversized_snapshot, own_state_limit, quota, slow_leader, unused_memory_learners,
    },
};

use super::{
    stall::Stall,
    status::{GroupStatus, Shown},
};

/// The time without a leader after which a stopping peer assumes that no election is in progress.
const LONGEST_ELECTION: TimeDelta = TimeDelta::seconds(5);

/// The fewest voters that survive a failure.
pub(super) const SPARE_VOTERS: usize = 3;

/// The facts behind the problems that concern votes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Voting {
    /// A voter whose limit is the quota.
    pub(super) quota_voter: Option<PeerId>,
    /// This peer's limit on the state's size.
    pub(super) own_limit: Option<u64>,
    /// The snapshot that this peer needs and has no memory for.
    pub(super) oversized: Option<Oversized>,
    /// The voters in memory, if a group with a durable voter depends on them.
    pub(super) in_memory: Vec<PeerId>,
    /// The voters that the group has removed without a successor.
    pub(super) dropped: Vec<PeerId>,
    /// The learners in memory, if only their votes could make the group survive a failure.
    pub(super) unused: Vec<PeerId>,
    /// The zone that has half of the votes or more, although the voters are in three zones.
    pub(super) dominant_zone: Option<String>,
    /// The member that has recently been too slow as the leader.
    pub(super) slow_leader: Option<PeerId>,
    /// Without a leader: the voters of another peer's log, if that log is more recent.
    pub(super) newer: Option<Configuration>,
    /// Whether other peers leave at their stop, and so may return without being members.
    pub(super) expects_peers: bool,
}

impl Voting {
    pub(super) fn of(view: &GroupView<'_>, shown: &Shown<'_>) -> Self {
        Self {
            quota_voter: quota(view).map(|quota| quota.voter),
            own_limit: own_state_limit(view),
            oversized: oversized_snapshot(view),
            in_memory: needed_memory_voters(view),
            dropped: dropped_voters(view),
            unused: unused_memory_learners(view, SPARE_VOTERS),
            dominant_zone: dominant_zone(view).map(str::to_owned),
            slow_leader: slow_leader(view),
            newer: newer_voters(view).cloned(),
            expects_peers: shown.roster.expected(shown.now).next().is_some(),
        }
    }
}

impl GroupStatus {
    /// Returns the newest voters that this peer knows of. Its own log may be outdated.
    pub(super) fn newest_voters(&self) -> &Configuration {
        self.voting.newer.as_ref().unwrap_or(&self.configuration)
    }

    pub(super) fn reaches_quorum(&self) -> bool {
        (self.newest_voters()).quorum(|voter| self.reaches(voter.peer))
    }

    /// Returns the voters whose absence this peer reports.
    ///
    /// A log often ends in a joint change that was completed without its peer. The outgoing voters
    /// therefore count only once this peer has a leader, or reaches a majority of the new ones.
    pub(super) fn awaited_voters(&self) -> Vec<Member> {
        let newest = self.newest_voters();
        let reached = (newest.voters.iter()).filter(|voter| self.reaches(voter.peer));
        if self.leader.is_some() || 2 * reached.count() > newest.voters.len() {
            newest.all_voters()
        } else {
            newest.voters.clone()
        }
    }

    pub(crate) fn describe_quota_voter(&self) -> String {
        (self.names).describe(self.voting.quota_voter.unwrap_or(self.peer))
    }
}

/// Returns the voters that the group has removed without a successor, with their last names.
pub fn removed_voters(status: &GroupStatus) -> Vec<(PeerId, Option<MemberName>)> {
    let named = |peer: &PeerId| (*peer, status.names.get(*peer).cloned());
    status.voting.dropped.iter().map(named).collect()
}

/// Returns the members that have a quorum now and none without this peer, as text.
pub fn dependent_members(status: &GroupStatus) -> Option<String> {
    let configuration = status.newest_voters();
    let stays = |peer: PeerId| peer != status.peer && status.reaches(peer);
    let is_needed = status.reaches_quorum() && !configuration.quorum(|voter| stays(voter.peer));
    let members = status.configuration.members();
    let mut others = Vec::from_iter(members.iter().map(|member| member.peer));
    others.retain(|peer| stays(*peer));
    (is_needed && !others.is_empty()).then(|| status.names.list(&others))
}

/// Returns true if this peer has the only vote, and other peers will wait for it: members, or peers
/// that have left at their stop.
pub fn must_start_first(status: &GroupStatus) -> bool {
    let voters = &status.newest_voters().voters;
    let has_others = status.voting.expects_peers || status.configuration.members().len() > 1;
    has_others && !status.left && status.me.is_some_and(|me| *voters == [me])
}

/// Returns true if this peer is a voter, and reaches the quorum that the answer to its stop needs.
///
/// The log of a peer that has waited for a while without a leader may be outdated, and peers of
/// release 0.1.5 or earlier do not tell it so. No removal is in progress there.
pub(crate) fn could_leave(status: &GroupStatus, stop_began: DateTime<Utc>) -> bool {
    let has_waited = |stall: Stall| stop_began - stall.since > LONGEST_ELECTION;
    let was_waiting = status.leader.is_none() && status.stall().is_some_and(has_waited);
    !status.left && !status.is_learner() && !was_waiting && status.reaches_quorum()
}
