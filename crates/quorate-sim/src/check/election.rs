//! Checks Election Safety and Leader Completeness (Raft, figure 3), that a quorum has voted for
//! each leader, and that followers follow only the leader of their term.
//!
//! The checker records the highest commit index of each term's leader. A new leader of a later term
//! must have a log at least that long. The `matching` checker verifies that the entries are the
//! same.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{GroupView, Index, Member, PeerId, Role, Term};

use crate::util::{text::text, violation::Found};

/// The leader, commit index and votes of each term.
#[derive(Debug, Default)]
pub(crate) struct Elections {
    leaders: BTreeMap<Term, Member>,
    /// How far each term's leader has committed.
    committed: BTreeMap<Term, Index>,
    /// The voters that have sent a granted vote, by term and candidate.
    votes: BTreeMap<(Term, PeerId), BTreeSet<Member>>,
}

impl Elections {
    /// Records that `voter` has sent `candidate` a granted vote.
    pub(crate) fn vote_sent(&mut self, term: Term, voter: Member, candidate: PeerId) {
        let voters = self.votes.entry((term, candidate)).or_default();
        voters.insert(voter);
    }

    /// Checks one peer.
    pub(crate) fn observe(&mut self, view: &GroupView<'_>) -> Result<(), Found> {
        if view.role != Role::Leader {
            return self.check_followed(view);
        }
        let term = view.ballot.term;
        let first = match self.leaders.get(&term) {
            Some(first) => *first,
            None => {
                self.leaders.insert(term, view.me);
                self.is_complete(term, view.last.index, view.me)?;
                self.check_elected(view)?;
                view.me
            }
        };
        if first != view.me {
            return Err(Found::new(
                "one-leader-per-term",
                text!("{} has two leaders: {} and {}", term, first, view.me),
            ));
        }
        let committed = self.committed.entry(term).or_default();
        *committed = view.commit.max(*committed);
        Ok(())
    }

    /// Checks that a quorum has voted for a new leader in its own term.
    ///
    /// A vote from another term seldom gives a term two leaders, so that check alone would miss it.
    fn check_elected(&self, view: &GroupView<'_>) -> Result<(), Found> {
        let term = view.ballot.term;
        // A sole voter can replace the configuration that elected it before it is first observed.
        if view.term_at(view.configuration_index) == Some(term) {
            return Ok(());
        }
        let voters = self.votes.get(&(term, view.me.peer));
        let voted = |voter| voter == view.me || voters.is_some_and(|all| all.contains(&voter));
        if view.configuration.quorum(voted) {
            return Ok(());
        }
        Err(Found::new(
            "elected-by-a-quorum",
            format!(
                "{:?} leads term {} without a quorum of votes from that term",
                view.me.peer, term.0
            ),
        ))
    }

    /// Checks that a follower follows no other peer than the leader of its term.
    fn check_followed(&self, view: &GroupView<'_>) -> Result<(), Found> {
        let term = view.ballot.term;
        match (view.leader, self.leaders.get(&term)) {
            (Some(followed), Some(leader)) if followed != *leader => Err(Found::new(
                "follows-the-terms-leader",
                format!(
                    "{:?} follows {:?} in term {}, whose leader is {:?}",
                    view.me.peer, followed.peer, term.0, leader.peer
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Checks that a new leader's log reaches the highest index committed in earlier terms.
    fn is_complete(&self, term: Term, last: Index, leader: Member) -> Result<(), Found> {
        let earlier = self.committed.range(..term);
        let Some((by, committed)) = earlier.max_by_key(|(_, committed)| **committed) else {
            return Ok(());
        };
        if last >= *committed {
            return Ok(());
        }
        Err(Found::new(
            "leader-complete",
            text!(
                "{} leads {} with a log up to {}, but {} was committed in {}",
                leader,
                term,
                last,
                committed,
                by
            ),
        ))
    }
}
