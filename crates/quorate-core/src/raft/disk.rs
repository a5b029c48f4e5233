//! The restrictions on a peer whose disk is corrupt, full or slow.
//!
//! - **Corruption removed the end of the log.** The peer votes as if its log ended at the *vote
//!   floor*, and does not campaign, until the durable log reaches the floor again.
//! - **The disk is full.** The peer steps down, does not campaign and accepts no entries until
//!   there is space. Reads continue.
//! - **The leader's disk is slow.** The leader transfers leadership if one write takes too long, or
//!   if its durable log trails the commit index for too long. A quorum must have proven
//!   faster, because all disks may be equally slow. A leader cannot transfer before it has
//!   committed an entry of its term, and that commit may need its own copy. Such a leader steps
//!   down if its disk hangs for so long that it may never recover, and waits twice as long the next
//!   time.
//!
//! **Vote floor.** A peer that has lost an acknowledged entry must not help to elect a candidate
//! without that entry, or the entry could be lost. Section 5.4.1 compares a candidate's log with
//! the voter's log. This peer instead compares it with the floor, the latest cursor that it can
//! have acknowledged. The peer acknowledges only entries that it has, so ordinary replication
//! refills the log: every new link starts a new stream, in which earlier acks do not count. The
//! store keeps the floor across restarts.
//!
//! **Full disk.** Pending writes are delayed and not lost, so nothing is rolled back. Acks and
//! votes that depend on such a write keep waiting. A full disk can thus prevent every election, so
//! a voter without a leader reports its full disk to all linked peers.

use std::{collections::BTreeMap, time::Duration};

use super::{Raft, role::Cause};
use crate::{
    canary::Canary,
    cursor::{Cursor, Index},
    disk_op::{DiskId, DiskWrite},
    event::Role,
    id::{Member, PeerId},
    outbox::Outbox,
    time::Time,
    wire::PlacementMessage,
};

/// The election timeouts between two transfers that a slow disk causes: 30 s on a LAN. A leader
/// that cannot transfer steps down after its disk has hung for as long.
const SLOW_DISK_TIMEOUTS: u32 = 64;

/// How long a voter's report of a full disk counts: several times its interval.
const REPORT_LIFETIME: Duration = Duration::from_secs(3);

/// The disk conditions that restrict this peer.
#[derive(Clone, Hash, Debug)]
pub(super) struct Disk {
    /// Where the log ended before corruption shortened it, until the log is refilled.
    vote_floor: Option<Cursor>,
    /// Whether writes are waiting for disk space.
    full: bool,
    /// The most bytes of pending appends that the free space allows.
    append_limit: u64,
    /// Whether appends wait for a compaction whose checkpoint has failed on a nearly full disk.
    is_compaction_blocked: bool,
    /// Whether the checkpoint of a restored snapshot waits for space.
    is_restore_blocked: bool,
    /// The voters that have reported a full disk while no leader was known, each with the time.
    full_voters: BTreeMap<PeerId, Time>,
    /// On a leader: its oldest pending write, and when that write was first seen to be the oldest.
    oldest: Option<(DiskId, Time)>,
    /// On a leader: a commit index that was ahead of its durable log, and when that was seen.
    lag: Option<(Index, Time)>,
    /// The earliest time of the next slow-disk transfer. The other voters' disks may be no faster.
    next_transfer_at: Time,
    /// The election timeouts for which a new leader waits for its own disk.
    patience: u32,
}

impl Disk {
    pub(super) fn new(vote_floor: Option<Cursor>) -> Self {
        Self {
            vote_floor,
            full: false,
            append_limit: u64::MAX,
            is_compaction_blocked: false,
            is_restore_blocked: false,
            full_voters: BTreeMap::new(),
            oldest: None,
            lag: None,
            next_transfer_at: Time(0),
            patience: SLOW_DISK_TIMEOUTS,
        }
    }

    /// Returns true if the disk's condition allows this peer to campaign.
    pub(super) fn lets_campaign(&self) -> bool {
        self.vote_floor.is_none() && !self.full
    }

    pub(super) fn is_full(&self) -> bool {
        self.full
    }
}

impl Raft {
    /// Returns the vote floor, if corruption has shortened the log.
    pub(crate) fn vote_floor(&self) -> Option<Cursor> {
        self.disk.vote_floor
    }

    /// Returns true while this peer refuses entries for lack of space. That can begin before any
    /// write to the log fails.
    pub(crate) fn reports_full_disk(&self) -> bool {
        self.disk.full || self.disk.is_compaction_blocked || self.disk.is_restore_blocked
    }

    pub(crate) fn set_restore_blocked(&mut self, is_blocked: bool) {
        self.disk.is_restore_blocked = is_blocked;
    }

    pub(crate) fn set_compaction_blocked(&mut self, is_blocked: bool) {
        self.disk.is_compaction_blocked = is_blocked;
    }

    /// Without a leader: reports this voter's full disk, and forgets the others' old reports.
    pub(crate) fn exchange_full_disks(&mut self, now: Time, out: &mut Outbox) {
        let reports = &mut self.disk.full_voters;
        reports.retain(|_, reported_at| now.since(*reported_at) < REPORT_LIFETIME);
        if self.disk.full && self.configurations.latest().1.is_voter(self.me) {
            reports.insert(self.me.peer, now);
            for peer in self.peers.linked() {
                out.place(*peer, PlacementMessage::FullDisk);
            }
        }
    }

    pub(super) fn note_full_voter(&mut self, now: Time, from: Member) {
        if self.leader().is_none() && self.configurations.latest().1.is_voter(from) {
            self.disk.full_voters.insert(from.peer, now);
        }
    }

    /// Without a leader: returns the voters that report a full disk.
    pub(super) fn full_voters(&self) -> impl Iterator<Item = PeerId> {
        self.disk.full_voters.keys().copied()
    }

    /// Limits the bytes of pending appends. Zero stops appends.
    pub(crate) fn limit_appends(&mut self, bytes: u64) {
        self.disk.append_limit = bytes;
    }

    /// Returns how many more bytes of entries the disk accepts now. The last append may exceed it.
    pub(super) fn append_room(&self) -> usize {
        let limit = usize::try_from(self.disk.append_limit).unwrap_or(usize::MAX);
        // An install appends all staged entries at once.
        limit.saturating_sub(self.log.writing_bytes() + self.staged_bytes())
    }

    /// Returns true if a candidate's log, which ends at `last`, is at least as up to date as the
    /// local log and the vote floor.
    pub(super) fn is_up_to_date(&self, last: Cursor, out: &mut Outbox) -> bool {
        if let Some(vote_floor) = self.disk.vote_floor
            && !self.planted.has(Canary::LimitedVoteIgnored)
        {
            if last < vote_floor {
                out.mark("disk.limited_vote_refused");
                return false;
            }
            out.mark("disk.limited_vote_granted");
        }
        last >= self.log.last()
    }

    /// Clears the vote floor once the durable log has reached it.
    pub(super) fn clear_vote_floor(&mut self, out: &mut Outbox) {
        let Some(vote_floor) = self.disk.vote_floor else {
            return;
        };
        let upto = self.log.durable().index().min(self.log.last().index);
        let Some(term) = self.log.term_at(upto) else {
            return;
        };
        if Cursor::new(term, upto) >= vote_floor {
            out.mark("disk.damage_refilled");
            self.disk.vote_floor = None;
        }
    }

    /// Handles the disk becoming full, or having space again.
    pub(crate) fn on_space(&mut self, now: Time, enough: bool, out: &mut Outbox) {
        if self.local_state.is_poisoned() || self.disk.full != enough {
            return;
        }
        self.disk.full = !enough;
        if enough {
            out.mark("disk.space_again");
            self.reset_election(now);
            return;
        }
        out.mark("disk.no_space");
        if self.is_leader() {
            out.mark("disk.no_space_leader_steps_down");
        }
        if self.role() != Role::Follower {
            self.become_follower(now, Cause::NoSpace, self.hard_state.term(), None, out);
        }
    }

    /// On a leader with a slow disk: transfers leadership, or steps down if it cannot.
    pub(super) fn judge_disk(&mut self, now: Time, out: &mut Outbox) {
        let took = self.hangs_for(now).max(self.lags_for(now));
        if took < self.profile.election_max || self.is_transferring() {
            return;
        }
        if !self.is_established_leader() {
            if took >= self.profile.election_max.saturating_mul(self.disk.patience) {
                self.disk.patience = self.disk.patience.saturating_mul(2);
                out.mark("disk.hung_leader_gives_up");
                self.become_follower(now, Cause::NoQuorum, self.hard_state.term(), None, out);
            }
        } else if now >= self.disk.next_transfer_at && self.has_faster_quorum(took) {
            self.transfer_before_leave(now, out);
            // If no voter is a suitable target now, the next tick tries again.
            if self.is_transferring() {
                out.mark("disk.slow_leader_hands_over");
                self.disk.next_transfer_at =
                    now.after(self.profile.election_max * SLOW_DISK_TIMEOUTS);
            }
        }
    }

    /// Returns true if a quorum has stored more than this leader, whose disk has taken `took`, and
    /// has lately needed at most half of that time.
    fn has_faster_quorum(&self, took: Duration) -> bool {
        self.configurations.latest().1.quorum(|voter| {
            self.role.progress(voter).is_some_and(|progress| {
                progress.matched() > self.log.durable().index()
                    && progress.ack_time().is_some_and(|time| time <= took / 2)
            })
        })
    }

    /// Returns how long the same write has been the oldest pending one.
    fn hangs_for(&mut self, now: Time) -> Duration {
        let oldest = self.log.oldest_write();
        match (oldest, self.disk.oldest) {
            (Some(id), Some((known, since))) if id == known => now.since(since),
            _ => {
                self.disk.oldest = oldest.map(|id| (id, now));
                Duration::ZERO
            }
        }
    }

    /// Returns how long the durable log has trailed an index that the followers committed without
    /// it.
    ///
    /// This detects a saturated disk, on which each write completes in time but the queue grows. It
    /// does not trigger if the followers' disks are just as busy.
    fn lags_for(&mut self, now: Time) -> Duration {
        let durable = self.log.durable().index();
        match self.disk.lag {
            Some((index, since)) if durable < index => now.since(since),
            _ => {
                self.disk.lag =
                    (durable < self.commit.index()).then_some((self.commit.index(), now));
                Duration::ZERO
            }
        }
    }

    /// Clears an unbounded vote floor once this peer durably has all that its leader has committed.
    ///
    /// The floor is unbounded if recovery could not tell where the log ended. Clearing it is safe
    /// for two reasons. The leader's stream began after this boot, so no earlier ack of this peer
    /// counts any more. And a leader that has committed an entry of its term knows all committed
    /// entries, so every entry that this peer helped to commit is at or below `commit`.
    pub(super) fn clear_unbounded_vote_floor(&mut self, commit: Index, out: &mut Outbox) {
        let is_unbounded = self
            .disk
            .vote_floor
            .is_some_and(|vote_floor| vote_floor.index == Index(u64::MAX));
        let here = self.stream.matched().min(self.log.durable().index());
        let own = self.log.term_at(commit) == Some(self.hard_state.term());
        if is_unbounded && self.stream.is_open() && own && here >= commit {
            out.mark("disk.doubt_lifted");
            self.disk.vote_floor = None;
            // Nothing waits for this write. If a crash loses it, the floor is cleared again later.
            out.write(DiskWrite::Whole);
        }
    }
}
