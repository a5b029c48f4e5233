//! The comparison of a learner's relayed entries with the leader's, before its promotion.
//!
//! A voter's log decides elections and is copied to others, so it must not rest on a learner's
//! word. The leader sends the hash of one slice per round trip. Entries that either side has
//! compacted are part of the state, which the comparison of digests covers.

use super::super::{Raft, log::Log, replication::delegate::hash};
use super::Unchecked;
use crate::{
    cursor::{Cursor, Index},
    entries::Entries,
    id::{Digest, Member},
    outbox::Outbox,
    time::Time,
    wire::{Capabilities, TreeMessage},
};

/// The bytes of one slice, which both sides hash within a few milliseconds.
const SLICE_BYTES: usize = 4 << 20;

impl Raft {
    /// Returns the part of the local log that must be checked before this peer votes.
    pub(super) fn unchecked_range(&self) -> Option<(Index, Index)> {
        let unchecked = self.tree.unchecked?;
        let after = unchecked.after.max(self.log.base().index);
        let upto = unchecked.upto.min(self.log.last().index);
        (after < upto).then_some((after, upto))
    }

    /// Returns true if the log has unchecked entries, and a parent has sent some since the start.
    pub(crate) fn has_unchecked_entries(&self) -> bool {
        self.tree.has_relayed && self.unchecked_range().is_some()
    }

    /// Returns true if this learner must refuse a vote, because `leader` cannot check its entries.
    pub(in crate::raft) fn refuses_promotion(&self, leader: Member) -> bool {
        self.has_unchecked_entries()
            && self
                .peers
                .lacks(leader.peer, Capabilities::REPLICATION_TREE)
    }

    /// On the leader: sends a learner that is to be promoted the hash of its next unchecked slice.
    pub(super) fn send_check(&mut self, now: Time, member: Member, out: &mut Outbox) {
        let again_at = now.after(self.append_timeout() + self.timeouts.round_trip_to(member));
        let Some(progress) = self.role.progress_mut(member) else {
            return;
        };
        let Some((after, upto)) = progress.branch.due_check(now) else {
            return;
        };
        let after = after.max(self.log.base().index);
        let term = self.log.term_at(after);
        let is_matched = progress.is_replicating() && after <= progress.matched();
        let Some(term) = term.filter(|_| is_matched) else {
            return;
        };
        let count = upto.min(progress.matched()).since(after);
        let previous = Cursor::new(term, after);
        let entries = slice(&self.log, after, count);
        progress.branch.check_at = again_at;
        let check = TreeMessage::Check {
            stream_id: progress.stream_id(),
            previous,
            last: Index(after.0 + entries.len() as u64),
            hash: hash(previous, &entries),
        };
        out.tree(member, check);
    }

    /// Compares the local entries after `previous`, up to `last`, with the leader's hash.
    pub(super) fn on_check(
        &mut self,
        previous: Cursor,
        last: Index,
        expected: Digest,
        out: &mut Outbox,
    ) {
        self.tree.ask_for_status();
        let is_held = previous.index >= self.log.base().index && last <= self.stream.matched();
        let Some(Unchecked { after, upto }) = self.tree.unchecked.filter(|_| is_held) else {
            return;
        };
        let entries = slice(&self.log, previous.index, last.since(previous.index));
        if !self.log.matches(previous) || hash(previous, &entries) != expected {
            out.mark("tree.check_failed");
            let reason = "this learner's log differs from the leader's, so it must not vote";
            return self.poison(reason, out);
        }
        out.mark("tree.checked");
        let is_done = last >= upto.min(self.log.last().index);
        self.tree.unchecked = (!is_done).then_some(Unchecked {
            after: after.max(last),
            upto,
        });
    }
}

/// Returns one slice of the `count` entries after `after`.
fn slice(log: &Log, after: Index, count: u64) -> Entries {
    match usize::try_from(count).unwrap_or(usize::MAX) {
        0 => Entries::default(),
        count => log.slice(after.next(), count, SLICE_BYTES),
    }
}
