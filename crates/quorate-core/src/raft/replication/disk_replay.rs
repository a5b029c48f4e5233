//! Reads of evicted entries for members that have missed them.
//!
//! The core names one index at a time, and the driver returns the rest of that index's segment. An
//! evicted entry is committed, so a read stays valid however late it returns. The leader reads the
//! entries to [delegate](super::delegate) them, or to send them as normal appends. A provider reads
//! them to answer a request.
//!
//! All followers share a few segments, which bounds the memory. A follower causes a read only while
//! its window has room, so each read sends something even if many followers displace each other's
//! segments. If the leader's read fails or hangs, the followers that wait for it restore a
//! snapshot.

use std::collections::VecDeque;

use super::progress::Progress;
use crate::{
    cursor::Index,
    entries::{Entries, LogEntries},
    outbox::Outbox,
    raft::Raft,
    time::Time,
};

/// The evicted entries that a peer has read back.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct ReadCache {
    /// Oldest read first.
    segments: VecDeque<Segment>,
    /// The index of the latest read. Reads go up the log and wrap around, so no follower starves.
    position: Index,
    /// The first heartbeat since the latest read at which a follower waited for one.
    waiting_since: Option<Time>,
}

/// The result of one read.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Segment {
    after: Index,
    entries: LogEntries,
}

impl Segment {
    pub(crate) fn new(after: Index, read: Entries) -> Self {
        let mut entries = LogEntries::new();
        entries.push(read);
        Self { after, entries }
    }

    /// Returns true if the segment has the entry after `after`.
    pub(crate) fn continues(&self, after: Index) -> bool {
        after >= self.after && after.since(self.after) < self.entries.len() as u64
    }
}

impl ReadCache {
    /// Returns up to `count` entries after `after`, of about `bytes`, if they were read.
    pub(crate) fn slice(&self, after: Index, count: usize, bytes: usize) -> Option<Entries> {
        let segment = self.find(after)?;
        let offset = after.since(segment.after) as usize;
        Some(segment.entries.slice(offset, count, bytes))
    }

    /// Adds a segment, and keeps at most `most`.
    pub(crate) fn insert(&mut self, segment: Segment, most: usize) {
        self.position = segment.after;
        self.waiting_since = None;
        self.segments.push_back(segment);
        let excess = self.segments.len().saturating_sub(most);
        self.segments.drain(..excess);
    }

    fn find(&self, after: Index) -> Option<&Segment> {
        self.segments
            .iter()
            .find(|segment| segment.continues(after))
    }
}

impl Raft {
    /// On the leader: returns the index after which a follower waits for evicted entries.
    pub(crate) fn wanted_by_followers(&self) -> Option<Index> {
        let leader = self.role.leader().filter(|_| self.has_evicted())?;
        let wanted = leader
            .followers
            .values()
            .filter_map(|progress| self.awaited_read(progress));
        wanted.min_by_key(|after| (*after <= leader.read_cache.position, *after))
    }

    /// Keeps the result of a read, and at most `most` in all. Returns false unless this peer leads
    /// and a follower waits for the entries.
    pub(crate) fn on_segment_read(&mut self, segment: &Segment, most: usize) -> bool {
        let followers = self
            .role
            .leader()
            .into_iter()
            .flat_map(|it| it.followers.values());
        let mut awaited = followers.filter_map(|progress| self.awaited_read(progress));
        let is_wanted = awaited.any(|after| segment.continues(after));
        drop(awaited);
        if let Some(leader) = self.role.leader_mut().filter(|_| is_wanted) {
            leader.read_cache.insert(segment.clone(), most);
        }
        is_wanted
    }

    /// Returns up to `count` entries after `after`, of about `bytes`, unless they need a read.
    pub(crate) fn entries_at_hand(
        &self,
        after: Index,
        count: usize,
        bytes: usize,
    ) -> Option<Entries> {
        if after >= self.log.base().index {
            Some(self.log.slice(after.next(), count, bytes))
        } else {
            self.role.leader()?.read_cache.slice(after, count, bytes)
        }
    }

    /// On the leader, at each heartbeat: frees the segments that are no longer needed, and gives up
    /// on a read that hangs.
    pub(super) fn tick_disk_replay(&mut self, now: Time, out: &mut Outbox) {
        let is_waiting = self.wanted_by_followers().is_some();
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        let cache = &mut leader.read_cache;
        cache.segments.retain(|segment| {
            leader.followers.values().any(|progress| {
                let end = Index(segment.after.0 + segment.entries.len() as u64);
                let is_used = |needed: Index| needed <= end && segment.after < progress.next();
                progress.needs().is_some_and(is_used)
            })
        });
        let since = cache.waiting_since.unwrap_or(now);
        cache.waiting_since = is_waiting.then_some(since);
        if now.since(since) < self.profile.request_timeout {
            return;
        }
        let members: Vec<_> = leader.followers.keys().copied().collect();
        for member in members {
            let progress = self.role.progress(member);
            if progress.is_some_and(|progress| self.awaited_read(progress).is_some()) {
                out.mark("log.read_timed_out");
                self.leave_behind(now, member, out);
            }
        }
    }

    fn awaited_read(&self, progress: &Progress) -> Option<Index> {
        let after = progress.next().previous();
        let waits = after < self.log.base().index
            && after >= self.readable_base().index
            && !progress.is_probing()
            && (progress.is_due(self.log.last().index) || progress.to_delegate().is_some())
            && self.role.leader()?.read_cache.find(after).is_none();
        waits.then_some(after)
    }
}
