//! The membership of a group: its voters and learners.
//!
//! A configuration is a log entry and takes effect when it is appended (Raft, section 6;
//! dissertation, section 4.3). While it is joint, a decision needs a majority of both halves.
//! Membership is never derived from reachability, because each side of a partition could then
//! decide alone.

pub(crate) mod holds;

use serde::{Deserialize, Serialize};

use self::holds::Decoded;
use crate::{
    id::{Member, PeerId},
    limits,
    membership::Hold,
};

/// The members of a group at one cursor.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Configuration {
    /// The members whose votes and durable copies count toward a quorum, sorted.
    pub voters: Vec<Member>,
    /// The voters of the old configuration during a joint change, sorted. Empty otherwise.
    pub outgoing: Vec<Member>,
    /// The members that replicate the log without voting, sorted.
    pub learners: Vec<Member>,
}

impl Configuration {
    /// Creates a configuration with these voters and no learners.
    pub fn of_voters(mut voters: Vec<Member>) -> Self {
        voters.sort_unstable();
        voters.dedup();
        Self {
            voters,
            outgoing: Vec::new(),
            learners: Vec::new(),
        }
    }

    /// Returns the members of a configuration from a log entry, a log base or a state.
    ///
    /// A stored configuration records each [`Hold`] as a pseudo-learner. The configurations in
    /// views and events never contain one.
    pub fn without_holds(&self) -> Self {
        Decoded::from_stored(self.clone()).members
    }

    /// Returns the hold on `peer` in a stored configuration; see [`Self::without_holds`].
    pub fn stored_hold(&self, peer: PeerId) -> Option<Hold> {
        Decoded::from_stored(self.clone()).holds.get(peer)
    }

    /// Returns true during a joint change, when a quorum needs a majority of both halves.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns true if there are too many members for links between all of them.
    pub(crate) fn is_sparse(&self) -> bool {
        self.voters.len() + self.learners.len() > limits::FULL_MESH
    }

    /// Returns true if `member` is a voter in either half.
    pub fn is_voter(&self, member: Member) -> bool {
        // There are so few voters that a linear search is faster than a binary one.
        self.voters.contains(&member) || self.outgoing.contains(&member)
    }

    /// Returns true if `member` is a learner.
    pub fn is_learner(&self, member: Member) -> bool {
        !self.is_voter(member) && self.learners.binary_search(&member).is_ok()
    }

    /// Returns true if `member` is a voter or a learner.
    pub fn contains(&self, member: Member) -> bool {
        self.is_voter(member) || self.learners.binary_search(&member).is_ok()
    }

    /// Returns every member once, in order.
    pub fn members(&self) -> Vec<Member> {
        let mut all: Vec<Member> = self
            .voters
            .iter()
            .chain(&self.outgoing)
            .chain(&self.learners)
            .copied()
            .collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Returns every voter of either half once, in order.
    pub fn all_voters(&self) -> Vec<Member> {
        let mut all: Vec<Member> = self.voters.iter().chain(&self.outgoing).copied().collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Returns the incarnation of `peer` that is a member, preferring a voter to a learner.
    pub fn life_of(&self, peer: PeerId) -> Option<Member> {
        self.voters
            .iter()
            .chain(&self.outgoing)
            .chain(&self.learners)
            .find(|member| member.peer == peer)
            .copied()
    }

    /// Returns true if `holds` is true for a majority of each half.
    pub fn quorum(&self, mut holds: impl FnMut(Member) -> bool) -> bool {
        let mut majority =
            |half: &[Member]| half.iter().filter(|member| holds(**member)).count() > half.len() / 2;
        majority(&self.voters) && (self.outgoing.is_empty() || majority(&self.outgoing))
    }

    /// Returns the greatest value that a majority of every half has reached.
    ///
    /// The values are sorted on each call, which is cheap for a few voters. A structure that stays
    /// sorted across updates has caused a commit without a quorum in another system
    /// (<https://github.com/databendlabs/openraft/issues/1802>).
    pub fn quorum_value<T: Ord + Copy + Default>(&self, mut value: impl FnMut(Member) -> T) -> T {
        let mut reached = |half: &[Member]| {
            // This runs for every ack, so a valid configuration needs no allocation.
            let mut room = [T::default(); limits::VOTERS];
            let mut more = Vec::new();
            let values = if half.len() <= room.len() {
                &mut room[..half.len()]
            } else {
                more.resize(half.len(), T::default());
                &mut more[..]
            };
            for (place, member) in values.iter_mut().zip(half) {
                *place = value(*member);
            }
            values.sort_unstable();
            // Of n sorted values, those from position (n - 1) / 2 on are held by a majority.
            values
                .get(half.len().saturating_sub(1) / 2)
                .copied()
                .unwrap_or_default()
        };
        let voters = reached(&self.voters);
        if self.outgoing.is_empty() {
            voters
        } else {
            voters.min(reached(&self.outgoing))
        }
    }

    /// Returns true if there is a voter, no learner is a voter, and each list is sorted, free of
    /// duplicates and within its limit.
    pub fn is_valid(&self) -> bool {
        let sorted = |list: &[Member]| list.windows(2).all(|pair| pair[0] < pair[1]);
        !self.voters.is_empty()
            && self.voters.len() <= limits::VOTERS
            && self.outgoing.len() <= limits::VOTERS
            && self.learners.len() <= limits::LEARNERS
            && [&self.voters, &self.outgoing, &self.learners]
                .into_iter()
                .all(|list| sorted(list))
            && !self.learners.iter().any(|member| self.is_voter(*member))
    }
}
