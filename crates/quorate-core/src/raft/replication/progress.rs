//! The leader's replication state for one follower: `nextIndex`, `matchIndex` and the mode (Raft,
//! section 5.3; pipelined as in the dissertation, section 10.2.2).
//!
//! | Mode | Sends | Transitions |
//! |---|---|---|
//! | probe | one append, repeated on timeout | ack: replicate or delegate; reject: probe |
//! | replicate | appends, while the window allows | reject or timeout: probe |
//! | delegate | delegated appends | all acked: replicate; reject or timeout: probe |
//! | behind | only `Behind` | `StageFrom`: stage; ack of a restore: replicate |
//! | stage | appends after the anchor, not acked | ack: replicate; long silence or reject: behind |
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
    time::Time,
    versions::Versions,
};

/// What a leader knows of one follower.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Progress {
    /// Names this stream in answers.
    pub(crate) stream_id: u64,
    /// How entries are sent.
    pub(crate) mode: Mode,
    /// The next index to send.
    pub(crate) next: Index,
    /// Up to where the follower's log equals the leader's, durably.
    pub(crate) matched: Index,
    /// The highest read sequence the follower has confirmed.
    pub(crate) read: u64,
    /// Whether it said that it never wants to vote.
    pub(crate) reader: bool,
    /// Whether it said last that only a snapshot can bring its state on.
    pub(crate) stateless: bool,
    /// Which versions of the state machine it runs, once it has said so in this stream.
    pub(crate) versions: Option<Versions>,
    /// When the follower was last heard; at first, when the stream began.
    pub(crate) last_contact: Time,
    /// Whether it was ever heard: a new leader has heard nobody yet.
    pub(crate) spoke: bool,
    /// Since when it has been heard without a pause; for judging whether it is stable.
    pub(crate) stable_since: Time,
    /// The commit index it was last told.
    pub(crate) told_commit: Index,
    /// The cursor that the last append was to follow.
    pub(crate) probed: Cursor,
    /// Up to where it has staged entries behind its anchor.
    staged: Index,
    /// Whether the next append is an empty one that checks for lost entries.
    check_due: bool,
    /// The last index that such a check has asked about while the follower stages.
    checked: Index,
    /// When it was last told that it is behind.
    told_behind: Time,
    /// Up to where it matched when it fell behind.
    behind_at: Index,
    /// The leader's last index when it was last told that it is behind; for a planted bug.
    pub(crate) requested: Index,
    /// Up to where it was last to be referred to others.
    delegated_upto: Index,
    /// To whom it was referred last.
    pub(crate) provider: Option<Member>,
    /// What is on its way.
    inflights: Inflights,
}

/// Bytes of entries sent along with a probe, which may be sent in vain.
const PROBE_BYTES: usize = 16 << 10;

/// How entries are sent to a follower.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Mode {
    /// Looking for the last common entry.
    Probe,
    /// Streaming.
    Replicate,
    /// Others send it the committed entries up to this one.
    Delegate(Index),
    /// The entries it needs are gone here; it must restore.
    Behind,
    /// It restores from the anchor; what follows is streamed to be staged.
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
            check_due: false,
            checked: Index(0),
            told_behind: Time(0),
            behind_at: Index(0),
            requested: Index(0),
            delegated_upto: Index(0),
            provider: None,
            inflights: Inflights::new(now),
        }
    }

    /// Tells whether an append is to be sent now, by a leader whose log ends at `last`.
    pub(crate) fn is_due(&self, last: Index) -> bool {
        self.check_due || ((self.next <= last || self.mode == Mode::Probe) && self.has_room())
    }

    /// Tells whether another append may be sent now.
    pub(crate) fn has_room(&self) -> bool {
        match self.mode {
            Mode::Probe => self.inflights.is_empty(),
            Mode::Replicate | Mode::Stage(_) => self.inflights.has_room(),
            Mode::Behind | Mode::Delegate(_) => false,
        }
    }

    /// Tells whether nothing is on its way.
    pub(crate) fn is_idle(&self) -> bool {
        self.inflights.is_empty()
    }

    /// Returns how many appends are on their way, and the bytes of their entries.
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

    /// Notes that entries up to `last` were sent.
    pub(crate) fn sent(&mut self, last: Index, bytes: usize, now: Time, append_timeout: Duration) {
        if std::mem::take(&mut self.check_due) && self.mode != Mode::Probe {
            self.checked = last;
            return self.inflights.restart_timer(now);
        }
        self.next = last.next();
        self.inflights.sent(last, bytes, now, append_timeout);
    }

    /// Begins anew, as `run`, on another link.
    pub(crate) fn relink(&mut self, stream_id: u64, now: Time) {
        self.stream_id = stream_id;
        self.read = 0;
        self.versions = None;
        self.inflights.relink(now);
    }

    /// Forgets what is on its way and goes on from `next` in `mode`.
    pub(crate) fn restart(&mut self, mode: Mode, next: Index) {
        self.mode = mode;
        self.next = next;
        self.check_due = false;
        self.checked = Index(0);
        self.inflights.clear();
    }

    /// Tells whether what is on its way counts as lost; waits twice as long the next time.
    pub(crate) fn timed_out(&mut self, now: Time) -> bool {
        self.inflights.timed_out(now)
    }

    /// Notes that the follower was heard; a pause longer than `pause` ends its stability.
    pub(crate) fn note_contact(&mut self, now: Time, pause: Duration) {
        if now.since(self.last_contact) > pause {
            self.stable_since = now;
        }
        self.last_contact = now;
        self.spoke = true;
    }

    /// Takes an ack: moves the match forward, and on to streaming where that proves a match; tells
    /// whether that was after a restore.
    pub(crate) fn acked(
        &mut self,
        matched: Index,
        base: Index,
        now: Time,
        append_timeout: Duration,
    ) -> bool {
        self.matched = self.matched.max(matched);
        let proven = match self.mode {
            Mode::Replicate => {
                self.inflights.answered(matched, now, append_timeout);
                if matched < self.matched && self.is_idle() {
                    // It has begun this stream anew, for it heard an older one in between.
                    // What it matched before it counts no more, and so takes no commit.
                    self.restart(Mode::Probe, self.matched.next());
                }
                return false;
            }
            Mode::Delegate(upto) => {
                self.inflights.answered(matched, now, append_timeout * 2);
                self.next = self.next.max(self.matched.next());
                if self.matched >= upto {
                    self.restart(Mode::Replicate, self.matched.next());
                }
                return false;
            }
            Mode::Probe => !self.is_idle() && matched >= self.probed.index,
            Mode::Stage(anchor) => matched >= anchor.index,
            // It restored without having been streamed to.
            Mode::Behind => matched >= base && matched > self.behind_at,
        };
        let restored = proven && self.mode != Mode::Probe;
        if proven && !restored && self.matched.next() < self.next {
            // The answer to a heartbeat has proven the match. The probe's entries are in flight.
            self.mode = Mode::Replicate;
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

    /// Has others send what is missing up to `upto`; false if that was tried for this gap.
    pub(crate) fn delegate(&mut self, upto: Index) -> bool {
        let untried = self.matched >= self.delegated_upto;
        if untried {
            (self.mode, self.delegated_upto) = (Mode::Delegate(upto), upto);
            self.inflights.unlearn();
        }
        untried
    }

    /// Returns up to where it is referred to others, if another delegated append may be sent now.
    pub(crate) fn to_delegate(&self) -> Option<Index> {
        let room = self.inflights.has_room() && self.in_flight().0 < limits::DELEGATED_APPENDS;
        match self.mode {
            Mode::Delegate(upto) if room && self.next <= upto => Some(upto),
            _ => None,
        }
    }

    /// Goes on with appends, once what it was referred to is acknowledged.
    pub(crate) fn stop_delegating(&mut self) {
        self.mode = match self.is_idle() {
            true => Mode::Replicate,
            false => Mode::Delegate(self.next.previous()),
        };
    }

    /// Streams what follows `anchor`, to be staged.
    pub(crate) fn stage(&mut self, anchor: Cursor) {
        self.staged = anchor.index;
        self.restart(Mode::Stage(anchor), anchor.index.next());
    }

    /// Returns up to where it has staged, if nothing is on its way of what follows an anchor.
    pub(crate) fn silent_stage(&self, last: Index) -> Option<Index> {
        let silent = matches!(self.mode, Mode::Stage(_)) && self.is_idle() && self.next > last;
        silent.then_some(self.staged)
    }

    /// Takes note of what is staged.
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

    /// Stops sending: the entries it needs are gone.
    pub(crate) fn fall_behind(&mut self, last: Index) {
        self.behind_at = self.matched;
        self.requested = last;
        self.inflights.wait_no_more();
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

    /// Tells whether it should be told again that it is behind.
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
            Mode::Probe | Mode::Behind => None,
        }
    }
}

#[cfg(test)]
mod tests;
