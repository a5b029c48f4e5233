//! The leader's reads of evicted entries for followers that have missed them.
//!
//! The core names one index at a time, and the driver returns the rest of that index's segment. The
//! entries leave as normal appends, so a follower of any release takes them. An evicted entry is
//! committed, so a read stays valid however late it returns.
//!
//! All followers share a few segments, which bounds the memory. A follower causes a read only while
//! its window has room, so each read sends something even if many followers displace each other's
//! segments. If a read fails or hangs, the followers that wait for it restore a snapshot.
//!
//! Rejected alternative: delegated appends. The leader would read the entries to hash them, and the
//! provider would read them again.

use std::collections::VecDeque;

use super::progress::Progress;
use crate::{
    cursor::Index,
    entries::{Entries, LogEntries},
    limits,
    outbox::Outbox,
    raft::Raft,
    time::Time,
};

/// The evicted entries that a leader has read back.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct ReadCache {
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
    /// About how many bytes of the state have changed after `after`.
    changed_bytes: Option<u64>,
}

impl Segment {
    pub(crate) fn new(after: Index, read: Entries, changed_bytes: Option<u64>) -> Self {
        let mut entries = LogEntries::new();
        entries.push(read);
        Self {
            after,
            entries,
            changed_bytes,
        }
    }

    fn continues(&self, after: Index) -> bool {
        after >= self.after && after.since(self.after) < self.entries.len() as u64
    }
}

impl ReadCache {
    /// Returns the entries after `after` for one append of about `bytes`, if they were read.
    pub(super) fn slice(&self, after: Index, bytes: usize) -> Option<Entries> {
        let segment = self.find(after)?;
        let offset = after.since(segment.after) as usize;
        Some(segment.entries.slice(offset, limits::APPEND_ENTRIES, bytes))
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

    /// On the leader: takes the result of a read, and keeps at most `most` of them.
    pub(crate) fn on_segment_read(&mut self, segment: Segment, most: usize, out: &mut Outbox) {
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        out.mark("log.evicted_entries_replayed");
        let cache = &mut leader.read_cache;
        cache.position = segment.after;
        cache.waiting_since = None;
        cache.segments.push_back(segment);
        let excess = cache.segments.len().saturating_sub(most);
        cache.segments.drain(..excess);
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
                let is_sending = segment.continues(progress.next().previous());
                let is_used = |needed: Index| is_sending || segment.continues(needed.previous());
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

    /// Returns about how many bytes of the state have changed after the evicted entry `after`.
    pub(super) fn changed_bytes(&self, after: Index) -> Option<u64> {
        self.role.leader()?.read_cache.find(after)?.changed_bytes
    }

    fn awaited_read(&self, progress: &Progress) -> Option<Index> {
        let after = progress.next().previous();
        let waits = after < self.log.base().index
            && after >= self.readable_base().index
            && !progress.is_probing()
            && progress.is_due(self.log.last().index)
            && self.role.leader()?.read_cache.find(after).is_none();
        waits.then_some(after)
    }
}
