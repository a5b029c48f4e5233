//! Raft roles and the transitions between them (Raft, section 5.1 and figure 4).
//!
//! [`TRANSITIONS`] lists every transition, and all role changes go through it. A caller names a
//! [`Cause`], and the table gives the new role. A cause without a row leaves the role unchanged. A
//! role's state is created on entry and dropped on exit.
//!
//! ```text
//! follower
//!   an election timeout                 -> pre-candidate  dissertation, section 9.6
//!   TimeoutNow from the leader          -> candidate      dissertation, section 3.10
//! pre-candidate
//!   an election timeout                 -> pre-candidate  dissertation, section 9.6
//!   a quorum would vote for it          -> candidate      dissertation, section 9.6
//!   a leader of its term                -> follower       section 5.2
//!   a higher term                       -> follower       section 5.1
//!   it votes for another candidate      -> follower       section 5.2
//!   it is no longer a voter             -> follower       ours
//!   it has left the group               -> follower       ours
//!   its disk is full                    -> follower       ours
//!   its state is lost                   -> follower       ours
//!   the group is poisoned               -> follower       ours
//! candidate
//!   an election timeout                 -> pre-candidate  ours
//!   votes of a quorum, its own durable  -> leader         section 5.2
//!   a leader of its term                -> follower       section 5.2
//!   a higher term                       -> follower       section 5.1
//!   it is no longer a voter             -> follower       ours
//!   it has left the group               -> follower       ours
//!   its disk is full                    -> follower       ours
//!   its state is lost                   -> follower       ours
//!   the group is poisoned               -> follower       ours
//! leader
//!   a higher term                       -> follower       section 5.1
//!   no contact with a quorum            -> follower       dissertation, section 6.2
//!   its removal is committed            -> follower       dissertation, section 4.2.2
//!   it has left the group               -> follower       ours
//!   its disk is full                    -> follower       ours
//!   its state is lost                   -> follower       ours
//!   the group is poisoned               -> follower       ours
//! ```
//!
//! "Ours" marks the transitions that differ from the paper:
//!
//! - A candidate that times out repeats the pre-vote before it raises its term, so a peer that
//!   cannot win disrupts nobody.
//! - A peer whose log says that it is not a voter stops campaigning, unless it may still be needed
//!   ([`super::election`]).
//! - A peer that stops taking part becomes a follower without a leader.
//!
//! A peer with an empty log, such as a joining peer, is a follower that never campaigns.

use super::{
    Raft,
    election::Campaign,
    replication::{leader::Leader, progress::Progress},
};
use crate::{
    canary::PartBug,
    cursor::Term,
    event::{GroupEvent, Role},
    id::Member,
    outbox::Outbox,
    time::Time,
};

/// This peer's role. Only [`Raft::change_role`] can replace it.
#[derive(Clone, Hash, Debug)]
pub(super) struct CurrentRole(RoleState);

/// A role, with the state that a peer has only in that role.
#[derive(Clone, Hash, Debug)]
enum RoleState {
    Follower,
    PreCandidate(Campaign),
    Candidate(Campaign),
    Leader(Box<Leader>),
}

/// Why a peer changes its role.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Cause {
    /// The election timer expired.
    ElectionTimeout,
    /// The leader is transferring leadership to this peer, or this peer takes over from a slow one.
    TimeoutNow,
    /// A quorum granted the pre-vote.
    PreVotes,
    /// A quorum granted its votes.
    Votes,
    /// Another peer is the leader of this term.
    LeaderHeard,
    /// A message carried a higher term.
    HigherTerm,
    /// This peer voted for another candidate, or gave its turn in an early election to one.
    VoteGiven,
    /// This peer may no longer campaign, usually because it is not a voter any more.
    NotVoter,
    /// The leader has lost contact with a quorum, or its disk hangs, so it cannot commit.
    NoQuorum,
    /// The configuration that removes the leader is committed.
    Removed,
    /// This peer has left the group, or has ended it as its last voter.
    Left,
    /// The disk is full.
    NoSpace,
    /// The local state is lost and must be rebuilt.
    StateLost,
    /// This peer's durable state is unreliable, so it no longer knows what it has promised.
    Poisoned,
}

/// One transition between roles.
#[derive(Clone, Copy, Debug)]
pub(super) struct Transition {
    from: Role,
    cause: Cause,
    to: Role,
    /// The section of the paper or the dissertation that the transition implements.
    #[cfg_attr(not(test), allow(dead_code, reason = "for readers, and for the test"))]
    source: &'static str,
}

const fn transition(from: Role, cause: Cause, to: Role, source: &'static str) -> Transition {
    Transition {
        from,
        cause,
        to,
        source,
    }
}

const OURS: &str = "ours";
const TERMS: &str = "section 5.1";
const ELECTION: &str = "section 5.2";
const PRE_VOTE: &str = "dissertation, section 9.6";
const TRANSFER: &str = "dissertation, section 3.10";
const CHECK_QUORUM: &str = "dissertation, section 6.2";
const REMOVAL: &str = "dissertation, section 4.2.2";

/// All transitions between roles.
pub(super) const TRANSITIONS: [Transition; 28] = {
    use Cause::*;
    use Role::*;
    [
        transition(Follower, ElectionTimeout, PreCandidate, PRE_VOTE),
        transition(Follower, TimeoutNow, Candidate, TRANSFER),
        transition(PreCandidate, ElectionTimeout, PreCandidate, PRE_VOTE),
        transition(PreCandidate, PreVotes, Candidate, PRE_VOTE),
        transition(PreCandidate, LeaderHeard, Follower, ELECTION),
        transition(PreCandidate, HigherTerm, Follower, TERMS),
        transition(PreCandidate, VoteGiven, Follower, ELECTION),
        transition(PreCandidate, NotVoter, Follower, OURS),
        transition(PreCandidate, Left, Follower, OURS),
        transition(PreCandidate, NoSpace, Follower, OURS),
        transition(PreCandidate, StateLost, Follower, OURS),
        transition(PreCandidate, Poisoned, Follower, OURS),
        transition(Candidate, ElectionTimeout, PreCandidate, OURS),
        transition(Candidate, Votes, Leader, ELECTION),
        transition(Candidate, LeaderHeard, Follower, ELECTION),
        transition(Candidate, HigherTerm, Follower, TERMS),
        transition(Candidate, NotVoter, Follower, OURS),
        transition(Candidate, Left, Follower, OURS),
        transition(Candidate, NoSpace, Follower, OURS),
        transition(Candidate, StateLost, Follower, OURS),
        transition(Candidate, Poisoned, Follower, OURS),
        transition(Leader, HigherTerm, Follower, TERMS),
        transition(Leader, NoQuorum, Follower, CHECK_QUORUM),
        transition(Leader, Removed, Follower, REMOVAL),
        transition(Leader, Left, Follower, OURS),
        transition(Leader, NoSpace, Follower, OURS),
        transition(Leader, StateLost, Follower, OURS),
        transition(Leader, Poisoned, Follower, OURS),
    ]
};

/// Returns the role that `cause` leads to, or `None` if there is no such transition.
pub(super) fn next_role(from: Role, cause: Cause) -> Option<Role> {
    TRANSITIONS
        .iter()
        .find(|transition| transition.from == from && transition.cause == cause)
        .map(|transition| transition.to)
}

impl CurrentRole {
    pub(super) const FOLLOWER: Self = Self(RoleState::Follower);

    pub(super) fn leader(&self) -> Option<&Leader> {
        match &self.0 {
            RoleState::Leader(leader) => Some(leader),
            _ => None,
        }
    }

    pub(super) fn leader_mut(&mut self) -> Option<&mut Leader> {
        match &mut self.0 {
            RoleState::Leader(leader) => Some(leader),
            _ => None,
        }
    }

    /// On the leader: returns the progress of another member.
    pub(super) fn progress(&self, member: Member) -> Option<&Progress> {
        self.leader()?.followers.get(&member)
    }

    pub(super) fn progress_mut(&mut self, member: Member) -> Option<&mut Progress> {
        self.leader_mut()?.followers.get_mut(&member)
    }

    /// Returns the pre-vote or the election in progress.
    pub(super) fn campaign(&self) -> Option<&Campaign> {
        match &self.0 {
            RoleState::PreCandidate(campaign) | RoleState::Candidate(campaign) => Some(campaign),
            _ => None,
        }
    }

    pub(super) fn campaign_mut(&mut self) -> Option<&mut Campaign> {
        match &mut self.0 {
            RoleState::PreCandidate(campaign) | RoleState::Candidate(campaign) => Some(campaign),
            _ => None,
        }
    }

    pub(super) fn pre_candidate_mut(&mut self) -> Option<&mut Campaign> {
        match &mut self.0 {
            RoleState::PreCandidate(campaign) => Some(campaign),
            _ => None,
        }
    }

    pub(super) fn candidate_mut(&mut self) -> Option<&mut Campaign> {
        match &mut self.0 {
            RoleState::Candidate(campaign) => Some(campaign),
            _ => None,
        }
    }
}

impl Raft {
    /// Applies the transition for `cause`. Returns false if the current role has none.
    pub(super) fn change_role(&mut self, cause: Cause, out: &mut Outbox) -> bool {
        let was = self.role();
        let Some(to) = next_role(was, cause) else {
            return false;
        };
        let is_transfer = self.role.campaign().is_some_and(Campaign::is_transfer);
        let entered = match to {
            Role::Follower => RoleState::Follower,
            Role::PreCandidate => {
                RoleState::PreCandidate(Campaign::asking(self.next_term(), self.me))
            }
            Role::Candidate => {
                RoleState::Candidate(Campaign::for_votes(self.hard_state.term(), cause))
            }
            Role::Leader => {
                let first = self.log.last().index.next();
                RoleState::Leader(Box::new(Leader::new(first, is_transfer)))
            }
        };
        if let RoleState::Leader(mut leader) = std::mem::replace(&mut self.role.0, entered) {
            self.proposals.lose_leadership(&self.log, out);
            if !self.planted.has_part_bug(PartBug::DeposedDropsReads) {
                self.reads.lose_leadership(&mut leader.reads, out);
            }
        }
        if was != to {
            out.event(GroupEvent::RoleChanged {
                term: self.hard_state.term(),
                role: to,
            });
        }
        true
    }

    /// Becomes a follower in `term`, and resets the state of the previous term or role.
    pub(super) fn become_follower(
        &mut self,
        now: Time,
        cause: Cause,
        term: Term,
        leader: Option<Member>,
        out: &mut Outbox,
    ) {
        // A pre-candidate that stays in its term keeps its replication stream. The leader already
        // knows its match index, and would not probe it again before the next write.
        let keeps_stream = term == self.hard_state.term() && self.role() == Role::PreCandidate;
        self.hard_state.adopt_term(term, self.planted, out);
        let led = self.is_leader();
        if led && cause == Cause::HigherTerm {
            out.mark("raft.leader_deposed");
        } else if cause == Cause::LeaderHeard {
            out.mark("raft.campaign_lost_to_a_leader");
        }
        self.change_role(cause, out);
        if led {
            self.reset_election(now);
        }
        if !keeps_stream {
            self.stream.end();
        }
        self.set_leader(leader, out);
    }

    pub(crate) fn role(&self) -> Role {
        match self.role.0 {
            RoleState::Follower => Role::Follower,
            RoleState::PreCandidate(_) => Role::PreCandidate,
            RoleState::Candidate(_) => Role::Candidate,
            RoleState::Leader(_) => Role::Leader,
        }
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.role.leader().is_some()
    }

    /// Tells whether this peer leads and has committed an entry of its term.
    pub(crate) fn is_established_leader(&self) -> bool {
        let leader = self.role.leader();
        leader.is_some_and(|leader| self.commit.index() >= leader.first())
    }
}

#[cfg(test)]
mod tests;
