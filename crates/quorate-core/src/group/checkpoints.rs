//! Checkpoint scheduling, which decides how far the log can be compacted (Raft, section 7).
//!
//! A peer with a disk rebuilds its state at each start, from the latest checkpoint and the log
//! after it. Checkpoints therefore keep both the log and the start short.
//!
//! One checkpoint is written at a time. The state is forked at a cursor and keeps applying entries
//! while the fork is written. The rules:
//!
//! - The log is retained from the older of the two latest checkpoints. If the latest is corrupt,
//!   the older one and the log give the same state.
//! - The limit in bytes grows with the cost of the latest checkpoint. Scattered writes make each
//!   checkpoint rewrite the whole state, so with a fixed limit the disk traffic per write would
//!   grow with the state. Appends keep the short limit, and with it a short log.
//! - With a large state, each voter has slightly different limits. The voters then rarely write at
//!   the same time, and the quorum hides the one that does.
//! - A request times out on the driver's silence, because its duration grows with the state.
//! - A checkpoint counts only once it is reported durable.
//! - An install cancels the checkpoint in progress. The installed state is itself checkpointed
//!   before the install is answered, because the log now starts after it.
//! - If a start skipped a corrupt checkpoint, a new one is written as soon as the state reaches its
//!   cursor, even in an idle group. Until then one of the two checkpoints is missing.
//!
//! Failure cases:
//!
//! - A write fails, usually for lack of space. The log keeps growing, and the write is retried
//!   later.
//! - The driver finds damage. Checkpoints share their files, so none counts any more, and the log
//!   stays until new ones cover it. The first is written at once, whatever the policy.
//! - A crash during a write leaves the earlier checkpoints intact.
//! - A checkpoint is ahead of the log at a start, because the state may apply committed entries
//!   before they are durable locally. The log then starts after that checkpoint.

use std::time::Duration;

use super::{Group, compaction::Compaction};
use crate::{
    canary::Canary,
    client::{Reply, RequestId},
    cursor::{Cursor, Index},
    event::GroupEvent,
    limits,
    outbox::Outbox,
    profile::CheckpointPolicy,
    raft::Raft,
    scrub::Scrub,
    state_op::{Restored, StateOp},
    time::{Now, Time},
};

/// The first delay before a failed checkpoint is retried. The delay doubles with each failure.
///
/// On an almost full disk, each attempt uses space that the log needs.
const RETRY: Duration = Duration::from_secs(1);

/// The most doublings of [`RETRY`], which give about a minute.
const DOUBLINGS: u32 = 6;

/// The size of a state from which the voters stagger their checkpoints. A smaller one is written
/// within a few slices.
const STAGGERED_STATE: u64 = 16 << 20;

/// Each rank among the voters lowers the limits by one part in this many.
const STAGGER_PARTS: u64 = 32;

/// The poison reason when the log contradicts the checkpoint.
const CHECKPOINT: &str = "this leader's log contradicts its own checkpoint";

/// The checkpoints of one group.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct Checkpoints {
    /// The cursors of the two latest checkpoints, older first. Zero means no checkpoint.
    kept: [Cursor; 2],
    /// The cursor of the checkpoint that is being written.
    writing: Option<Cursor>,
    /// The time and the applier's byte count when the last checkpoint, or the state, was started.
    since: (Time, u64),
    /// The bytes that the latest checkpoint has written, if the driver reports them.
    cost: u64,
    /// When to retry after a failed checkpoint.
    retry_at: Option<Time>,
    /// The number of consecutive failed checkpoints.
    given_up: u32,
    asked: Vec<Asked>,
    /// The index from which a checkpoint is due regardless of the policy's limits. It is set if a
    /// checkpoint is corrupt or has failed, or if the log pins shared disk space and is too large
    /// to rewrite.
    wanted: Option<Index>,
    /// Whether requests wait for the driver's verification.
    is_scrubbing: bool,
    repair: Option<Repair>,
    pub(super) compaction: Compaction,
}

/// The stage of the checkpoint that replaces damaged ones.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Repair {
    Due,
    Writing,
}

/// A client that waits for a checkpoint.
#[derive(Clone, Copy, Hash, Debug)]
struct Asked {
    request: RequestId,
    deadline: Time,
    /// How long the request waits after each sign of progress.
    timeout: Duration,
    /// The applied index at the time of the request.
    applied: Index,
}

/// Returns the limit of the voter with this rank. The ranks repeat, so that no voter writes much
/// more often than the policy says.
fn staggered(limit: u64, rank: u64) -> u64 {
    limit - limit / STAGGER_PARTS * (rank % 5)
}

impl Checkpoints {
    /// Returns the cursors of the two latest checkpoints, older first.
    pub(crate) fn kept(&self) -> [Cursor; 2] {
        self.kept
    }

    /// Returns the indexes of the two latest checkpoints, and of the one that is being written.
    pub(super) fn indexes(&self) -> [Index; 3] {
        let [older, latest] = self.kept;
        [older, latest, self.writing.unwrap_or(latest)].map(|cursor| cursor.index)
    }

    /// Returns true while a checkpoint is being written.
    pub(super) fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// Returns true while a client waits for a checkpoint.
    pub(super) fn is_awaited(&self) -> bool {
        !self.asked.is_empty()
    }

    /// Returns true during the backoff after a failed checkpoint.
    pub(super) fn awaits_retry(&self) -> bool {
        self.retry_at.is_some()
    }

    /// Returns how many checkpoints in a row could not be written.
    pub(super) fn failures(&self) -> u32 {
        self.given_up
    }

    /// Resets the checkpoints when the history or its state is discarded. Requests keep waiting.
    pub(super) fn forget(&mut self) {
        *self = Self {
            asked: std::mem::take(&mut self.asked),
            ..Self::default()
        };
    }

    /// Answers all pending requests with `Closed`.
    pub(super) fn close(&mut self, out: &mut Outbox) {
        for asked in self.asked.drain(..) {
            out.reply(asked.request, Reply::Closed);
        }
    }

    fn is_due(
        &self,
        policy: CheckpointPolicy,
        now: Time,
        handed: Index,
        handed_bytes: u64,
    ) -> bool {
        let reached = |limit: Option<u64>, has: u64| limit.is_some_and(|limit| has >= limit);
        let entries = handed.since(self.kept[1].index);
        let bytes = handed_bytes.saturating_sub(self.since.1);
        let late = |interval| now >= self.since.0.after(interval);
        let reaches = self.wanted.is_some_and(|from| handed >= from);
        let wanted = reaches && !policy.only_restored;
        !self.asked.is_empty()
            || wanted
            || self.repair.is_some()
            || reached(policy.entries, entries)
            || reached(policy.bytes, bytes)
            || policy.interval.is_some_and(late)
    }

    fn restart_timeouts(&mut self, now: Time) {
        for asked in &mut self.asked {
            asked.deadline = now.after(asked.timeout);
        }
    }

    /// Fails the requests that have seen no progress for their timeouts.
    fn expire(&mut self, now: Time, out: &mut Outbox) {
        self.asked.retain(|asked| {
            let waits = asked.deadline > now;
            if !waits {
                out.reply(asked.request, Reply::Unavailable);
            }
            waits
        });
    }

    fn are_trusted(&self) -> bool {
        !self.is_scrubbing && self.repair.is_none()
    }

    /// Clears `wanted` if the checkpoint at `index`, durable or in progress, satisfies it.
    fn reach(&mut self, index: Index) {
        self.wanted = self.wanted.filter(|from| *from > index);
    }

    /// Answers the requests that the checkpoint at `anchor` covers, with its success or failure.
    fn answer(&mut self, kept: bool, anchor: Cursor, out: &mut Outbox) {
        if kept && !self.are_trusted() {
            return;
        }
        self.asked.retain(|asked| {
            let answered = asked.applied <= anchor.index;
            if answered {
                let reply = match kept {
                    true => Reply::Checkpointed { anchor },
                    false => Reply::Unavailable,
                };
                out.reply(asked.request, reply);
            }
            !answered
        });
    }
}

impl Group {
    /// Returns true while the replica is loading its checkpoint, so the applied index is unknown.
    pub(super) fn awaits_checkpoint(&self) -> bool {
        self.profile.checkpoints.is_some() && !self.history.has_begun()
    }

    /// Handles a client's request for a checkpoint.
    pub(super) fn ask_for_checkpoint(
        &mut self,
        now: Time,
        request: RequestId,
        deadline: Time,
        out: &mut Outbox,
    ) {
        let applied = self.applier.applied.index.max(Index(1));
        let anchor = self.checkpoints.kept[1];
        let policy = self.profile.checkpoints;
        if policy.is_none_or(|policy| policy.only_restored) {
            return out.reply(request, Reply::Unavailable);
        }
        if self.is_poisoned() {
            return out.reply(request, Reply::Closed);
        }
        self.compact_on_request(out);
        if anchor.index >= applied && self.checkpoints.are_trusted() {
            out.reply(request, Reply::Checkpointed { anchor });
        } else if self.checkpoints.asked.len() >= limits::ADMIN_REQUESTS {
            out.reply(request, Reply::Busy);
        } else {
            // Retry at once, because the operator may have freed space.
            self.checkpoints.retry_at = None;
            self.checkpoints.asked.push(Asked {
                request,
                deadline,
                timeout: deadline.since(now),
                applied,
            });
        }
    }

    pub(crate) fn on_scrub(&mut self, now: Time, scrub: Scrub, out: &mut Outbox) {
        let checkpoints = &mut self.checkpoints;
        match scrub {
            Scrub::Started => checkpoints.is_scrubbing = true,
            Scrub::FoundDamage => {
                checkpoints.kept = [Cursor::ZERO; 2];
                checkpoints.repair = Some(Repair::Due);
            }
            Scrub::Advanced => checkpoints.restart_timeouts(now),
            Scrub::Finished => {
                checkpoints.is_scrubbing = false;
                checkpoints.answer(true, checkpoints.kept[1], out);
            }
        }
    }

    /// Requests a checkpoint as soon as possible, so that the log can be compacted.
    pub(crate) fn want_checkpoint(&mut self, out: &mut Outbox) {
        out.mark("checkpoint.wanted_for_a_long_log");
        self.checkpoints.wanted = Some(Index(0));
        if self.raft.as_ref().is_some_and(Raft::has_evicted) {
            // Such a log cannot be copied, and an idle group would write no second checkpoint.
            self.start_compaction(out);
        }
    }

    /// Requests a checkpoint for when the state reaches the index of one that was skipped at
    /// startup.
    pub(super) fn replace_checkpoint(&mut self, stepped_over: Index, out: &mut Outbox) {
        if stepped_over > Index(0) {
            out.mark("checkpoint.wanted_for_a_damaged_one");
            self.checkpoints.wanted = Some(stepped_over);
        }
    }

    pub(crate) fn note_checkpoint_cost(&mut self, bytes: u64) {
        self.checkpoints.cost = bytes;
    }

    /// Returns the bytes of entries that pay for the latest checkpoint. A start reads two such
    /// intervals into memory, which must fit into the room that the state leaves in its quota.
    fn proportional_interval(&self) -> u64 {
        let quota = self.directory.own.max_state_bytes.unwrap_or(u64::MAX);
        let room = quota.saturating_sub(self.applier.bytes);
        let quarters = if self.evicts_entries() { 3 } else { 2 };
        (self.checkpoints.cost.saturating_mul(quarters) / 4).min(room / 2)
    }

    /// Returns the number of [`STAGGER_PARTS`] by which this peer lowers its limits.
    fn stagger_rank(&self) -> u64 {
        let raft = self.raft.as_ref();
        let Some(raft) = raft.filter(|_| self.applier.bytes >= STAGGERED_STATE) else {
            return 0;
        };
        let mut voters = raft.configuration().1.voters.iter();
        voters.position(|voter| *voter == self.me).unwrap_or(0) as u64
    }

    /// Starts a checkpoint if one is due.
    pub(super) fn maybe_checkpoint(&mut self, now: Now, out: &mut Outbox) {
        let Some(mut policy) = self.profile.checkpoints else {
            return;
        };
        let (anchor, bytes) = (self.applier.handed(), self.applier.bytes_handed());
        if !self.may_checkpoint() {
            return;
        }
        policy.bytes = policy.bytes.map(|it| it.max(self.proportional_interval()));
        let rank = self.stagger_rank();
        policy.bytes = policy.bytes.map(|limit| staggered(limit, rank));
        policy.entries = policy.entries.map(|limit| staggered(limit, rank));
        let over_budget = bytes.saturating_sub(self.checkpoints.since.1) >= self.log_budget();
        let due = self
            .checkpoints
            .is_due(policy, now.time, anchor.index, bytes)
            || self.is_compacting()
            || (over_budget && self.checkpoints_automatically());
        if !due {
            return;
        }
        self.checkpoints.writing = Some(anchor);
        self.checkpoints.repair = self.checkpoints.repair.and(Some(Repair::Writing));
        self.checkpoints.reach(anchor.index);
        self.checkpoints.since = (now.time, bytes);
        out.state.push(StateOp::Checkpoint { anchor });
        if self.planted.has(Canary::PrunedBeforeKept) {
            self.checkpoints.kept = [anchor; 2];
        }
    }

    /// Returns true if a new checkpoint would be useful and can be started now.
    fn may_checkpoint(&self) -> bool {
        let Checkpoints {
            kept,
            writing,
            retry_at,
            repair,
            ..
        } = &self.checkpoints;
        let handed = self.applier.handed();
        let may_repeat = self.is_compacting() || (repair.is_some() && handed > Cursor::ZERO);
        self.history.has_begun()
            && writing.is_none()
            && retry_at.is_none()
            && (handed.index > kept[1].index || (handed == kept[1] && may_repeat))
            && !self.state_sync.is_installing()
            && !self.is_diverged()
            && !self.is_poisoned()
    }

    /// Returns when [`Self::tick_checkpoints`] is due.
    pub(super) fn checkpoint_deadline(&self) -> Time {
        let Some(policy) = self.profile.checkpoints else {
            return Time::NEVER;
        };
        let checkpoints = &self.checkpoints;
        let interval = policy.interval.filter(|_| self.may_checkpoint());
        let due = interval.map(|interval| checkpoints.since.0.after(interval));
        let deadlines = checkpoints.asked.iter().map(|asked| asked.deadline);
        let Compaction {
            shrink_at,
            evict_at,
            ..
        } = checkpoints.compaction;
        let timers = [due, checkpoints.retry_at, shrink_at, evict_at];
        let first = deadlines.chain(timers.into_iter().flatten()).min();
        first.unwrap_or(Time::NEVER)
    }

    /// Ends the retry delay and expires requests. A due checkpoint starts when the group settles.
    pub(super) fn tick_checkpoints(&mut self, now: Time, out: &mut Outbox) {
        let checkpoints = &mut self.checkpoints;
        checkpoints.retry_at = checkpoints.retry_at.filter(|at| *at > now);
        checkpoints.expire(now, out);
    }

    /// Handles a completed or failed checkpoint.
    pub(super) fn on_checkpointed(
        &mut self,
        now: Now,
        anchor: Cursor,
        kept: bool,
        out: &mut Outbox,
    ) {
        let is_automatic = self.checkpoints_automatically();
        let checkpoints = &mut self.checkpoints;
        let is_repair = checkpoints.repair == Some(Repair::Writing);
        if kept
            && (anchor == checkpoints.kept[1] || is_repair)
            && checkpoints.writing != Some(anchor)
        {
            // The driver found no space for a new checkpoint and has duplicated the latest one.
            out.mark("checkpoint.duplicated");
            checkpoints.kept = [anchor; 2];
            checkpoints.repair = None;
            checkpoints.given_up = 0;
            checkpoints.compaction.target = checkpoints.compaction.target.max(anchor.index);
            return self.compact_log(out);
        }
        if checkpoints.writing != Some(anchor) {
            out.mark("checkpoint.passed_over");
            return;
        }
        checkpoints.writing = None;
        if kept && checkpoints.repair == Some(Repair::Due) {
            // This checkpoint began before the damage was found, and may share it.
            return;
        }
        if kept {
            out.mark("checkpoint.kept");
            checkpoints.repair = None;
            checkpoints.kept = [checkpoints.kept[1], anchor];
            checkpoints.given_up = 0;
            out.event(GroupEvent::Checkpointed { anchor });
            if let Some(raft) = &mut self.raft {
                raft.force_compaction_check();
            }
        } else {
            out.mark("checkpoint.given_up");
            let wait = RETRY * 2_u32.pow(checkpoints.given_up.min(DOUBLINGS));
            checkpoints.given_up = checkpoints.given_up.saturating_add(1);
            checkpoints.retry_at = Some(now.time.after(wait));
            if is_automatic {
                // The attempt has reset the policy's limits, which an idle group never reaches.
                checkpoints.wanted = Some(Index(0));
            }
        }
        checkpoints.answer(kept, anchor, out);
        self.compact_log(out);
    }

    /// Records a loaded checkpoint or an installed snapshot as the only checkpoint, if checkpoints
    /// are enabled.
    pub(super) fn on_checkpoint_durable(&mut self, now: Now, anchor: Cursor, out: &mut Outbox) {
        if self.profile.checkpoints.is_some() {
            let checkpoints = &mut self.checkpoints;
            checkpoints.writing = None;
            checkpoints.kept = [Cursor::ZERO, anchor];
            checkpoints.repair = checkpoints.repair.and(Some(Repair::Due));
            checkpoints.compaction = Compaction::default();
            checkpoints.reach(anchor.index);
            checkpoints.since = (now.time, self.applier.bytes_handed());
            checkpoints.answer(true, anchor, out);
        }
    }

    /// Handles the replica's report that it has loaded a checkpoint or started empty.
    pub(super) fn on_begun(&mut self, now: Now, restored: Option<Box<Restored>>, out: &mut Outbox) {
        self.history.on_begun();
        self.checkpoints.since.0 = now.time;
        let (Some(restored), Some(raft)) = (restored, &mut self.raft) else {
            return;
        };
        let anchor = restored.anchor;
        if !raft.resume(now.time, anchor, &restored.configuration, out) {
            raft.poison(CHECKPOINT, out);
            return;
        }
        out.mark("checkpoint.taken_up");
        // No requester waits for the markers up to this index any more.
        let commit = raft.commit();
        self.state_sync.started_at(commit);
        // The cost is not stored. Without it, the replay after a restart would rewrite the state.
        self.checkpoints.cost = restored.bytes;
        self.on_checkpoint_durable(now, anchor, out);
        self.stand_at(now, *restored, out);
    }

    /// Compacts the log. Retains the configured amount of applied entries, and the entries that
    /// checkpoints, live snapshots, other peers' sessions and slow followers still need.
    pub(crate) fn compact_log(&mut self, out: &mut Outbox) {
        if self.is_poisoned() || self.profile.needs_whole_log() {
            return;
        }
        let applied = self.applier.applied;
        let pins = !self.planted.has(Canary::TailPruned);
        let most = if self.profile.keep_log {
            let trusted = self.planted.has(Canary::LatestCheckpointTrusted);
            self.checkpoints.kept[usize::from(trusted)].index
        } else {
            applied.index
        };
        let (retained, mut pinned) = (self.log_budget(), self.pinned_log_budget());
        if !self.evicts_entries() {
            pinned = pinned.min(self.memory.pinned_log_bytes());
        }
        let Some(raft) = &mut self.raft else {
            return;
        };
        raft.limit_retention(retained, pinned, self.checkpoints.compaction.target);
        let served_after = self.state_sync.served_after(raft.readable_base().index);
        raft.compact_log(applied, served_after.filter(|_| pins), most, out);
        self.history.forget_markers(raft.log().base().index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_times_out_on_silence_only() {
        let at = |seconds| Time(0).after(Duration::from_secs(seconds));
        let (mut checkpoints, mut out) = (Checkpoints::default(), Outbox::default());
        checkpoints.asked.push(Asked {
            request: RequestId(1),
            deadline: at(5),
            timeout: Duration::from_secs(5),
            applied: Index(1),
        });
        for second in [4, 8, 12] {
            checkpoints.expire(at(second), &mut out);
            assert!(checkpoints.is_awaited());
            checkpoints.restart_timeouts(at(second));
        }
        checkpoints.expire(at(17), &mut out);
        assert!(!checkpoints.is_awaited());
    }
}
