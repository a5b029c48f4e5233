//! What a status knows about the voters, beyond their list.

use quorate_core::{
    GroupView, PeerId,
    unstable::{needed_memory_voters, own_state_limit, quota, slow_leader},
};

use super::status::GroupStatus;

/// The facts behind the problems that concern votes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Voting {
    /// A voter whose limit is the quota.
    pub(super) quota_voter: Option<PeerId>,
    /// This peer's limit on the state's size.
    pub(super) own_limit: Option<u64>,
    /// The voters in memory, if a group with a durable voter depends on them.
    pub(super) in_memory: Vec<PeerId>,
    /// The member that has recently been too slow as the leader.
    pub(super) slow_leader: Option<PeerId>,
}

impl Voting {
    pub(super) fn of(view: &GroupView<'_>) -> Self {
        Self {
            quota_voter: quota(view).map(|quota| quota.voter),
            own_limit: own_state_limit(view),
            in_memory: needed_memory_voters(view),
            slow_leader: slow_leader(view),
        }
    }
}

impl GroupStatus {
    pub(crate) fn describe_quota_voter(&self) -> String {
        (self.names).describe(self.voting.quota_voter.unwrap_or(self.peer))
    }
}

/// Returns the members that have a quorum now and none without this peer, as text.
pub fn dependent_members(status: &GroupStatus) -> Option<String> {
    let configuration = &status.configuration;
    let stays = |peer: PeerId| peer != status.peer && status.reaches(peer);
    let is_needed = configuration.quorum(|voter| status.reaches(voter.peer))
        && !configuration.quorum(|voter| stays(voter.peer));
    let mut others = Vec::from_iter(configuration.members().iter().map(|member| member.peer));
    others.retain(|peer| stays(*peer));
    (is_needed && !others.is_empty()).then(|| status.names.list(&others))
}

/// Returns true if this peer is a voter, and reaches the voters that its removal needs.
pub(crate) fn could_leave(status: &GroupStatus) -> bool {
    let configuration = &status.configuration;
    let others = || (configuration.voters.iter()).filter(|voter| voter.peer != status.peer);
    let reached = others().filter(|voter| status.reaches(voter.peer)).count();
    !status.left
        && !status.is_learner()
        && configuration.quorum(|voter| status.reaches(voter.peer))
        && (2 * reached > others().count() || status.votes_alone())
}
