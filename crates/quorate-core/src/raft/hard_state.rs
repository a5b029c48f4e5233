//! The current term and vote (Raft, figure 2), and their way to the disk.
//!
//! Every change starts a write. Only this module builds a response that grants a vote, and it does
//! so from the hard state of a completed write.

use std::collections::BTreeMap;

use crate::{
    canary::{Canary, Planted},
    cursor::Term,
    disk_op::{DiskId, DiskWrite, HardState},
    id::Member,
    invariant::{Checked, ensure},
    outbox::Outbox,
    wire::Message,
};

/// The hard state in memory, in pending writes and on the disk.
#[derive(Clone, Hash, Debug)]
pub(super) struct HardStates {
    current: HardState,
    pending: BTreeMap<DiskId, HardState>,
    /// The newest hard state that is known to be durable.
    durable: HardState,
    durable_write: DiskId,
    votes_due: Vec<VoteDue>,
}

/// A vote that waits for its write.
#[derive(Clone, Hash, Debug)]
struct VoteDue {
    write: DiskId,
    to: Member,
    term: Term,
}

impl HardStates {
    pub(super) fn recovered(hard_state: HardState) -> Self {
        Self {
            current: hard_state,
            pending: BTreeMap::new(),
            durable: hard_state,
            durable_write: DiskId(0),
            votes_due: Vec::new(),
        }
    }

    pub(super) fn current(&self) -> HardState {
        self.current
    }

    pub(super) fn term(&self) -> Term {
        self.current.term
    }

    pub(super) fn voted_for(&self) -> Option<Member> {
        self.current.voted_for
    }

    pub(super) fn is_term_durable(&self) -> bool {
        self.durable.term == self.current.term
    }

    pub(super) fn is_writing(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Returns true if `id` is a pending write of the hard state.
    pub(super) fn awaits(&self, id: DiskId) -> bool {
        self.pending.contains_key(&id)
    }

    /// Enters `term` without a vote, if it is higher than the current one.
    pub(super) fn adopt_term(&mut self, term: Term, planted: Planted, out: &mut Outbox) {
        if term <= self.current.term {
            return;
        }
        self.current = HardState {
            term,
            voted_for: None,
        };
        if planted.has(Canary::TermNotWritten) {
            self.durable = self.current;
        } else {
            self.write(out);
        }
    }

    /// Enters `term` as a candidate.
    pub(super) fn vote_for_self(&mut self, term: Term, me: Member, out: &mut Outbox) {
        self.current = HardState {
            term,
            voted_for: Some(me),
        };
        self.write(out);
    }

    /// Gives the vote of the current term to `candidate`. [`Self::flush_votes`] sends the response.
    pub(super) fn grant_vote(&mut self, candidate: Member, out: &mut Outbox) {
        let write = if self.current.voted_for == Some(candidate) {
            // This is a repeated request. The write that records the vote may still be pending.
            out.mark("raft.vote_asked_for_again");
            let newest = self.pending.keys().next_back();
            newest.copied().unwrap_or(self.durable_write)
        } else {
            self.current.voted_for = Some(candidate);
            self.write(out)
        };
        self.votes_due.push(VoteDue {
            write,
            to: candidate,
            term: self.current.term,
        });
    }

    /// Ends the write `id`. Returns its hard state, unless a later write has completed before.
    pub(super) fn on_written(&mut self, id: DiskId) -> Option<HardState> {
        let written = self.pending.remove(&id)?;
        if id < self.durable_write {
            return None;
        }
        self.durable = written;
        self.durable_write = id;
        Some(written)
    }

    /// Sends the votes that are durable, and drops those of earlier terms.
    pub(super) fn flush_votes(&mut self, planted: Planted, out: &mut Outbox) {
        let grant = |term| Message::Voted {
            term,
            granted: true,
        };
        self.votes_due.retain(|due| {
            if planted.has(Canary::VoteBeforeSync) {
                out.send(due.to, grant(self.current.term));
                return false;
            }
            if due.write > self.durable_write {
                return true;
            }
            if self.durable == self.current
                && self.durable.term == due.term
                && self.durable.voted_for == Some(due.to)
            {
                out.send(due.to, grant(self.durable.term));
            }
            false
        });
    }

    pub(super) fn check_invariants(&self) -> Checked {
        let newest = match self.pending.last_key_value() {
            Some((id, pending)) if *id >= self.durable_write => pending,
            _ => &self.durable,
        };
        ensure(
            *newest == self.current,
            "the newest write has the current hard state",
        )?;
        ensure(
            self.durable.term <= self.current.term,
            "the term never decreases",
        )?;
        let has_voted = self.is_term_durable() && self.durable.voted_for.is_some();
        ensure(
            !has_voted || self.durable == self.current,
            "a vote stands for its whole term",
        )
    }

    fn write(&mut self, out: &mut Outbox) -> DiskId {
        let id = match out.disk.last_mut() {
            // A new term and the vote in it share one write.
            Some((id, DiskWrite::Ballot(last))) => {
                *last = self.current;
                *id
            }
            _ => out.write(DiskWrite::Ballot(self.current)),
        };
        self.pending.insert(id, self.current);
        id
    }
}
