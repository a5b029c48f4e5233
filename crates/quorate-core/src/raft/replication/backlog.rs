//! The leader's record of a follower with a large gap, which feeds the [choice](super::choice)
//! between a replay and a snapshot.
//!
//! The leader chooses when it has found where the two logs part, and again at each ack of a replay.
//! The follower keeps the entries that have arrived. Uncommitted entries never count, because no
//! state contains them.
//!
//! The replay's rate also gives its *lookahead*: the entries that are delegated whatever the
//! stream's window is. That window follows the leader's link and starts small on each new one, but
//! a follower with hashes can go on fetching from other members while that link is down. A restore
//! needs no leader either, so the lookahead grows until it covers the replay's original gap.

use std::time::Duration;

use super::choice::{ALWAYS_REPLAYED, Costs, Replayed, SNAPSHOT_OVERHEAD};
use crate::{
    catch_up::{Difference, Way},
    cursor::Index,
    id::Member,
    limits,
    outage::OutageTimer,
    outbox::Outbox,
    profile::GroupProfile,
    raft::Raft,
    time::Time,
};

/// The time within which a replay's first ack, or the growth of its gap, counts as recent.
const BRIEF_LAG: Duration = Duration::from_millis(250);

/// The time that a restore is taken to cost such a follower, which acknowledges nothing meanwhile.
const INTERRUPTION: Duration = Duration::from_millis(500);

/// The entries that a follower receives at once, however thin its link is.
const ARRIVING_ENTRIES: u64 = 2;

/// The time in which a replay fetches one append of its lookahead.
const LOOKAHEAD_APPEND: Duration = Duration::from_millis(500);

/// The time in which the lookahead grows by one append. Hashing a whole gap at once would delay the
/// leader's writes, and a thin link that keeps failing would carry little but hashes.
const LOOKAHEAD_STEP: Duration = Duration::from_millis(50);

/// The age from which a replay has a lookahead. That takes larger appends, and the choice needs the
/// frequent acks of small ones at first.
const LOOKAHEAD_START: Duration = Duration::from_millis(500);

/// The age at which an estimate of a difference is renewed.
const ESTIMATE_AGE: Duration = Duration::from_millis(250);

/// The least time between two estimates for any followers. One takes about a millisecond.
const ESTIMATE_PAUSE: Duration = Duration::from_millis(20);

/// The leader's record of one catch-up. It outlasts links, and ends once the follower is current.
#[derive(Clone, Hash, Debug)]
pub(in crate::raft) struct Backlog {
    stage: Stage,
    replay: Option<Replay>,
    difference: Option<Difference>,
    /// When the difference is estimated again.
    estimate_at: Time,
    outages: OutageTimer,
}

/// How a follower has come to its present gap.
#[derive(Clone, Copy, Hash, Debug)]
enum Stage {
    /// A probe has found the gap.
    Returned,
    /// The gap has grown while the follower was taking entries.
    Lagging,
    /// The follower has restored once its log reaches `upto`. Its log gets there by no entries that
    /// were on their way, and by any snapshot that is recent enough.
    Restoring { upto: Index, since: Time },
    /// The gap has grown during a restore. A further one would take as long and leave such a gap
    /// again, so the rounds end only if they must be quicker than the replay.
    Restored { took: Duration },
}

/// The progress of a replay. The entries after `matched` stay in the log, also during outages.
#[derive(Clone, Copy, Hash, Debug)]
struct Replay {
    matched: Index,
    /// The commit index when the replay began.
    upto: Index,
    /// When a probe was last answered. The follower has no hashes from before that.
    probed_at: Time,
    since: Time,
    /// The bytes that were acknowledged since then, up to the ack at `acked_at`.
    bytes: u64,
    acked_at: Time,
    /// The time and the bytes of the first ack, which may have waited for disks and for links.
    first: Option<(Time, u64)>,
    /// The largest gap so far, and when it was reached.
    peak: (u64, Time),
}

/// The appends that may be delegated to a follower in advance.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lookahead {
    pub(super) appends: usize,
    /// The bytes of each.
    pub(super) bytes: usize,
}

/// The leader's request to its driver for the estimate of a difference.
#[derive(Clone, Copy, Hash, Debug, Default)]
pub(super) struct WantedEstimate {
    follower: Option<Member>,
    next_at: Time,
}

impl Replay {
    fn new(now: Time, matched: Index, upto: Index) -> Self {
        Self {
            matched,
            upto,
            probed_at: now,
            since: now,
            bytes: 0,
            acked_at: now,
            first: None,
            peak: (0, now),
        }
    }

    /// Records an ack of `bytes` up to `matched`, which leaves `gap` bytes to replay.
    fn on_ack(&mut self, now: Time, matched: Index, bytes: u64, gap: u64) {
        self.bytes += bytes;
        self.matched = matched;
        self.acked_at = now;
        if self.bytes > 0 {
            self.first.get_or_insert((now, self.bytes));
        }
        if gap > self.peak.0 {
            self.peak = (gap, now);
        }
    }

    fn measurement(&self, now: Time, arriving: u64) -> Replayed {
        let is_quick = |(at, _): &(Time, u64)| at.since(self.since) < BRIEF_LAG;
        let (since, before) = self.first.filter(is_quick).unwrap_or((self.since, 0));
        Replayed {
            bytes: self.bytes - before,
            arriving,
            took: now.since(since),
            is_outrun: now.since(self.peak.1) < BRIEF_LAG,
        }
    }
}

impl Backlog {
    fn new(now: Time, stage: Stage) -> Self {
        Self {
            stage,
            replay: None,
            difference: None,
            estimate_at: now,
            outages: OutageTimer::new(now),
        }
    }

    /// Returns the first index that the replay still needs.
    pub(super) fn needs(&self) -> Option<Index> {
        self.replay.map(|replay| replay.matched.next())
    }

    /// Returns the lookahead of a stream that continues at `next`. It grows only if a member other
    /// than the leader is a source, because the hashes are also what names new sources.
    pub(super) fn lookahead(&self, next: Index, has_provider: bool) -> Option<Lookahead> {
        let replay = self.replay?;
        let took = replay.acked_at.since(replay.since);
        if took < LOOKAHEAD_START || replay.bytes == 0 {
            return None;
        }
        let bytes = u128::from(replay.bytes) * LOOKAHEAD_APPEND.as_millis() / took.as_millis();
        let steps = if has_provider && next <= replay.upto {
            replay.acked_at.since(replay.probed_at).as_millis() / LOOKAHEAD_STEP.as_millis()
        } else {
            0
        };
        let appends = limits::REPLAY_APPENDS as u128 + steps;
        Some(Lookahead {
            appends: appends.min(limits::REPLAY_HASHES as u128) as usize,
            bytes: bytes.min(limits::APPEND_BYTES as u128) as usize,
        })
    }

    /// Records that the follower is getting closer, which postpones [`Self::expire`].
    pub(super) fn on_progress(&mut self, now: Time, profile: &GroupProfile) {
        (self.outages).on_contact(now, profile.election_max, profile.snapshot_ttl);
    }

    /// Stops keeping entries for a follower that has stood still for `grace` longer than its
    /// outages last. Returns true if that has happened now.
    pub(super) fn expire(&mut self, now: Time, grace: Duration) -> bool {
        now >= self.outages.deadline().after(grace) && self.replay.take().is_some()
    }
}

impl Raft {
    /// Updates the record of a follower that has just answered. `was_probed` is true if the answer
    /// has shown where its log ends.
    pub(super) fn track_backlog(&mut self, now: Time, member: Member, was_probed: bool) {
        let base = self.log.base().index;
        let commit = self.commit.index();
        let Some(progress) = self.role.progress_mut(member) else {
            return;
        };
        let evicted = self.compaction.evicted();
        let matched = progress.matched();
        let replays = progress.is_replicating() || progress.is_delegating();
        let is_restoring = progress.is_restoring();
        let is_sent = progress.next() > commit || progress.is_relayed();
        let is_near = matched >= base && commit.since(matched) <= self.profile.reserve_entries;
        let is_large = || {
            let least = self.profile.batch_bytes.min(SNAPSHOT_OVERHEAD);
            matched < base
                || (!is_sent && evicted.bytes_between(&self.log, matched, commit) > least)
        };
        if progress.is_replicating() && is_sent && is_near {
            progress.backlog = None;
        } else if progress.backlog.is_none() && (is_restoring || (replays && is_large())) {
            let stage = if was_probed {
                Stage::Returned
            } else {
                Stage::Lagging
            };
            progress.backlog = Some(Backlog::new(now, stage));
        }
        let Some(backlog) = &mut progress.backlog else {
            return;
        };
        // A follower that only answers heartbeats, as with a hung disk, must not keep the log.
        let has_advanced = backlog.replay.is_none_or(|replay| replay.matched < matched);
        if is_restoring || (replays && has_advanced) {
            backlog.on_progress(now, &self.profile);
        }
        match backlog.stage {
            Stage::Restoring { upto, since } if replays && matched >= upto => {
                let took = now.since(since);
                backlog.stage = Stage::Restored { took };
            }
            Stage::Restoring { .. } => {}
            _ if is_restoring => {
                let upto = base.max(Index(matched.0.midpoint(commit.0)));
                backlog.stage = Stage::Restoring { upto, since: now };
            }
            _ => {}
        }
        if is_restoring {
            backlog.replay = None;
            backlog.difference = None;
        } else if replays {
            let replay = (backlog.replay).get_or_insert(Replay::new(now, matched, commit));
            if was_probed {
                replay.probed_at = now;
            }
            let acked = evicted.bytes_between(&self.log, replay.matched, matched);
            let gap = evicted.bytes_between(&self.log, matched, commit);
            replay.on_ack(now, matched, acked, gap);
            self.want_estimate(now, member);
        }
    }

    /// Returns the cheaper way for `member`, whose log matches up to `matched`.
    pub(super) fn cheaper_way(&self, now: Time, member: Member, matched: Index) -> Way {
        let Some(state) = self.snapshot_bytes() else {
            return Way::Replay;
        };
        let gap = self.gap_bytes(matched);
        let backlog = self.backlog(member);
        let least_restore = match (backlog.map(|backlog| backlog.stage), self.forced_way) {
            // A new link must not start a replay beside the restore.
            (Some(Stage::Restoring { upto, .. }), _)
                if matched < upto && gap > SNAPSHOT_OVERHEAD =>
            {
                return Way::Snapshot;
            }
            (None | Some(Stage::Returned | Stage::Lagging), Some(way)) if gap > 0 => return way,
            // A restore checks the size of the state first, and a replay would exhaust the memory.
            (None | Some(Stage::Returned), _)
                if gap > ALWAYS_REPLAYED && self.is_beyond_memory(member, state) =>
            {
                return Way::Snapshot;
            }
            (None | Some(Stage::Returned), _) => None,
            (Some(Stage::Lagging), _) => Some(INTERRUPTION),
            (Some(Stage::Restoring { since, .. }), _) => Some(now.since(since)),
            (Some(Stage::Restored { took }), _) => Some(took),
        };
        // Changes that the estimate has not counted are taken to replace none.
        let difference = backlog.and_then(|backlog| backlog.difference).map(|known| {
            let earlier = self.stored_bytes_between(matched, known.after.max(matched));
            known.bytes + earlier + self.gap_bytes(known.upto.max(matched))
        });
        let replay = backlog.and_then(|backlog| backlog.replay);
        let arriving = self.arriving_bytes(member, matched);
        let costs = Costs {
            gap,
            state,
            difference,
            replayed: replay.map(|replay| replay.measurement(now, arriving)),
            round_trip: self.timeouts.round_trip_to(member),
            least_restore,
        };
        costs.choose()
    }

    /// Returns true if `member` was told to restore, and has not been seen to have done so.
    pub(super) fn is_still_restoring(&self, member: Member) -> bool {
        let stage = self.backlog(member).map(|backlog| backlog.stage);
        matches!(stage, Some(Stage::Restoring { .. }))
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
        self.track_backlog(now, member, true);
        self.say_behind(member, stream_id, out);
    }

    /// Asks the driver for the difference of a replaying follower, if an estimate is due.
    fn want_estimate(&mut self, now: Time, member: Member) {
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        let progress = leader.followers.get_mut(&member);
        if let Some(backlog) = progress.and_then(|progress| progress.backlog.as_mut())
            && now >= backlog.estimate_at.max(leader.estimate.next_at)
        {
            backlog.estimate_at = now.after(ESTIMATE_AGE);
            leader.estimate = WantedEstimate {
                follower: Some(member),
                next_at: now.after(ESTIMATE_PAUSE),
            };
        }
    }

    /// Returns the index of a follower's state whose difference the leader wants to know.
    pub(crate) fn wanted_difference(&self) -> Option<Index> {
        let follower = self.role.leader()?.estimate.follower?;
        Some(self.backlog(follower)?.replay?.matched)
    }

    /// Takes the driver's estimate. It names its own range, so a late one is still true.
    pub(crate) fn on_difference(&mut self, difference: Option<Difference>) {
        if let Some(leader) = self.role.leader_mut()
            && let Some(follower) = leader.estimate.follower.take()
            && let Some(progress) = leader.followers.get_mut(&follower)
            && let Some(backlog) = &mut progress.backlog
        {
            backlog.difference = difference;
        }
    }

    pub(crate) fn force_way(&mut self, way: Way) {
        self.forced_way = Some(way);
    }

    /// Returns true if `state` bytes exceed the limit that follows from a member's memory.
    fn is_beyond_memory(&self, member: Member, state: u64) -> bool {
        let profile = self
            .profile_of(member)
            .filter(|profile| profile.is_default_limit);
        (profile.and_then(|profile| profile.max_state_bytes)).is_some_and(|limit| state > limit)
    }

    /// Returns the bytes of the entries after `matched` that `member` may be receiving now.
    fn arriving_bytes(&self, member: Member, matched: Index) -> u64 {
        let in_flight = self.role.progress(member).map_or(0, |it| it.in_flight().1);
        let last = Index(matched.0 + ARRIVING_ENTRIES).min(self.log.last().index);
        self.stored_bytes_between(matched, last)
            .min(in_flight as u64)
    }

    fn backlog(&self, member: Member) -> Option<&Backlog> {
        self.role.progress(member)?.backlog.as_ref()
    }

    /// Returns the size of a snapshot, if a follower can use one.
    fn snapshot_bytes(&self) -> Option<u64> {
        let bytes = self.local_state.state_bytes();
        bytes.filter(|_| !self.profile.needs_whole_log())
    }

    /// Returns the bytes of the entries after `matched` that the local state contains. A leader may
    /// have lost its state.
    fn gap_bytes(&self, matched: Index) -> u64 {
        let held = self.commit.index().min(self.active_version.upto());
        self.stored_bytes_between(matched, held)
    }
}
