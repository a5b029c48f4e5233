//! A group's part in limiting the memory: it evicts entries, and gives up snapshots.
//!
//! A state that has lost its progress, as after a panic of the machine, starts again at a
//! checkpoint. The entries after that may be evicted. The driver then reads them back for the
//! applier, one slice at a time, and they never return to the log. A peer reads for the replays of
//! others in the same way.
//!
//! If the disk fails such a read, the group does without its evicted entries. A state that needs
//! them restores a snapshot, and a full compaction removes the damage before a restart meets it.

use std::time::Duration;

use super::Group;
use crate::{
    cursor::Index,
    entries::Entries,
    limits,
    memory::MemoryInput,
    outbox::Outbox,
    raft::{Raft, compaction::eviction::EvictionBounds, replication::disk_replay::Segment},
    time::{Now, Time},
};

/// The pause between two slices of a long eviction, which lets the driver do other work.
const EVICTION_PAUSE: Duration = Duration::from_millis(1);

impl Group {
    /// Evicts one slice of the log if it has outgrown its tail, and schedules the next.
    pub(super) fn evict_entries(&mut self, now: Time, out: &mut Outbox) {
        self.checkpoints.compaction.evict_at = None;
        if !self.raft.as_ref().is_some_and(Raft::exceeds_tail) || !self.evicts_entries() {
            return;
        }
        let shares = self.pinned_log_budget().min(self.memory.pinned_log_bytes());
        let base = self.raft.as_ref().map(|raft| raft.log().base().index);
        let bounds = EvictionBounds {
            applied: self.applier.applied.index,
            oldest_anchor: base.and_then(|base| self.state_sync.oldest_anchor(base)),
            pinned_bytes: shares.min(limits::PINNED_BYTES),
            checkpoints: self.checkpoints.indexes(),
        };
        if let Some(raft) = &mut self.raft
            && raft.evict(bounds)
        {
            out.mark("log.evicted");
            self.checkpoints.compaction.evict_at =
                raft.exceeds_tail().then(|| now.after(EVICTION_PAUSE));
            self.compact_log(out);
        }
    }

    pub(super) fn evicts_entries(&self) -> bool {
        self.memory.evicts_entries
            && self.profile.keep_log
            && self
                .profile
                .checkpoints
                .is_some_and(|policy| !policy.only_restored)
            && !self.is_poisoned()
    }

    /// Returns the index after which the applier or another member waits for evicted entries.
    pub(super) fn wanted_entries(&self) -> Option<Index> {
        self.wanted_by_applier()
            .or_else(|| self.state_sync.entry_provider.wanted_entries())
            .or_else(|| self.raft.as_ref()?.wanted_by_followers())
    }

    fn wanted_by_applier(&self) -> Option<Index> {
        let raft = self.raft.as_ref()?;
        let after = self.applier.handed().index;
        let is_evicted = (raft.readable_base().index..raft.log().base().index).contains(&after);
        let is_wanted =
            is_evicted && self.history.has_begun() && !self.applier.has_evicted_entries();
        is_wanted.then_some(after)
    }

    pub(crate) fn on_memory(&mut self, now: Now, input: MemoryInput, out: &mut Outbox) {
        match input {
            MemoryInput::Read {
                genesis,
                after,
                entries,
            } => {
                if self.history.genesis() == Some(genesis) {
                    self.on_read(after, entries, out);
                }
            }
            MemoryInput::Reading(after) => {
                if let Some(raft) = &mut self.raft {
                    raft.hold_evicted(after);
                }
                self.compact_log(out);
            }
            MemoryInput::Shortage => self.drop_oldest_snapshot(out),
        }
        self.follow_up(now, out);
    }

    fn on_read(&mut self, after: Index, entries: Option<Entries>, out: &mut Outbox) {
        let is_wanted = self.wanted_by_applier() == Some(after);
        match (entries, &mut self.raft) {
            (Some(entries), _) if is_wanted => {
                out.mark("log.evicted_entries_applied");
                self.applier.take_evicted_entries(entries);
            }
            (Some(entries), Some(raft)) => {
                out.mark("log.evicted_entries_replayed");
                let (segment, most) = (Segment::new(after, entries), self.memory.cached_segments());
                if !raft.on_segment_read(&segment, most) {
                    (self.state_sync.entry_provider).on_segment_read(&segment, most);
                }
            }
            // A read of earlier entries has only come too late for their files.
            (None, Some(raft)) if after >= raft.readable_base().index => {
                out.mark("log.evicted_entries_unreadable");
                raft.note_unreadable();
                self.start_compaction(out);
            }
            _ => {}
        }
    }

    /// Drops the snapshot even if it is being fetched. A restore keeps what it has received.
    fn drop_oldest_snapshot(&mut self, out: &mut Outbox) {
        let oldest = self.state_sync.anchors().next();
        // A snapshot of the current state takes no memory.
        if let Some(anchor) = oldest.filter(|anchor| *anchor < self.applier.applied) {
            out.mark("provider.snapshot_dropped_for_memory");
            self.state_sync
                .provider
                .forget(anchor, &mut self.state_sync.effects);
        }
    }
}
