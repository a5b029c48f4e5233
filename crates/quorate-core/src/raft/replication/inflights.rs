//! Flow control for one replication stream: the window of unacknowledged appends and its timeout.
//!
//! Appends are pipelined (dissertation, section 10.2.2). The dissertation leaves the depth open.
//!
//! **Window size.** QUIC bounds the bytes on the wire, but not the queue in front of a slow link.
//! That queue delays heartbeats, the reads that they confirm, and retransmissions. The window
//! therefore follows the delay, as in TCP Vegas (Brakmo, O'Malley and Peterson, SIGCOMM 1994):
//!
//! - The fastest recent response is the base delay of the path.
//! - A response that exceeds the base delay by more than half the append timeout was queued. The
//!   window is halved, once for all appends that were then in flight.
//! - Any other response grows a window that was in use. It grows by the acknowledged bytes up to
//!   the size at which it was halved, and by a fraction of them above that.
//! - The base delay is measured again every few seconds, because the path may have changed. The
//!   window is then so small that it causes no queue, so a slow response shows the true delay.
//! - A response to an append that was sent twice gives no sample, because it may answer either copy
//!   (Karn and Partridge, SIGCOMM 1987).
//!
//! **Hashes** are different. A follower fetches their entries within a window of its own, which
//! alone bounds the link's queue, and which runs empty unless hashes wait at the follower. Their
//! delay therefore halves this window only above a fixed *lead*. The hashes of a replay's
//! [lookahead](super::backlog) lie beyond the window and are meant to wait, so they never halve it.
//!
//! **Timeout.** The timeout is twice the longest recent pause between two responses, and doubles
//! each time it expires. A fixed timeout would queue every window several times on a link that
//! needs seconds to carry one.

use std::{collections::VecDeque, time::Duration};

use crate::{cursor::Index, limits, time::Time};

/// The longest wait for an answer.
const MAX_TIMEOUT: Duration = Duration::from_secs(5);

/// The interval at which the base delay is measured again.
const EPOCH: Duration = Duration::from_secs(10);

/// The lead of hashes, in their least timeouts. Half of it must still cover a follower's window.
const LEAD_TIMEOUTS: u32 = 3;

/// The least append timeout of a stream that has a backlog.
const BACKLOG_TIMEOUT: Duration = Duration::from_millis(600);

/// The size of a backlog's first appends on a link: a quarter of a second at 256 kbit/s.
const FIRST_BACKLOG_APPEND: usize = 8 << 10;

/// Returns the append timeout of a stream, which also sets the delay that its window may cause.
///
/// A stream has a *backlog* if committed entries are still unsent. No commit waits for such a
/// stream, and it gains on the writes only while its link is busy. Its window must therefore also
/// cover large entries and the follower's slow fsyncs.
pub(in crate::raft) fn timeout_for(has_backlog: bool, append_timeout: Duration) -> Duration {
    if has_backlog {
        append_timeout.max(BACKLOG_TIMEOUT)
    } else {
        append_timeout
    }
}

/// The window of one replication stream.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Inflights {
    flights: VecDeque<Inflight>,
    bytes: usize,
    /// The bytes that were acknowledged on this link.
    delivered: usize,
    /// The window: the bytes that may be in flight.
    size: usize,
    /// The window size above which growth is slow; TCP's slow-start threshold.
    threshold: usize,
    /// The highest index that was ever sent.
    highest: Index,
    /// Responses up to this index do not resize the window, because they predate its last
    /// reduction.
    judged: Index,
    /// The fastest response of this epoch and of the previous one.
    quickest: [Duration; 2],
    epoch: Time,
    /// When the appends in flight time out.
    resend_at: Time,
    /// The current timeout.
    append_timeout: Duration,
    /// When the wait for the next response began. A retransmission does not reset it.
    waiting_since: Option<Time>,
}

/// One unacknowledged append.
#[derive(Clone, Copy, Hash, Debug)]
struct Inflight {
    last: Index,
    bytes: usize,
    /// When the append was sent, or `None` for a retransmission.
    sent: Option<Time>,
    /// The time within which a hash should be acknowledged, or `None` for entries.
    lead: Option<Duration>,
    is_beyond_window: bool,
}

impl Inflights {
    /// Creates an empty window of the initial size.
    pub(crate) fn new(now: Time) -> Self {
        Self {
            flights: VecDeque::new(),
            bytes: 0,
            delivered: 0,
            size: limits::WINDOW_FIRST,
            threshold: limits::INFLIGHT_BYTES,
            highest: Index(0),
            judged: Index(0),
            quickest: [Duration::MAX; 2],
            epoch: now,
            resend_at: Time::NEVER,
            append_timeout: Duration::ZERO,
            waiting_since: None,
        }
    }

    /// Resets the window size and the base delay for a new link. Responses to earlier appends give
    /// no sample.
    pub(crate) fn relink(&mut self, now: Time) {
        let mut flights = std::mem::take(&mut self.flights);
        for flight in &mut flights {
            flight.sent = None;
        }
        *self = Self {
            flights,
            bytes: self.bytes,
            resend_at: self.resend_at,
            append_timeout: self.append_timeout,
            waiting_since: self.waiting_since,
            ..Self::new(now)
        };
    }

    /// Makes the window begin its growth at the smallest size.
    pub(crate) fn start_small(&mut self) {
        self.size = limits::WINDOW_LEAST;
    }

    /// Takes the appends after `index` for first transmissions, whose responses resize the window.
    pub(crate) fn sample_after(&mut self, index: Index) {
        self.highest = index;
        self.judged = self.judged.min(index);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.flights.is_empty()
    }

    /// Returns the last index and the bytes of the oldest unacknowledged append.
    pub(crate) fn oldest(&self) -> Option<(Index, usize)> {
        let flight = self.flights.front()?;
        Some((flight.last, flight.bytes))
    }

    /// Returns true if an unacknowledged append ends at `index`.
    pub(crate) fn has_append_ending_at(&self, index: Index) -> bool {
        self.flights.iter().any(|flight| flight.last == index)
    }

    /// Returns true if another append may be sent.
    ///
    /// An entry cannot be split, so one append may take most of the window. It does not count once
    /// it is the oldest, because the link would otherwise be idle until its response arrives.
    pub(crate) fn has_room(&self) -> bool {
        let oldest = self.flights.front().map_or(0, |flight| flight.bytes);
        let uncounted = if oldest > self.size / 2 { oldest } else { 0 };
        self.flights.len() < limits::INFLIGHT_FRAMES && self.bytes - uncounted < self.size
    }

    /// Returns true if the bytes in flight fill the window, including those of a large entry.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= self.size
    }

    /// Returns true if more entries may be delegated to a follower that fetches them within a
    /// window of its own. The hashes run ahead, so that this window never waits for a round trip,
    /// or for the last piece of a large entry.
    pub(crate) fn has_room_for_hashes(&self) -> bool {
        self.flights.len() < 2 || self.bytes < (self.size * 4).min(limits::INFLIGHT_BYTES)
    }

    /// Returns true if the oldest hash has waited for longer than an idle follower needs.
    pub(crate) fn has_waiting_hashes(&self, now: Time) -> bool {
        let oldest = self.flights.front();
        let times = oldest.and_then(|flight| flight.sent.zip(flight.lead));
        times.is_some_and(|(sent, lead)| now.since(sent) > lead / LEAD_TIMEOUTS)
    }

    /// Returns the number of appends in flight, and the bytes of their entries.
    pub(crate) fn in_flight(&self) -> (usize, usize) {
        (self.flights.len(), self.bytes)
    }

    /// Returns the size limit of one append. It is a fraction of the window, so that responses
    /// arrive while the window is in use.
    pub(crate) fn append(&self) -> usize {
        (self.size / 4).min(limits::APPEND_BYTES)
    }

    /// Returns the size limit of one append of committed entries.
    ///
    /// An outage loses the append that is arriving. With this limit, that is at most an eighth of
    /// what the link has delivered, so a thin link that keeps failing still makes progress.
    pub(crate) fn backlog_append(&self) -> usize {
        let share = (self.delivered / 8).max(FIRST_BACKLOG_APPEND);
        self.append().min(share)
    }

    /// Records an append that ends at `last`. `least` is the minimum timeout.
    pub(crate) fn sent(&mut self, last: Index, bytes: usize, now: Time, least: Duration) {
        let sent = (last > self.highest).then_some(now);
        self.highest = self.highest.max(last);
        self.flights.push_back(Inflight {
            last,
            bytes,
            sent,
            lead: None,
            is_beyond_window: false,
        });
        self.bytes += bytes;
        self.waiting_since.get_or_insert(now);
        if self.resend_at == Time::NEVER {
            self.append_timeout = self.append_timeout.max(least);
            self.resend_at = now.after(self.append_timeout);
        }
    }

    /// Like [`Self::sent`], for the hash of entries that the follower fetches in its own window.
    pub(crate) fn sent_hash(&mut self, last: Index, bytes: usize, now: Time, least: Duration) {
        let is_beyond_window = !self.has_room_for_hashes();
        self.sent(last, bytes, now, least);
        if let Some(flight) = self.flights.back_mut() {
            flight.lead = Some(least * LEAD_TIMEOUTS);
            flight.is_beyond_window = is_beyond_window;
        }
    }

    /// Records a response that acknowledges the entries up to `upto`.
    pub(crate) fn answered(&mut self, upto: Index, now: Time, least: Duration) {
        let (mut bytes, mut newest) = (0, None);
        while self
            .flights
            .front()
            .is_some_and(|flight| flight.last <= upto)
        {
            newest = self.flights.pop_front();
            bytes += newest.map_or(0, |flight| flight.bytes);
        }
        if let Some(newest) = newest {
            self.resize(newest, bytes, now, least);
            self.bytes -= bytes;
            self.delivered = self.delivered.saturating_add(bytes);
            self.adapt_timeout(now, least);
            self.resend_at = now.after(self.append_timeout);
        }
        if self.flights.is_empty() {
            self.resend_at = Time::NEVER;
            self.waiting_since = None;
        }
    }

    /// Records the response to a probe, and empties the window.
    pub(crate) fn proven(&mut self, now: Time, least: Duration) {
        self.adapt_timeout(now, least);
        self.waiting_since = None;
        self.clear();
    }

    /// Forgets the appends in flight.
    pub(crate) fn clear(&mut self) {
        self.flights.clear();
        self.bytes = 0;
        self.resend_at = Time::NEVER;
    }

    /// Restarts the timer for the appends in flight, with the current timeout.
    pub(crate) fn restart_timer(&mut self, now: Time) {
        if !self.flights.is_empty() {
            self.resend_at = now.after(self.append_timeout);
        }
    }

    /// Resets the timeout, because the last sample may include the follower's downtime.
    pub(crate) fn reset_timeout(&mut self) {
        self.append_timeout = Duration::ZERO;
    }

    /// Returns the pause between two responses to which the timeout has adapted, if it can.
    pub(crate) fn response_time(&self) -> Option<Duration> {
        (self.append_timeout < MAX_TIMEOUT).then_some(self.append_timeout / 2)
    }

    /// Returns for how long no append has been answered.
    pub(crate) fn waited(&self, now: Time) -> Duration {
        self.waiting_since
            .map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Ends the current wait without taking a sample.
    pub(crate) fn stop_waiting(&mut self) {
        self.waiting_since = None;
    }

    /// Returns true if the timer has expired. The timeout then doubles, and the window shrinks.
    pub(crate) fn timed_out(&mut self, now: Time) -> bool {
        if now < self.resend_at {
            return false;
        }
        self.append_timeout = (self.append_timeout * 2).min(MAX_TIMEOUT);
        if self.highest > self.judged {
            self.shrink();
        }
        true
    }

    /// Resizes the window after a response that acknowledges `bytes`, up to the append `newest`.
    fn resize(&mut self, newest: Inflight, bytes: usize, now: Time, least: Duration) {
        let Some(sent) = newest.sent else {
            return;
        };
        let took = now.since(sent);
        let is_quick = match newest.lead {
            Some(lead) => {
                // The entries that follow the hashes keep the size of the window.
                self.epoch = now;
                took <= lead
            }
            None => self.queueing_delay(took, now) <= least / 2,
        };
        if newest.last <= self.judged || (newest.is_beyond_window && !is_quick) {
            return;
        }
        if is_quick {
            let used = self.bytes >= self.size / 2;
            let grow = if self.size < self.threshold {
                bytes
            } else {
                bytes / 8
            };
            self.size += if used { grow } else { 0 };
            self.size = self.size.min(limits::INFLIGHT_BYTES);
        } else if self.size > limits::WINDOW_LEAST {
            self.shrink();
        } else if newest.lead.is_none() {
            self.quickest = [took; 2];
        }
    }

    /// Updates the base delay with a response time, and returns the rest of that time.
    fn queueing_delay(&mut self, took: Duration, now: Time) -> Duration {
        if now.since(self.epoch) > EPOCH {
            self.epoch = now;
            self.quickest = [took, self.quickest[0]];
            self.threshold = self.threshold.max(self.size);
            self.size = limits::WINDOW_LEAST;
            self.judged = self.highest;
        }
        self.quickest[0] = self.quickest[0].min(took);
        took - self.quickest[0].min(self.quickest[1])
    }

    fn shrink(&mut self) {
        self.size = (self.size / 2).max(limits::WINDOW_LEAST);
        self.threshold = self.size;
        self.judged = self.highest;
    }

    /// Adapts the timeout to a response. The timeout is never below `least`.
    fn adapt_timeout(&mut self, now: Time, least: Duration) {
        let took = self.waiting_since.map(|since| now.since(since));
        let twice = took.unwrap_or_default() * 2;
        self.append_timeout = (self.append_timeout / 2)
            .max(twice)
            .min(MAX_TIMEOUT)
            .max(least);
        self.waiting_since = Some(now);
    }
}

#[cfg(test)]
mod tests;
