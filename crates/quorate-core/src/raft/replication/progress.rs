//! The leader's replication state for one follower: `nextIndex`, `matchIndex` and the mode (Raft,
//! section 5.3; pipelined as in the dissertation, section 10.2.2).
//!
//! | Mode | Sends | Transitions |
//! |---|---|---|
//! | probe | one append, repeated on timeout | ack: replicate or delegate; reject: probe |
//! | replicate | appends, while the window allows | reject or timeout: probe; long lag: delegate |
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
//! An entry that has begun to arrive keeps its way on the next link. The follower holds fragments
//! of an append and pieces of a delegated one, and neither helps the other way.
//!
//! Every response repeats the stream id. A delayed response is therefore never counted after the
//! follower has lost its data or the stream has restarted
//! (<https://github.com/tikv/raft-rs/issues/571>).
//!
//! [`Inflights`] holds the window and its timeout.

use std::time::Duration;

use super::{
    append_entries::Ack,
    backlog::{Backlog, Lookahead},
    inflights::Inflights,
};
use crate::{
    cursor::{Cursor, Index},
    id::Member,
    invariant::{Checked, ensure},
    limits,
    membership::Outrun,
    raft::{
        judgement::Judgement,
        membership::{Announced, connectivity::FollowerLinks},
        tree::assignment::Branch,
    },
    time::Time,
    versions::Versions,
};

/// The leader's state for one follower.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Progress {
    /// The id that the follower repeats in each response.
    stream_id: u64,
    mode: Mode,
    /// The next index to send.
    next: Index,
    /// The last index that the follower holds durably and that matches the leader's log.
    matched: Index,
    /// The highest read sequence the follower has confirmed.
    read: u64,
    /// Whether the follower is a reader, which never votes.
    reader: bool,
    /// Whether the follower last reported that only a snapshot can advance its state.
    stateless: bool,
    /// The state machine versions that the follower has reported in this stream.
    versions: Option<Versions>,
    /// When the follower was last heard; at first, when the stream began.
    last_contact: Time,
    /// Whether the follower has answered this leader at all.
    spoke: bool,
    /// Since when the follower has answered without a pause.
    stable_since: Time,
    /// The commit index that was last sent.
    told_commit: Index,
    /// Whether the next append is an empty one that checks for lost entries.
    check_due: bool,
    /// When `Behind` was last sent.
    told_behind: Time,
    /// The leader's last index when `Behind` was last sent; for a planted bug.
    requested: Index,
    replays: Replays,
    /// The rates of a follower that cannot catch up, with the commit index that it lacked then.
    outrun: Option<(Outrun, Index)>,
    inflights: Inflights,
    // Each of these belongs to the module of its type.
    pub(super) backlog: Option<Backlog>,
    pub(in crate::raft) links: FollowerLinks,
    pub(in crate::raft) announced: Announced,
    pub(in crate::raft) branch: Branch,
    pub(in crate::raft) judgement: Judgement,
}

/// The follower's recent large gaps, which decide whether the next one is delegated.
#[derive(Clone, Hash, Debug, Default)]
struct Replays {
    /// The end of the gap that is not delegated again.
    direct_upto: Index,
    /// The last entry that the leader had sent itself when it began to delegate.
    sent_upto: Index,
    /// The end of the latest large append that was seen to arrive slowly.
    arriving_upto: Index,
    /// The end of the latest delegated append that the follower may fetch in pieces.
    delegated_upto: Index,
    /// Whether the follower chooses its providers, and tries others after a failure.
    fetches: bool,
    /// Whether the follower has a large gap that was found on this link.
    is_running: bool,
    /// The number of links in a row that have ended with such a gap.
    interrupted: u8,
    /// The provider of the last delegated append, unless that was the leader.
    provider: Option<Member>,
}

/// Bytes of entries sent along with a probe, which may be sent in vain.
const PROBE_BYTES: usize = 16 << 10;

/// The number of interrupted replays from which the leader sends a released follower's gap itself.
/// That follower fetches a whole window at once, so an outage takes most of it.
const INTERRUPTED_REPLAYS: u8 = 2;

/// The time for which a follower must answer heartbeats, but not an append, for that append to
/// count as arriving slowly.
const SLOW_ARRIVAL: Duration = Duration::from_millis(100);

/// Bytes above which the fragments of an append are worth keeping.
const LARGE_APPEND: usize = 4 * limits::FRAGMENT;

/// How entries are sent to a follower.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Mode {
    /// The leader searches for the last matching entry.
    Probe {
        /// The cursor before the entries of the probe, once that is sent.
        previous: Option<Cursor>,
        /// Whether the probe only checks a slow follower, whose entries must stay in the log.
        is_slow: bool,
    },
    /// The leader pipelines appends.
    Replicate,
    /// Other members send the committed entries up to this index.
    Delegate(Index),
    /// The follower must restore a snapshot.
    Behind {
        /// The last index that the follower can acknowledge without a restore.
        reachable: Index,
    },
    /// The follower restores a snapshot, and stages the entries after it.
    Stage(Staged),
}

/// The leader's knowledge of a follower's staged entries.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Staged {
    anchor: Cursor,
    /// The last index that the follower has staged.
    upto: Index,
    /// The last index that a check has asked about.
    checked: Index,
    /// The stream in which the follower asked to stage.
    stream_id: u64,
}

impl Mode {
    const PROBE: Self = Self::Probe {
        previous: None,
        is_slow: false,
    };
}

impl Progress {
    /// Starts a stream that probes before `next`.
    pub(crate) fn new(stream_id: u64, next: Index, now: Time) -> Self {
        Self {
            stream_id,
            mode: Mode::PROBE,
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
            check_due: false,
            told_behind: Time(0),
            requested: Index(0),
            replays: Replays::default(),
            outrun: None,
            inflights: Inflights::new(now),
            backlog: None,
            links: FollowerLinks::default(),
            announced: Announced::default(),
            branch: Branch::default(),
            judgement: Judgement::default(),
        }
    }

    pub(crate) fn stream_id(&self) -> u64 {
        self.stream_id
    }

    pub(crate) fn next(&self) -> Index {
        self.next
    }

    pub(crate) fn matched(&self) -> Index {
        self.matched
    }

    pub(crate) fn read(&self) -> u64 {
        self.read
    }

    pub(crate) fn reader(&self) -> bool {
        self.reader
    }

    pub(crate) fn stateless(&self) -> bool {
        self.stateless
    }

    pub(crate) fn versions(&self) -> Option<Versions> {
        self.versions
    }

    pub(crate) fn last_contact(&self) -> Time {
        self.last_contact
    }

    pub(crate) fn spoke(&self) -> bool {
        self.spoke
    }

    pub(crate) fn stable_since(&self) -> Time {
        self.stable_since
    }

    pub(crate) fn told_commit(&self) -> Index {
        self.told_commit
    }

    pub(crate) fn provider(&self) -> Option<Member> {
        self.replays.provider
    }

    pub(crate) fn is_probing(&self) -> bool {
        matches!(self.mode, Mode::Probe { .. })
    }

    pub(crate) fn is_replicating(&self) -> bool {
        matches!(self.mode, Mode::Replicate)
    }

    pub(crate) fn is_delegating(&self) -> bool {
        matches!(self.mode, Mode::Delegate(_))
    }

    pub(crate) fn is_behind(&self) -> bool {
        matches!(self.mode, Mode::Behind { .. })
    }

    /// Returns true if the follower needs a snapshot, whether or not it stages entries.
    pub(crate) fn is_restoring(&self) -> bool {
        matches!(self.mode, Mode::Behind { .. } | Mode::Stage(_))
    }

    /// Returns the cursor after which the follower stages entries.
    pub(crate) fn anchor(&self) -> Option<Cursor> {
        match self.mode {
            Mode::Stage(staged) => Some(staged.anchor),
            _ => None,
        }
    }

    /// Returns the rates that the follower has reported, until it has the entries that it lacked.
    pub(crate) fn outrun(&self) -> Option<Outrun> {
        let (rates, lacked) = self.outrun?;
        (self.matched < lacked).then_some(rates)
    }

    /// Returns true if an append is due. The leader's log ends at `last`.
    pub(crate) fn is_due(&self, last: Index) -> bool {
        let lacks = self.next <= last && !self.is_relayed();
        self.check_due || ((lacks || self.is_probing()) && self.has_room())
    }

    /// Returns true if the follower gets its entries from a parent.
    #[inline]
    pub(crate) fn is_relayed(&self) -> bool {
        self.mode == Mode::Replicate && self.branch.confirmed_parent().is_some()
    }

    /// Returns true if the mode and the window allow another append.
    pub(crate) fn has_room(&self) -> bool {
        match self.mode {
            Mode::Probe { .. } => self.inflights.is_empty(),
            Mode::Replicate | Mode::Stage(_) => self.inflights.has_room(),
            Mode::Behind { .. } | Mode::Delegate(_) => false,
        }
    }

    /// Returns an upper estimate of the time between two acks, unless that is very long.
    pub(crate) fn ack_time(&self) -> Option<Duration> {
        self.inflights.response_time()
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
            Mode::Probe { .. } => PROBE_BYTES,
            _ => self.inflights.append(),
        }
    }

    /// As [`Self::append`], for committed entries.
    pub(super) fn backlog_append(&self) -> usize {
        match self.mode {
            Mode::Probe { .. } => PROBE_BYTES,
            _ => self.inflights.backlog_append(),
        }
    }

    /// Returns true if the next append is a probe or a check, which needs no entries.
    pub(super) fn may_be_empty(&self) -> bool {
        self.check_due || self.is_probing()
    }

    /// Returns true if the next append may carry `bytes` of entries. A check carries none, and a
    /// probe leaves out a large entry because a probe may be rejected.
    pub(crate) fn may_carry(&self, bytes: usize) -> bool {
        !self.check_due && (!self.is_probing() || bytes <= 2 * PROBE_BYTES)
    }

    /// Records an append that ends at `last`.
    pub(super) fn sent(&mut self, last: Index, bytes: usize, now: Time, append_timeout: Duration) {
        if std::mem::take(&mut self.check_due) && !self.is_probing() {
            if let Mode::Stage(staged) = &mut self.mode {
                staged.checked = last;
            }
            return self.inflights.restart_timer(now);
        }
        self.next = last.next();
        if self.fetches_entries() {
            self.replays.delegated_upto = last;
            self.inflights.sent_hash(last, bytes, now, append_timeout);
        } else {
            self.inflights.sent(last, bytes, now, append_timeout);
        }
    }

    /// Starts a new stream on a new link, because appends on the previous one may be lost. `next`
    /// is the index after the leader's log.
    ///
    /// The stream has no match, because the follower may have restarted from a disk that lost
    /// acknowledged entries.
    pub(in crate::raft) fn relink(&mut self, stream_id: u64, next: Index, now: Time) {
        self.note_slow_arrival();
        let matched = std::mem::take(&mut self.matched);
        self.stream_id = stream_id;
        self.read = 0;
        self.versions = None;
        self.links = FollowerLinks::default();
        self.branch.relink();
        // A delegation that ends with its link has not failed.
        self.replays.direct_upto = self.replays.arriving_upto;
        self.announced = Announced::default();
        self.inflights.relink(now);
        if matches!(self.mode, Mode::Stage(_)) {
            // The snapshot has probably expired, and the entries after it would delay the next one.
            self.inflights.start_small();
        } else {
            self.probe_new_link(matched, next);
            self.last_contact = self.last_contact.max(now);
            // A lost probe must not wait for a timeout that has grown during the outage.
            self.inflights.stop_waiting();
            self.inflights.reset_timeout();
        }
        if std::mem::take(&mut self.replays.is_running) {
            // This link may end soon too, and the append that is then arriving is lost.
            self.replays.interrupted = self.replays.interrupted.saturating_add(1);
            self.inflights.start_small();
        } else {
            self.replays.interrupted = 0;
        }
    }

    /// Probes a follower whose log has matched up to `matched` on the previous link.
    fn probe_new_link(&mut self, matched: Index, after_log: Index) {
        if matched == Index(0) {
            self.probe(after_log);
        } else if self.is_behind() || self.next <= matched.next() {
            self.probe(matched.next());
        } else {
            // The appends in flight may have arrived without an ack, or may still be arriving.
            self.probe(self.next);
            self.check_due = true;
        }
    }

    /// Remembers the oldest append in flight, if the follower probably holds fragments of it.
    fn note_slow_arrival(&mut self) {
        let direct_upto = match self.mode {
            Mode::Replicate => self.next,
            Mode::Delegate(_) => self.replays.sent_upto,
            _ => return,
        };
        if let Some((last, bytes)) = self.inflights.oldest()
            && last <= direct_upto
            && bytes > LARGE_APPEND
            && self.inflights.waited(self.last_contact) >= SLOW_ARRIVAL
        {
            self.replays.arriving_upto = last;
        }
    }

    /// Returns true if the follower may hold pieces of the next entries that it needs.
    pub(super) fn has_begun_fetching(&self) -> bool {
        self.matched < self.replays.delegated_upto
    }

    /// Forgets the appends in flight, and probes before `next`.
    pub(super) fn probe(&mut self, next: Index) {
        self.restart(Mode::PROBE, next);
    }

    /// Forgets the appends in flight, and continues from `next` in `mode`.
    fn restart(&mut self, mode: Mode, next: Index) {
        self.mode = mode;
        self.next = next;
        self.check_due = false;
        self.inflights.clear();
    }

    /// Returns true if the appends in flight have timed out; see [`Inflights::timed_out`].
    pub(super) fn timed_out(&mut self, now: Time) -> bool {
        self.inflights.timed_out(now)
    }

    /// Records a response. A silence longer than `pause` restarts `stable_since`.
    pub(super) fn note_contact(&mut self, now: Time, pause: Duration) {
        if now.since(self.last_contact) > pause {
            self.stable_since = now;
        }
        self.last_contact = now;
        self.spoke = true;
    }

    /// Counts the follower as heard at `at`, for a heartbeat that the leader has left out.
    pub(in crate::raft) fn assume_contact(&mut self, at: Time) {
        self.last_contact = at;
    }

    /// Records what an ack says apart from the match index.
    pub(super) fn note_report(&mut self, ack: &Ack) {
        self.read = self.read.max(ack.read);
        self.reader = ack.reader;
        self.stateless = ack.stateless;
        self.versions = Some(ack.versions);
    }

    pub(super) fn note_outrun(&mut self, rates: Option<Outrun>, lacked: Index) {
        self.outrun = rates.map(|rates| (rates, lacked));
    }

    /// Records the cursor before the entries of the append that is being sent.
    pub(super) fn note_previous(&mut self, cursor: Cursor) {
        if let Mode::Probe { previous, .. } = &mut self.mode {
            *previous = Some(cursor);
        }
    }

    pub(super) fn note_commit_sent(&mut self, commit: Index) {
        self.told_commit = commit;
    }

    pub(super) fn note_behind_sent(&mut self, last: Index) {
        self.requested = last;
    }

    pub(super) fn note_provider(&mut self, provider: Option<Member>) {
        self.replays.provider = provider;
    }

    /// Handles an ack. Returns true if the ack shows that a restore has completed.
    pub(super) fn acked(
        &mut self,
        matched: Index,
        base: Index,
        now: Time,
        append_timeout: Duration,
    ) -> bool {
        self.matched = self.matched.max(matched);
        self.branch.note_ack();
        self.judgement.note_ack(now);
        let proven = match self.mode {
            Mode::Replicate => {
                self.inflights.answered(matched, now, append_timeout);
                self.next = self.next.max(self.matched.next());
                self.replays.is_running &= !self.is_idle();
                if matched < self.matched && self.is_idle() {
                    // A delayed message of an older stream resets a released follower's match
                    // index. Without a new probe, that follower could not advance its commit index.
                    self.probe(self.matched.next());
                }
                return false;
            }
            Mode::Delegate(upto) => {
                self.inflights.answered(matched, now, append_timeout * 2);
                self.next = self.next.max(self.matched.next());
                if self.matched >= upto {
                    self.replays.is_running = false;
                    self.restart(Mode::Replicate, self.matched.next());
                }
                return false;
            }
            Mode::Probe { previous, .. } => previous.is_some_and(|sent| matched >= sent.index),
            Mode::Stage(staged) => matched >= staged.anchor.index,
            // The follower has restored without staging.
            Mode::Behind { reachable } => matched >= base && matched > reachable,
        };
        let restored = proven && !self.is_probing();
        if proven && !restored && self.matched.next() < self.next {
            // The answer to a heartbeat has proven the match. The probe's entries are in flight.
            self.mode = Mode::Replicate;
        } else if proven && matches!(self.mode, Mode::Stage(_)) && self.matched.next() < self.next {
            // The follower is still writing the staged entries, and more may be in flight.
            self.restart(
                Mode::Probe {
                    previous: None,
                    is_slow: true,
                },
                self.next,
            );
            self.check_due = true;
        } else if proven {
            self.inflights.proven(now, append_timeout);
            self.restart(Mode::Replicate, self.matched.next());
        }
        restored
    }

    /// Returns true if a reject of the append after `previous` shows a gap in the current stream.
    pub(crate) fn is_gap(&self, previous: Cursor) -> bool {
        match self.mode {
            Mode::Probe { previous: sent, .. } => sent == Some(previous),
            Mode::Replicate | Mode::Delegate(_) => {
                previous.index > self.matched && self.inflights.has_append_ending_at(previous.index)
            }
            Mode::Behind { .. } | Mode::Stage(_) => false,
        }
    }

    /// Delegates the entries up to `upto`. Returns false if that has failed for this gap. `fetches`
    /// is false for a released follower, which gets one attempt per gap.
    pub(super) fn delegate(&mut self, upto: Index, fetches: bool) -> bool {
        self.replays.is_running = true;
        self.replays.fetches = fetches;
        let is_steady = fetches || self.replays.interrupted < INTERRUPTED_REPLAYS;
        if self.matched < self.replays.direct_upto || !is_steady {
            return false;
        }
        if !fetches {
            self.replays.direct_upto = upto;
        }
        if !self.is_delegating() {
            self.replays.sent_upto = self.next.previous();
            self.start_replay();
        }
        self.mode = Mode::Delegate(upto);
        true
    }

    /// Handles a reject that shows a gap by probing before `next`.
    pub(super) fn on_gap(&mut self, next: Index) {
        if let Mode::Delegate(upto) = self.mode {
            self.replays.direct_upto = self.replays.direct_upto.max(upto);
        }
        self.probe(next);
    }

    /// Prepares the window for a large gap.
    pub(super) fn start_replay(&mut self) {
        self.replays.is_running = true;
        self.inflights.reset_timeout();
        // The first window can be seconds of a thin link. Its appends would time out and be
        // sent twice, and a change of the leader would waste them all.
        self.inflights.start_small();
        // The first probe was at the log's end, which makes the whole gap look sent before.
        self.inflights.sample_after(self.next.previous());
    }

    /// Returns true if a large gap was found on this link, and is not closed yet.
    pub(super) fn is_replaying(&self) -> bool {
        self.replays.is_running
    }

    /// Returns the end of the delegated gap, if another delegated append may be sent now.
    pub(crate) fn to_delegate(&self) -> Option<Index> {
        // Large entries from several providers would share the link, and be lost together.
        let room = if self.replays.fetches {
            let (appends, _) = self.in_flight();
            (self.inflights.has_room_for_hashes() && appends < limits::REPLAY_APPENDS)
                || appends < self.lookahead().appends
        } else {
            !self.inflights.is_full() && self.in_flight().0 < limits::DELEGATED_APPENDS
        };
        match self.mode {
            Mode::Delegate(upto) if room && self.next <= upto => Some(upto),
            _ => None,
        }
    }

    /// Returns how many bytes of entries the next delegated append may have.
    pub(super) fn delegated_append(&self) -> usize {
        self.backlog_append().max(self.lookahead().bytes)
    }

    /// Returns the [`Backlog::lookahead`]. A released follower has none, because it fetches all
    /// delegated entries at once.
    fn lookahead(&self) -> Lookahead {
        let backlog = self.backlog.as_ref().filter(|_| self.replays.fetches);
        let has_provider = self.replays.provider.is_some();
        let ahead = backlog.and_then(|backlog| backlog.lookahead(self.next, has_provider));
        ahead.unwrap_or_default()
    }

    /// Returns true if the follower fetches delegated entries with timeouts of its own.
    pub(super) fn fetches_entries(&self) -> bool {
        self.is_delegating() && self.replays.fetches
    }

    /// Returns true if the follower is still busy with the entries that were delegated earlier.
    pub(super) fn has_waiting_hashes(&self, now: Time) -> bool {
        self.inflights.has_waiting_hashes(now)
    }

    /// Restarts the timer of the delegated appends, whose entries are arriving at the follower.
    pub(super) fn on_replaying(&mut self, now: Time) {
        if matches!(self.mode, Mode::Delegate(_)) {
            self.inflights.restart_timer(now);
        }
    }

    /// Returns to normal appends once the delegated ones are acknowledged.
    pub(super) fn stop_delegating(&mut self) {
        if let Mode::Delegate(upto) = self.mode {
            self.replays.direct_upto = self.replays.direct_upto.max(upto);
        }
        self.mode = if self.is_idle() {
            Mode::Replicate
        } else {
            Mode::Delegate(self.next.previous())
        };
    }

    /// Starts streaming the entries after `anchor`, for staging.
    ///
    /// The follower repeats its request for each `Behind` that was still on its way. The first
    /// entries are then in flight, and the check for lost entries covers them.
    pub(super) fn stage(&mut self, anchor: Cursor) {
        if let Mode::Stage(staged) = self.mode
            && staged.stream_id == self.stream_id
            && staged.anchor == anchor
            && staged.upto == anchor.index
        {
            return;
        }
        let staged = Staged {
            anchor,
            upto: anchor.index,
            checked: Index(0),
            stream_id: self.stream_id,
        };
        self.restart(Mode::Stage(staged), anchor.index.next());
    }

    /// Returns the last staged index, if the follower is staging and nothing is left to send.
    pub(crate) fn silent_stage(&self, last: Index) -> Option<Index> {
        match self.mode {
            Mode::Stage(staged) if self.is_idle() && self.next > last => Some(staged.upto),
            _ => None,
        }
    }

    /// Handles a `Staged` response.
    pub(super) fn staged(&mut self, upto: Index, now: Time, append_timeout: Duration) {
        let Mode::Stage(staged) = &mut self.mode else {
            return;
        };
        // An answer without progress means that the follower has dropped an append after a gap.
        let has_gap = upto == staged.upto && upto < staged.checked;
        staged.upto = staged.upto.max(upto);
        self.inflights.answered(upto, now, append_timeout);
        if has_gap {
            staged.checked = Index(0);
            self.restart(self.mode, upto.next());
        }
    }

    /// Stops sending entries, because the follower must restore a snapshot.
    pub(super) fn fall_behind(&mut self, last: Index) {
        // The ack of an append that is still in flight must not count as the end of a restore.
        let is_sending = self.is_replicating() || self.is_delegating();
        let in_flight = is_sending.then(|| self.next.previous());
        let reachable = self.matched.max(in_flight.unwrap_or_default());
        self.requested = last;
        self.inflights.stop_waiting();
        // The entries after the snapshot are a backlog, which would fill a large window at once.
        self.inflights.start_small();
        self.restart(Mode::Behind { reachable }, self.next);
    }

    /// Handles a timeout: makes the next append a check for lost entries.
    pub(super) fn check_for_loss(&mut self) {
        self.note_slow_arrival();
        match self.mode {
            Mode::Probe { previous, .. } => {
                self.probe(previous.map_or(self.next, |sent| sent.index.next()));
            }
            Mode::Replicate => self.probe(self.next),
            // Delegated entries come on a link that the check cannot test. The leader's own may
            // still be arriving, and would then be fetched too.
            Mode::Delegate(_) => self.probe(self.matched.max(self.replays.sent_upto).next()),
            Mode::Stage(_) => {}
            Mode::Behind { .. } => return,
        }
        self.check_due = true;
    }

    /// Like [`Self::check_for_loss`], for a follower that answers heartbeats. Its entries are
    /// probably still arriving, so the next ones stay in the log for up to `limit`.
    pub(super) fn check_slow_follower(&mut self, now: Time, limit: Duration) {
        let was_pinning = self.needs().is_some();
        self.check_for_loss();
        if let Mode::Probe { is_slow, .. } = &mut self.mode {
            *is_slow = was_pinning && self.inflights.waited(now) < limit;
        }
    }

    /// Returns true, at most once per `every`, if `Behind` should be repeated.
    pub(super) fn behind_due(&mut self, now: Time, every: Duration) -> bool {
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
            Mode::Stage(staged) => Some(staged.upto.next()),
            Mode::Probe { is_slow, .. } => {
                let replayed = self.backlog.as_ref().and_then(Backlog::needs);
                replayed.or(is_slow.then(|| self.matched.next()))
            }
            Mode::Behind { .. } => None,
        }
    }

    /// A planted bug: takes a restored snapshot to be as recent as the request for it.
    pub(super) fn assume_requested_snapshot(&mut self) {
        self.matched = self.matched.max(self.requested);
        self.restart(Mode::Replicate, self.matched.next());
    }

    /// A planted bug: forgets the confirmed read sequence.
    pub(in crate::raft) fn forget_confirmation(&mut self) {
        self.read = 0;
    }

    /// Checks the progress against the leader's log, which ends at `last`.
    pub(super) fn check_invariants(&self, last: Index) -> Checked {
        ensure(
            self.matched <= last && self.next <= last.next(),
            "the match index and the next index are within the leader's log",
        )?;
        let (appends, _) = self.in_flight();
        match self.mode {
            Mode::Probe { previous, .. } => ensure(
                appends == usize::from(previous.is_some()),
                "only the latest probe is in flight",
            ),
            Mode::Replicate => ensure(self.matched < self.next, "no matched entry is sent again"),
            Mode::Delegate(upto) => ensure(
                self.matched < self.next && upto <= last,
                "only unmatched entries of the log are delegated",
            ),
            Mode::Behind { .. } => ensure(appends == 0, "a follower that is behind gets no append"),
            Mode::Stage(staged) => ensure(
                staged.anchor.index <= staged.upto && staged.anchor.index < self.next,
                "only entries after the anchor are staged",
            ),
        }
    }
}

#[cfg(test)]
mod tests;
