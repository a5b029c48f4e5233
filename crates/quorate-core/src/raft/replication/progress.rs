//! The leader's replication state for one follower: `nextIndex`, `matchIndex` and the mode (Raft,
//! section 5.3; pipelined as in the dissertation, section 10.2.2).
//!
//! | Mode | Sends | Transitions |
//! |---|---|---|
//! | probe | one append, repeated on timeout | ack: replicate or delegate; reject: probe |
//! | replicate | appends, while the window allows | reject or timeout: probe |
//! | delegate | delegated appends | all acked: replicate; reject or timeout: probe |
//! | behind | only `Behind` | `StageFrom`: stage; ack of a restore: replicate |
//! | stage | appends after the anchor, not acked | ack: probe; long silence or reject: behind |
//!
//! A follower is *behind* if it needs compacted entries, or more entries than a snapshot costs. A
//! follower that turns out to need no snapshot is probed again.
//!
//! A timeout does not resend entries. A link is reliable and ordered, so unanswered entries are
//! almost always still queued in front of a slow link. The leader sends an empty append after them
//! instead, and resends only if the answer to that append shows a gap. On a long link a probe is
//! repeated before its first answer arrives, and each copy is rejected. A reject therefore counts
//! only if it answers an append that is still in flight.
//!
//! Every response repeats the stream id. A delayed response is therefore never counted after the
//! follower has lost its data or the stream has restarted
//! (<https://github.com/tikv/raft-rs/issues/571>).
//!
//! [`Inflights`] holds the window and its timeout.

use std::time::Duration;

use super::inflights::Inflights;
use crate::{
    cursor::{Cursor, Index},
    id::Member,
    limits,
    membership::Outrun,
    raft::{membership::connectivity::FollowerLinks, tree::assignment::Branch},
    time::Time,
    versions::Versions,
};

/// The leader's state for one follower.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Progress {
    /// The id that the follower repeats in each response.
    pub(crate) stream_id: u64,
    pub(crate) mode: Mode,
    /// The next index to send.
    pub(crate) next: Index,
    /// The last index that the follower holds durably and that matches the leader's log.
    pub(crate) matched: Index,
    /// The highest read sequence the follower has confirmed.
    pub(crate) read: u64,
    /// Whether the follower is a reader, which never votes.
    pub(crate) reader: bool,
    /// Whether the follower last reported that only a snapshot can advance its state.
    pub(crate) stateless: bool,
    /// The state machine versions that the follower has reported in this stream.
    pub(crate) versions: Option<Versions>,
    /// When the follower was last heard; at first, when the stream began.
    pub(crate) last_contact: Time,
    /// Whether the follower has answered this leader at all.
    pub(crate) spoke: bool,
    /// Since when the follower has answered without a pause.
    pub(crate) stable_since: Time,
    /// The commit index that was last sent.
    pub(crate) told_commit: Index,
    /// The `previous` cursor of the last append.
    pub(crate) probed: Cursor,
    /// The last index that the follower has staged.
    staged: Index,
    /// The stream in which the follower last asked to stage.
    staged_in: u64,
    /// Whether the next append is an empty one that checks for lost entries.
    check_due: bool,
    /// Whether the probe only checks a slow follower, whose entries must stay in the log.
    is_slow: bool,
    /// The last index that a check has asked about while the follower stages.
    checked: Index,
    /// When `Behind` was last sent.
    told_behind: Time,
    /// The last index that the follower could acknowledge without a restore, when it fell behind.
    behind_at: Index,
    /// The leader's last index when `Behind` was last sent; for a planted bug.
    pub(crate) requested: Index,
    /// The end of the last gap that was delegated.
    delegated_upto: Index,
    /// Whether the follower has a large gap that was found on this link.
    is_replaying: bool,
    /// The number of links in a row that have ended with such a gap.
    interrupted_replays: u8,
    /// The provider of the last delegated append.
    pub(crate) provider: Option<Member>,
    pub(crate) links: FollowerLinks,
    pub(crate) branch: Branch,
    /// The revision of the leader's directory that was last sent in this stream.
    pub(crate) known_directory: u64,
    /// Whether the group's current fault tolerance was sent in this stream.
    pub(crate) knows_tolerance: bool,
    /// The rates of a follower that cannot catch up, with the commit index that it lacked then.
    pub(crate) outrun: Option<(Outrun, Index)>,
    inflights: Inflights,
}

/// Bytes of entries sent along with a probe, which may be sent in vain.
const PROBE_BYTES: usize = 16 << 10;

/// The number of interrupted replays from which the leader sends a gap itself. Delegated appends
/// arrive out of order, so an outage takes most of the window. The leader's arrive in order.
const INTERRUPTED_REPLAYS: u8 = 2;

/// How entries are sent to a follower.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Mode {
    /// The leader searches for the last matching entry.
    Probe,
    /// The leader pipelines appends.
    Replicate,
    /// Other members send the committed entries up to this index.
    Delegate(Index),
    /// The follower must restore a snapshot.
    Behind,
    /// The follower restores the snapshot at this anchor, and stages the entries after it.
    Stage(Cursor),
}

impl Progress {
    /// Starts a stream that probes before `next`.
    pub(crate) fn new(stream_id: u64, next: Index, now: Time) -> Self {
        Self {
            stream_id,
            mode: Mode::Probe,
            next,
            matched: Index(0),
            read: 0,
            reader: false,
            stateless: false,
            versions: None,
            last_contact: now,
            spoke: false,
            stable_since: now,
            told_commit: Index(0),
            probed: Cursor::ZERO,
            staged: Index(0),
            staged_in: 0,
            check_due: false,
            is_slow: false,
            checked: Index(0),
            told_behind: Time(0),
            behind_at: Index(0),
            requested: Index(0),
            delegated_upto: Index(0),
            is_replaying: false,
            interrupted_replays: 0,
            provider: None,
            links: FollowerLinks::default(),
            branch: Branch::default(),
            known_directory: 0,
            knows_tolerance: false,
            outrun: None,
            inflights: Inflights::new(now),
        }
    }

    /// Returns true if an append is due. The leader's log ends at `last`.
    pub(crate) fn is_due(&self, last: Index) -> bool {
        let lacks = self.next <= last && !self.is_relayed();
        self.check_due || ((lacks || self.mode == Mode::Probe) && self.has_room())
    }

    /// Returns true if the follower gets its entries from a parent.
    #[inline]
    pub(crate) fn is_relayed(&self) -> bool {
        self.mode == Mode::Replicate && self.branch.confirmed_parent().is_some()
    }

    /// Returns true if the mode and the window allow another append.
    pub(crate) fn has_room(&self) -> bool {
        match self.mode {
            Mode::Probe => self.inflights.is_empty(),
            Mode::Replicate | Mode::Stage(_) => self.inflights.has_room(),
            Mode::Behind | Mode::Delegate(_) => false,
        }
    }

    /// Returns true if no append is in flight.
    pub(crate) fn is_idle(&self) -> bool {
        self.inflights.is_empty()
    }

    /// Returns the number of appends in flight, and the bytes of their entries.
    pub(crate) fn in_flight(&self) -> (usize, usize) {
        self.inflights.in_flight()
    }

    /// Returns how many bytes of entries the next append may have.
    pub(crate) fn append(&self) -> usize {
        match self.mode {
            Mode::Probe => PROBE_BYTES,
            _ => self.inflights.append(),
        }
    }

    /// Returns true if the next append may carry `bytes` of entries. A check carries none, and a
    /// probe leaves out a large entry because a probe may be rejected.
    pub(crate) fn may_carry(&self, bytes: usize) -> bool {
        !self.check_due && (self.mode != Mode::Probe || bytes <= 2 * PROBE_BYTES)
    }

    /// Records an append that ends at `last`.
    pub(crate) fn sent(&mut self, last: Index, bytes: usize, now: Time, append_timeout: Duration) {
        if std::mem::take(&mut self.check_due) && self.mode != Mode::Probe {
            self.checked = last;
            return self.inflights.restart_timer(now);
        }
        self.next = last.next();
        self.inflights.sent(last, bytes, now, append_timeout);
    }

    /// Starts a new stream on a new link.
    pub(crate) fn relink(&mut self, stream_id: u64, now: Time) {
        self.stream_id = stream_id;
        self.read = 0;
        self.versions = None;
        self.links = FollowerLinks::default();
        self.branch.relink();
        // A delegation that ends with its link has not failed.
        self.delegated_upto = Index(0);
        (self.known_directory, self.knows_tolerance) = (0, false);
        self.inflights.relink(now);
        if matches!(self.mode, Mode::Stage(_)) {
            // The snapshot has probably expired, and the entries after it would delay the next one.
            self.inflights.start_small();
        }
        if std::mem::take(&mut self.is_replaying) {
            // This link may end soon too, and the append that is then arriving is lost.
            self.interrupted_replays = self.interrupted_replays.saturating_add(1);
            self.inflights.start_small();
        } else {
            self.interrupted_replays = 0;
        }
    }

    /// Forgets the appends in flight, and continues from `next` in `mode`.
    pub(crate) fn restart(&mut self, mode: Mode, next: Index) {
        self.mode = mode;
        self.next = next;
        self.check_due = false;
        self.is_slow = false;
        self.checked = Index(0);
        self.inflights.clear();
    }

    /// Returns true if the appends in flight have timed out; see [`Inflights::timed_out`].
    pub(crate) fn timed_out(&mut self, now: Time) -> bool {
        self.inflights.timed_out(now)
    }

    /// Records a response. A silence longer than `pause` restarts `stable_since`.
    pub(crate) fn note_contact(&mut self, now: Time, pause: Duration) {
        if now.since(self.last_contact) > pause {
            self.stable_since = now;
        }
        self.last_contact = now;
        self.spoke = true;
    }

    /// Handles an ack. Returns true if the ack shows that a restore has completed.
    pub(crate) fn acked(
        &mut self,
        matched: Index,
        base: Index,
        now: Time,
        append_timeout: Duration,
    ) -> bool {
        self.matched = self.matched.max(matched);
        self.branch.note_ack(now);
        let proven = match self.mode {
            Mode::Replicate => {
                self.inflights.answered(matched, now, append_timeout);
                self.next = self.next.max(self.matched.next());
                self.is_replaying &= !self.is_idle();
                if matched < self.matched && self.is_idle() {
                    // A delayed message of an older stream has reset the follower's match index.
                    // Without a new probe, it could not advance its commit index.
                    self.restart(Mode::Probe, self.matched.next());
                }
                return false;
            }
            Mode::Delegate(upto) => {
                self.inflights.answered(matched, now, append_timeout * 2);
                self.next = self.next.max(self.matched.next());
                if self.matched >= upto {
                    self.is_replaying = false;
                    self.restart(Mode::Replicate, self.matched.next());
                }
                return false;
            }
            Mode::Probe => !self.is_idle() && matched >= self.probed.index,
            Mode::Stage(anchor) => matched >= anchor.index,
            // The follower has restored without staging.
            Mode::Behind => matched >= base && matched > self.behind_at,
        };
        let restored = proven && self.mode != Mode::Probe;
        if proven && !restored && self.matched.next() < self.next {
            // The answer to a heartbeat has proven the match. The probe's entries are in flight.
            self.mode = Mode::Replicate;
        } else if proven && matches!(self.mode, Mode::Stage(_)) && self.matched.next() < self.next {
            // The follower is still writing the staged entries, and more may be in flight.
            self.restart(Mode::Probe, self.next);
            self.check_due = true;
            self.is_slow = true;
        } else if proven {
            self.inflights.proven(now, append_timeout);
            self.restart(Mode::Replicate, self.matched.next());
        }
        restored
    }

    /// Returns true if a reject of the append after `previous` shows a gap in the current stream.
    pub(crate) fn is_gap(&self, previous: Cursor) -> bool {
        match self.mode {
            Mode::Probe => self.probed == previous && !self.is_idle(),
            Mode::Replicate | Mode::Delegate(_) => {
                previous.index > self.matched && self.inflights.has_append_ending_at(previous.index)
            }
            Mode::Behind | Mode::Stage(_) => false,
        }
    }

    /// Delegates the entries up to `upto`. Returns false if that was already tried for this gap,
    /// or if the follower's link keeps failing.
    pub(crate) fn delegate(&mut self, upto: Index) -> bool {
        self.is_replaying = true;
        let untried = self.matched >= self.delegated_upto;
        let delegates = untried && self.interrupted_replays < INTERRUPTED_REPLAYS;
        if delegates {
            (self.mode, self.delegated_upto) = (Mode::Delegate(upto), upto);
            self.inflights.reset_timeout();
        }
        delegates
    }

    /// Returns the end of the delegated gap, if another delegated append may be sent now.
    pub(crate) fn to_delegate(&self) -> Option<Index> {
        // Large entries from several providers would share the link, and be lost together.
        let room = !self.inflights.is_full() && self.in_flight().0 < limits::DELEGATED_APPENDS;
        match self.mode {
            Mode::Delegate(upto) if room && self.next <= upto => Some(upto),
            _ => None,
        }
    }

    /// Restarts the timer of the delegated appends, whose entries are arriving at the follower.
    pub(crate) fn on_replaying(&mut self, now: Time) {
        if matches!(self.mode, Mode::Delegate(_)) {
            self.inflights.restart_timer(now);
        }
    }

    /// Returns to normal appends once the delegated ones are acknowledged.
    pub(crate) fn stop_delegating(&mut self) {
        self.mode = match self.is_idle() {
            true => Mode::Replicate,
            false => Mode::Delegate(self.next.previous()),
        };
    }

    /// Starts streaming the entries after `anchor`, for staging.
    ///
    /// The follower repeats its request for each `Behind` that was still on its way. The first
    /// entries are then in flight, and the check for lost entries covers them.
    pub(crate) fn stage(&mut self, anchor: Cursor) {
        let has_begun = (self.mode, self.staged) == (Mode::Stage(anchor), anchor.index);
        if std::mem::replace(&mut self.staged_in, self.stream_id) == self.stream_id && has_begun {
            return;
        }
        self.staged = anchor.index;
        self.restart(Mode::Stage(anchor), anchor.index.next());
    }

    /// Returns the last staged index, if the follower is staging and nothing is left to send.
    pub(crate) fn silent_stage(&self, last: Index) -> Option<Index> {
        let silent = matches!(self.mode, Mode::Stage(_)) && self.is_idle() && self.next > last;
        silent.then_some(self.staged)
    }

    /// Handles a `Staged` response.
    pub(crate) fn staged(&mut self, upto: Index, now: Time, append_timeout: Duration) {
        if matches!(self.mode, Mode::Stage(_)) {
            // An answer without progress means that the follower has dropped an append after a gap.
            let has_gap = upto == self.staged && upto < self.checked;
            self.staged = self.staged.max(upto);
            self.inflights.answered(upto, now, append_timeout);
            if has_gap {
                self.restart(self.mode, self.staged.next());
            }
        }
    }

    /// Stops sending entries, because the follower must restore a snapshot.
    pub(crate) fn fall_behind(&mut self, last: Index) {
        // The ack of an append that is still in flight must not count as the end of a restore.
        let in_flight = (self.mode == Mode::Replicate).then(|| self.next.previous());
        self.behind_at = self.matched.max(in_flight.unwrap_or_default());
        self.requested = last;
        self.inflights.stop_waiting();
        // The entries after the snapshot are a backlog, which would fill a large window at once.
        self.inflights.start_small();
        self.restart(Mode::Behind, self.next);
    }

    /// Handles a timeout: makes the next append a check for lost entries.
    pub(crate) fn check_for_loss(&mut self) {
        match self.mode {
            Mode::Probe => self.restart(Mode::Probe, self.probed.index.next()),
            Mode::Replicate => self.restart(Mode::Probe, self.next),
            // The missing entries come from another member, on a link that the check cannot test.
            Mode::Delegate(_) => self.restart(Mode::Probe, self.matched.next()),
            Mode::Stage(_) => {}
            Mode::Behind => return,
        }
        self.check_due = true;
    }

    /// Like [`Self::check_for_loss`], for a follower that answers heartbeats. Its entries are
    /// probably still arriving, so the next ones stay in the log for up to `limit`.
    pub(crate) fn check_slow_follower(&mut self, now: Time, limit: Duration) {
        let was_pinning = self.needs().is_some();
        self.check_for_loss();
        self.is_slow = was_pinning && self.inflights.waited(now) < limit;
    }

    /// Returns true, at most once per `every`, if `Behind` should be repeated.
    pub(crate) fn behind_due(&mut self, now: Time, every: Duration) -> bool {
        let due = now.since(self.told_behind) >= every;
        if due {
            self.told_behind = now;
        }
        due
    }

    /// Returns the first index that this stream still needs from the log.
    pub(crate) fn needs(&self) -> Option<Index> {
        match self.mode {
            Mode::Replicate | Mode::Delegate(_) => Some(self.matched.next()),
            Mode::Stage(_) => Some(self.staged.next()),
            Mode::Probe if self.is_slow => Some(self.matched.next()),
            Mode::Probe | Mode::Behind => None,
        }
    }
}

#[cfg(test)]
mod tests;
