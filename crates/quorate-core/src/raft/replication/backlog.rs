//! The leader's choice between a replay and a snapshot for a follower with a large gap.
//!
//! A replay costs what the gap weighs. A snapshot costs only the changed items on the link, but the
//! follower hashes and rewrites its whole state. The leader chooses the snapshot in these cases:
//!
//! - The gap is larger than the state.
//! - The gap reaches back to the disk, and is larger than half of the state. Applying a byte takes
//!   more CPU time than restoring one. A follower that has just restored is exempt, because rounds
//!   of small values on a thin link may never get below a half.
//! - A replay from the disk turns out to be slow, and most of its writes replace each other.
//!
//! Uncommitted entries never count, because no state contains them.

use std::time::Duration;

use crate::{
    cursor::Index, id::Member, outage::OutageTimer, outbox::Outbox, raft::Raft, time::Time,
};

/// Bytes of entries that are always replayed, because a marker, offers and an install cost
/// something too.
const REPLAY_ALWAYS_BYTES: u64 = 1 << 20;

/// Bytes of state per second that a modest follower compares and writes to a checkpoint.
const RESTORE_RATE: u64 = 50 << 20;

/// The time for which a replay is measured before it is judged, and that a snapshot must save.
const MEASURED: Duration = Duration::from_secs(2);

/// The leader's record of one catch-up. It outlasts links, and ends once the follower is current.
#[derive(Clone, Hash, Debug)]
pub(in crate::raft) struct Backlog {
    /// The base of the log in memory when the follower was told to restore. The follower has
    /// restored once its log reaches this index.
    restores_upto: Option<Index>,
    replay: Option<Replay>,
    outages: OutageTimer,
}

/// The progress of a replay. The entries after `matched` stay in the log, also during outages.
#[derive(Clone, Copy, Hash, Debug)]
struct Replay {
    matched: Index,
    since: Time,
    /// The bytes that were acknowledged since then.
    bytes: u64,
}

impl Backlog {
    fn new(now: Time) -> Self {
        Self {
            restores_upto: None,
            replay: None,
            outages: OutageTimer::new(now),
        }
    }

    /// Returns the first index that the replay still needs.
    pub(super) fn needs(&self) -> Option<Index> {
        self.replay.map(|replay| replay.matched.next())
    }

    /// Stops keeping entries for a follower that has stood still for `grace` longer than its
    /// outages last. Returns true if that has happened now.
    pub(super) fn expire(&mut self, now: Time, grace: Duration) -> bool {
        now >= self.outages.deadline().after(grace) && self.replay.take().is_some()
    }
}

impl Raft {
    /// Updates the record of a follower that has just sent an ack.
    pub(super) fn track_backlog(&mut self, now: Time, member: Member) {
        let base = self.log.base().index;
        let commit = self.commit.index();
        let Some(progress) = self.role.progress_mut(member) else {
            return;
        };
        let matched = progress.matched();
        let replays = progress.is_replicating() || progress.is_delegating();
        let is_restoring = progress.is_restoring();
        let is_sent = progress.next() > commit || progress.is_relayed();
        let is_near = matched >= base && commit.since(matched) <= self.profile.reserve_entries;
        if replays && is_sent && is_near {
            progress.backlog = None;
        } else if is_restoring || (replays && matched < base) {
            progress.backlog.get_or_insert_with(|| Backlog::new(now));
        }
        let Some(backlog) = &mut progress.backlog else {
            return;
        };
        // A follower that only answers heartbeats, as with a hung disk, must not keep the log.
        let has_advanced = backlog.replay.is_none_or(|replay| replay.matched < matched);
        if is_restoring || (replays && has_advanced) {
            let profile = &self.profile;
            (backlog.outages).on_contact(now, profile.election_max, profile.snapshot_ttl);
        }
        if is_restoring {
            if backlog.replay.take().is_some() || backlog.restores_upto.is_none() {
                backlog.restores_upto = Some(base);
            }
        } else if replays {
            let replay = backlog.replay.get_or_insert(Replay {
                matched,
                since: now,
                bytes: 0,
            });
            let evicted = self.compaction.evicted();
            replay.bytes += evicted.bytes_between(&self.log, replay.matched, matched);
            replay.matched = matched;
        }
    }

    /// Returns true if `member` should restore a snapshot instead of replaying the entries after
    /// `matched`.
    pub(super) fn state_is_cheaper(&self, member: Member, matched: Index) -> bool {
        let Some(state_bytes) = self.snapshot_bytes() else {
            return false;
        };
        let restores_upto = self
            .backlog(member)
            .and_then(|backlog| backlog.restores_upto);
        let budget = match restores_upto {
            _ if matched >= self.log.base().index => state_bytes,
            // A new link must not start a replay beside the restore.
            Some(upto) if matched < upto => return true,
            Some(_) => state_bytes,
            None => state_bytes / 2,
        };
        self.gap_bytes(matched) > budget.max(REPLAY_ALWAYS_BYTES)
    }

    /// Returns true if a difference of states would end sooner than the rest of a replay from the
    /// disk, at the rate that this replay has had.
    pub(super) fn difference_is_faster(&self, now: Time, member: Member) -> bool {
        let Some(replay) = self.backlog(member).and_then(|backlog| backlog.replay) else {
            return false;
        };
        let took = now.since(replay.since);
        let sizes = self
            .changed_bytes(replay.matched)
            .zip(self.snapshot_bytes());
        let Some((changed, state_bytes)) = sizes.filter(|_| took >= MEASURED) else {
            return false;
        };
        // The changed bytes are an estimate, and finding the changes takes bytes too.
        let difference = changed
            .saturating_mul(2)
            .saturating_add(REPLAY_ALWAYS_BYTES);
        let saved = self.gap_bytes(replay.matched).saturating_sub(difference);
        let local_work = MEASURED + Duration::from_secs(state_bytes / RESTORE_RATE);
        u128::from(saved) * took.as_millis() > u128::from(replay.bytes) * local_work.as_millis()
    }

    /// Tells a follower to restore a snapshot, although the log has the entries that it needs.
    pub(super) fn leave_behind(&mut self, now: Time, member: Member, out: &mut Outbox) {
        let last = self.log.last().index;
        let Some(progress) = self.role.progress_mut(member) else {
            return;
        };
        out.mark("raft.restore_is_cheaper");
        progress.fall_behind(last);
        let stream_id = progress.stream_id();
        self.track_backlog(now, member);
        self.say_behind(member, stream_id, out);
    }

    fn backlog(&self, member: Member) -> Option<&Backlog> {
        self.role.progress(member)?.backlog.as_ref()
    }

    /// Returns the size of a snapshot, if a follower can use one.
    fn snapshot_bytes(&self) -> Option<u64> {
        let bytes = self.health.state_bytes();
        bytes.filter(|_| !self.profile.needs_whole_log())
    }

    /// Returns the bytes of the entries after `matched` that the local state contains. A leader may
    /// have lost its state.
    fn gap_bytes(&self, matched: Index) -> u64 {
        let held = self.commit.index().min(self.active_version.upto());
        self.stored_bytes_between(matched, held)
    }
}
