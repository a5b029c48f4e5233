//! What the disk lets a peer do in its group.
//!
//! * **Damage took the end of its log**: it votes as if the log ended at its *floor* and never
//!   campaigns, until the log, durable, ends there again.
//! * **No space is left**: it leads no more, does not campaign and takes no entries, while reads go
//!   on, until there is space.
//! * **Its own disk is slow**: as a leader, it hands over, once in a while, if one write takes too
//!   long or the others have been ahead of it for so long: where all disks are slow it leads as
//!   well as anybody. Before an entry of its term is committed it cannot hand
//!   over, and its copy may be the one that is missing for that. So it gives up if its disk hangs
//!   for so long that it may never come back.
//!
//! **Floor.** A peer that has acknowledged an entry and lost it must not help to elect somebody
//! without it: with its vote, the entry might be on no log that counts. So it compares candidates
//! with where its log once ended, the latest that it can have acknowledged (section 5.4.1 compares
//! with the log, which here cannot be shown). It acknowledges only what it has, so a leader refills
//! the hole by what it does anyway: with every new link its stream begins anew, so that what
//! was acknowledged before is counted no more. The store keeps the floor across starts.
//!
//! **No space.** Nothing of what is under way is in doubt, so nothing is taken back: acks and votes
//! that wait for a write go on waiting.

use std::time::Duration;

use super::{Raft, RoleState, compaction::Retention, role::Cause};
use crate::{
    canary::Canary,
    cursor::{Cursor, Index},
    disk_op::{DiskId, DiskWrite},
    outbox::Outbox,
    time::Time,
};

/// Election timeouts for which a leader that has handed over for its disk's sake does not do so
/// again: half a minute on a LAN.
const STAYS: u32 = 64;

/// What stands between a peer and its part in the group.
#[derive(Clone, Hash, Debug)]
pub(super) struct Disk {
    /// Where the log once ended, if it does not any more.
    vote_floor: Option<Cursor>,
    /// Whether there is no space for what was to be written.
    full: bool,
    /// Bytes of entries that the free space allows on their way to the disk.
    append_limit: u64,
    /// How the free space limits the log.
    pub(super) retention: Retention,
    /// On a leader: the oldest write of its own that is under way, and since when it is known.
    oldest: Option<(DiskId, Time)>,
    /// On a leader: up to where the others had committed what it lacked, and when that was noted.
    lacks: Option<(Index, Time)>,
    /// Until when it does not hand over again: those who took over may be no faster.
    stays_until: Time,
    /// Since when the hard state of a campaign is on its way to the disk.
    campaigns_since: Time,
}

impl Disk {
    pub(super) fn new(vote_floor: Option<Cursor>) -> Self {
        Self {
            vote_floor,
            full: false,
            append_limit: u64::MAX,
            retention: Retention::UNLIMITED,
            oldest: None,
            lacks: None,
            stays_until: Time(0),
            campaigns_since: Time(0),
        }
    }

    /// Tells whether the disk speaks against asking for votes.
    pub(super) fn lets_campaign(&self) -> bool {
        self.vote_floor.is_none() && !self.full
    }

    /// Tells whether there is no space.
    pub(super) fn is_full(&self) -> bool {
        self.full
    }
}

impl Raft {
    /// Returns where the log once ended, if damage has taken that part.
    pub(crate) fn vote_floor(&self) -> Option<Cursor> {
        self.disk.vote_floor
    }

    /// Tells whether there is no space for what is to be written here.
    pub(crate) fn is_short_of_space(&self) -> bool {
        self.disk.full
    }

    /// Sets how many bytes of entries may be on their way to the disk. Zero stops appends.
    pub(crate) fn limit_appends(&mut self, bytes: u64) {
        self.disk.append_limit = bytes;
    }

    /// Returns how many more bytes of entries the disk accepts now. The last append may exceed it.
    pub(super) fn append_room(&self) -> usize {
        let limit = usize::try_from(self.disk.append_limit).unwrap_or(usize::MAX);
        // An install appends all staged entries at once.
        limit.saturating_sub(self.log.writing_bytes() + self.staged_bytes())
    }

    /// Tells whether a candidate whose log ends at `last` is not behind this peer.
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

    /// Ends the limit on votes once the durable log ends where it once did.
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

    /// Takes note of whether there is space for what is to be written.
    pub(crate) fn on_space(&mut self, now: Time, enough: bool, out: &mut Outbox) {
        if self.poisoned.is_some() || self.disk.full != enough {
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
        if !matches!(self.role, RoleState::Follower) {
            self.become_follower(now, Cause::NoSpace, self.hard_state.term, None, out);
        }
    }

    /// A hard state with which this peer campaigns goes to the disk.
    pub(super) fn note_campaign(&mut self, now: Time) {
        self.disk.campaigns_since = now;
    }

    /// It has got there: the others' disks may take as long, and the answers have to come back.
    pub(super) fn wait_for_votes(&mut self, now: Time) {
        let took = now.since(self.disk.campaigns_since);
        self.election_at = self.election_at.max(now.after(took * 2));
    }

    /// On a leader: hands over if its own disk is slow, or gives up.
    pub(super) fn judge_disk(&mut self, now: Time, out: &mut Outbox) {
        let took = self.hangs_for(now).max(self.lags_for(now));
        if took < self.profile.election_max || self.is_transferring() {
            return;
        }
        if !self.is_established_leader() {
            if took >= self.profile.election_max * STAYS {
                out.mark("disk.hung_leader_gives_up");
                self.become_follower(now, Cause::NoQuorum, self.hard_state.term, None, out);
            }
        } else if now >= self.disk.stays_until {
            self.transfer_before_leave(now, out);
            // Nobody may be fit just now; then it is tried again with the next tick.
            if self.is_transferring() {
                out.mark("disk.slow_leader_hands_over");
                self.disk.stays_until = now.after(self.profile.election_max * STAYS);
            }
        }
    }

    /// Returns for how long it has been known that one and the same write is the oldest.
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

    /// Returns for how long it has lacked what the others have committed without it.
    ///
    /// A disk that never rests and takes less than it is given is slow, too: each of its writes
    /// ends in time, and what waits for it grows. But where all disks have much to do, the others'
    /// are no better.
    fn lags_for(&mut self, now: Time) -> Duration {
        let durable = self.log.durable().index();
        match self.disk.lacks {
            Some((index, since)) if durable < index => now.since(since),
            _ => {
                self.disk.lacks = (durable < self.commit).then_some((self.commit, now));
                Duration::ZERO
            }
        }
    }

    /// Ends a limit on votes that is above everything, once this peer has what its leader has
    /// committed.
    ///
    /// Such a floor stands where it is not known how far the log went. The leader's stream is
    /// younger than this start, so it counts nothing any more that this peer acknowledged before.
    /// And a leader that has committed an entry of its own term knows of everything that ever was
    /// committed: what this peer helped to commit is at or below that index, and is here again.
    pub(super) fn clear_divergence(&mut self, commit: Index, out: &mut Outbox) {
        let doubtful = self
            .disk
            .vote_floor
            .is_some_and(|vote_floor| vote_floor.index == Index(u64::MAX));
        let here = self.matched.min(self.log.durable().index());
        let own = self.log.term_at(commit) == Some(self.hard_state.term);
        if doubtful && self.stream_id != 0 && own && here >= commit {
            out.mark("disk.doubt_lifted");
            self.disk.vote_floor = None;
            // Nothing waits for it: after a crash before that is durable, this is found out anew.
            out.write(DiskWrite::Whole);
        }
    }
}
