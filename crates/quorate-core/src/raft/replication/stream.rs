//! The follower's end of a replication stream: the facts that its next ack may state.
//!
//! The stream is not part of the follower's role, because it outlasts a pre-vote. The leader still
//! knows the match index then, and would not probe again before the next write.

use super::Stream;
use crate::{
    cursor::{Index, Term},
    id::Member,
    invariant::{Checked, ensure},
    limits,
    raft::Raft,
};

/// The state of the stream from the leader to this peer.
#[derive(Clone, Hash, Debug, Default)]
pub(in crate::raft) struct FollowerStream {
    open: Option<OpenStream>,
    /// The last index that is known to match the leader's log. A parent's entries raise it even
    /// while no stream is open.
    matched: Index,
    /// The leader's commit index at the start of the latest stream, or in its latest `Behind`.
    catch_up_target: Option<Index>,
    is_ack_due: bool,
}

#[derive(Clone, Copy, Hash, Debug)]
struct OpenStream {
    id: u64,
    term: Term,
    /// The leader that has started the stream, even if it has been silent since.
    leader: Member,
    /// The highest read sequence that the leader has sent.
    read_seen: u64,
}

impl FollowerStream {
    pub(in crate::raft) fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Returns the id for a message, in which 0 stands for no stream.
    pub(in crate::raft) fn id(&self) -> u64 {
        self.open.map_or(0, |open| open.id)
    }

    pub(super) fn leader(&self) -> Option<Member> {
        self.open.map(|open| open.leader)
    }

    pub(super) fn read_seen(&self) -> u64 {
        self.open.map_or(0, |open| open.read_seen)
    }

    pub(in crate::raft) fn matched(&self) -> Index {
        self.matched
    }

    pub(in crate::raft) fn catch_up_target(&self) -> Option<Index> {
        self.catch_up_target
    }

    pub(in crate::raft) fn is_ack_due(&self) -> bool {
        self.is_ack_due
    }

    /// Starts a stream. The match stays if the previous stream had the same leader and term,
    /// because a leader never replaces its entries.
    pub(super) fn start(&mut self, Stream { term, id }: Stream, leader: Member) {
        if (self.open).is_none_or(|open| (open.term, open.leader) != (term, leader)) {
            self.matched = Index(0);
        }
        self.open = (id != 0).then_some(OpenStream {
            id,
            term,
            leader,
            read_seen: 0,
        });
        self.catch_up_target = None;
    }

    pub(in crate::raft) fn end(&mut self) {
        self.open = None;
        self.matched = Index(0);
    }

    /// Records that the log matches the leader's up to `index`.
    pub(in crate::raft) fn extend_match(&mut self, index: Index) {
        self.matched = self.matched.max(index);
    }

    /// Forgets the match after `anchor`, because a snapshot has replaced the log.
    pub(super) fn limit_match(&mut self, anchor: Index) {
        self.matched = self.matched.min(anchor);
    }

    pub(super) fn note_read(&mut self, sequence: u64) {
        if let Some(open) = &mut self.open {
            open.read_seen = open.read_seen.max(sequence);
        }
    }

    /// Takes the leader's commit index as the catch-up target, if it is the first of the stream.
    pub(super) fn note_commit(&mut self, commit: Index) {
        self.catch_up_target.get_or_insert(commit);
    }

    pub(super) fn set_catch_up_target(&mut self, commit: Index) {
        self.catch_up_target = Some(commit);
    }

    pub(in crate::raft) fn request_ack(&mut self) {
        self.is_ack_due = true;
    }

    pub(super) fn on_ack_sent(&mut self) {
        self.is_ack_due = false;
    }
}

impl Raft {
    pub(in crate::raft) fn check_stream(&self) -> Checked {
        let last = self.log.last().index;
        ensure(
            self.stream.matched <= last,
            "only entries of the log match the leader's",
        )?;
        let in_log = self.log.base().index..=last;
        ensure(
            in_log.contains(&self.commit.index()),
            "the commit index is within the log",
        )?;
        if let Some((followed, sender)) = self.leader().zip(self.stream.leader()) {
            ensure(
                self.is_leader() || followed == sender,
                "a follower's stream is from its leader",
            )?;
        }
        ensure(
            self.staged_bytes() <= limits::STAGED_BYTES,
            "the staged entries are within their limit",
        )
    }
}
