//! Log compaction that is driven by disk space.
//!
//! The checkpoint policy alone would let the log outgrow a small volume, and would keep deleted
//! data on the disk until enough new writes arrive. The driver therefore reports the free space
//! ([`crate::PeerInput::FreeSpace`]), and each group applies three rules:
//!
//! | Condition | Action |
//! |---|---|
//! | always | The checkpoint interval and the log retention are at most the *budget*. |
//! | the log is larger than the free space | Compact fully, and throttle writes meanwhile. |
//! | the state has shrunk | Compact fully after a short delay. |
//!
//! The budget is an eighth of the free space plus the group's own log. Each group sees the logs of
//! the other groups as used space, so the groups need no coordination.
//!
//! A start reads the whole log into memory. [`crate::MemberProfile::max_log_bytes`] therefore acts
//! like a volume of twice that size, on which writes are throttled once the log fills half.
//!
//! A *full compaction* drops the log up to the index that was applied when the compaction began.
//! The log is cut only to what two checkpoints cover, so a full compaction writes two. In an idle
//! group both have the same cursor.
//!
//! Writes are throttled because the record that shortens the log is queued after all earlier
//! appends. An append that does not fit would block that record, and with it the way out.

use std::time::Duration;

use super::Group;
use crate::{cursor::Index, outbox::Outbox, profile::CheckpointPolicy, raft::Raft, time::Time};

/// The smallest budget. A checkpoint for fewer bytes of log would cost more space than it frees.
const MIN_BUDGET: u64 = 64 << 10;

/// Budgets of log that slow followers and live snapshots may pin. The value must stay below 4,
/// or a pinned log could be larger than the free space and throttle writes for ever.
const PINNED_BUDGETS: u64 = 3;

/// Bytes that deletes must free to start a compaction: one log segment of the default size.
const MIN_SHRINK: u64 = 4 << 20;

/// The delay between a shrink and its compaction, so that a burst of deletes is compacted once.
const SHRINK_DELAY: Duration = Duration::from_secs(3);

/// Failed checkpoints in a row after which a peer stops throttling. Checkpoints that keep failing
/// free nothing, and the remaining space is better used for writes.
const THROTTLED_FAILURES: u32 = 3;

/// The space-driven compaction state of one group.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct Compaction {
    /// The index up to which the latest full compaction drops the log.
    pub(super) target: Index,
    /// The largest size of the state since the latest full compaction.
    peak_bytes: u64,
    /// When to compact because the state has shrunk.
    pub(super) shrink_at: Option<Time>,
    /// When to evict the next slice of a long log.
    pub(super) evict_at: Option<Time>,
}

impl Group {
    /// Returns the free space for the log, if the peer has a disk.
    fn log_space(&self) -> Option<u64> {
        let free = self.free_space?;
        let Some(limit) = self.directory.own.max_log_bytes else {
            return Some(free);
        };
        Some(free.min(limit.saturating_mul(2).saturating_sub(self.log_bytes())))
    }

    /// Returns the limit on the checkpoint interval and on the log retention, in bytes.
    pub(super) fn log_budget(&self) -> u64 {
        self.log_space().map_or(u64::MAX, |free| {
            (free.saturating_add(self.log_bytes()) / 8).max(MIN_BUDGET)
        })
    }

    /// Returns how many bytes of log slow followers and live snapshots may pin.
    pub(super) fn pinned_log_budget(&self) -> u64 {
        self.log_budget().saturating_mul(PINNED_BUDGETS)
    }

    /// Returns true while a full compaction needs another checkpoint.
    pub(super) fn is_compacting(&self) -> bool {
        self.checkpoints.kept()[0].index < self.checkpoints.compaction.target
    }

    /// Starts or schedules a full compaction if the disk or the state calls for one.
    pub(super) fn plan_compaction(&mut self, now: Time, out: &mut Outbox) {
        if self.free_space.is_none() {
            return;
        }
        let peak = &mut self.checkpoints.compaction.peak_bytes;
        *peak = self.applier.bytes.max(*peak);
        if !self.checkpoints_automatically() {
            return;
        }
        if self.is_low_on_space() && !self.is_compacting() {
            self.start_compaction(out);
        }
        if self.checkpoints.compaction.shrink_at.is_none() && self.has_shrunk() {
            self.checkpoints.compaction.shrink_at = Some(now.after(SHRINK_DELAY));
        }
    }

    /// Starts the compaction that was scheduled after a shrink, unless the state has grown back.
    pub(super) fn tick_compaction(&mut self, now: Time, out: &mut Outbox) {
        // The group evicts when it settles.
        self.checkpoints.compaction.evict_at = None;
        let due = self
            .checkpoints
            .compaction
            .shrink_at
            .take_if(|at| *at <= now);
        if due.is_some() && self.has_shrunk() {
            self.start_compaction(out);
        }
    }

    /// Turns a requested checkpoint into a full compaction if that would free space. A manual
    /// policy has no other way to start one.
    pub(super) fn compact_on_request(&mut self, out: &mut Outbox) {
        if self.is_low_on_space() || self.has_shrunk() {
            self.start_compaction(out);
        }
    }

    /// Tells Raft how much may be appended to the log.
    pub(super) fn throttle_appends(&mut self) {
        let Some(free) = self.log_space() else {
            return;
        };
        let hopeful = self.checkpoints.failures() < THROTTLED_FAILURES;
        let helps = if self.raft.as_ref().is_some_and(Raft::is_leader) {
            self.checkpoints_automatically()
                && hopeful
                && self.history.has_begun()
                && !self.is_diverged()
                && !self.applier.is_stuck()
        } else {
            // A follower may need a new entry before it can commit, apply and compact the old
            // ones. So a follower waits only for a checkpoint that is being written or retried.
            self.checkpoints.is_writing() || (hopeful && self.checkpoints.awaits_retry())
        };
        let throttled = helps && self.is_low_on_space();
        let is_disk_the_limit = self.free_space == Some(free);
        let has_failed = self.checkpoints.failures() > 0;
        if let Some(raft) = &mut self.raft {
            raft.set_compaction_blocked(throttled && is_disk_the_limit && has_failed);
            raft.limit_appends(if throttled { 0 } else { (free / 4).max(1) });
        }
    }

    /// Returns true if the policy lets this peer write checkpoints that nobody asked for.
    pub(super) fn checkpoints_automatically(&self) -> bool {
        let policy = self.profile.checkpoints;
        policy.is_some_and(|policy| !policy.only_restored && policy != CheckpointPolicy::default())
    }

    pub(super) fn start_compaction(&mut self, out: &mut Outbox) {
        let index = self.applier.handed().index;
        let base = self.raft.as_ref().map(|raft| raft.stored_base().index);
        self.checkpoints.compaction.peak_bytes = self.applier.bytes;
        if base.is_some_and(|base| base < index) && self.checkpoints.compaction.target < index {
            out.mark("checkpoint.full_compaction");
            self.checkpoints.compaction.target = index;
        }
    }

    fn is_low_on_space(&self) -> bool {
        let exceeds = |free: u64| self.log_bytes() > free.max((PINNED_BUDGETS + 1) * MIN_BUDGET);
        self.log_space().is_some_and(exceeds)
    }

    fn has_shrunk(&self) -> bool {
        let peak = self.checkpoints.compaction.peak_bytes;
        let threshold = MIN_SHRINK.min(self.log_budget()).max(peak / 8);
        peak.saturating_sub(self.applier.bytes) >= threshold
    }

    /// Returns about how many bytes the entries in the log take, including evicted ones.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.raft.as_ref().map_or(0, Raft::stored_bytes)
    }
}
