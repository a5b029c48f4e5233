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
//! **Timeout.** The timeout is twice the longest recent pause between two responses, and doubles
//! each time it expires. A fixed timeout would queue every window several times on a link that
//! needs seconds to carry one.

use std::{collections::VecDeque, time::Duration};

use crate::{cursor::Index, limits, time::Time};

/// The longest wait for an answer.
const MAX_TIMEOUT: Duration = Duration::from_secs(5);

/// For how long the quickest answer counts, at least.
const EPOCH: Duration = Duration::from_secs(10);

/// The window of one replication stream.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Inflights {
    flights: VecDeque<Inflight>,
    bytes: usize,
    /// How many bytes may be on their way.
    size: usize,
    /// From where on it grows slowly.
    calm: usize,
    /// The highest index that was ever sent.
    highest: Index,
    /// Up to where answers say no more than that the window was too large, which is known.
    judged: Index,
    /// The quickest answer of this epoch and of the one before.
    quickest: [Duration; 2],
    epoch: Time,
    /// When what is on its way counts as lost.
    resend_at: Time,
    /// How long the next wait for an answer is.
    append_timeout: Duration,
    /// Since when the next answer is waited for, sent again or not.
    waiting_since: Option<Time>,
}

/// One append on its way.
#[derive(Clone, Copy, Hash, Debug)]
struct Inflight {
    last: Index,
    bytes: usize,
    /// When it was sent; nothing if its entries were sent before.
    sent: Option<Time>,
}

impl Inflights {
    /// Starts with nothing on its way, and little room.
    pub(crate) fn new(now: Time) -> Self {
        Self {
            flights: VecDeque::new(),
            bytes: 0,
            size: limits::WINDOW_FIRST,
            calm: limits::INFLIGHT_BYTES,
            highest: Index(0),
            judged: Index(0),
            quickest: [Duration::MAX; 2],
            epoch: now,
            resend_at: Time::NEVER,
            append_timeout: Duration::ZERO,
            waiting_since: None,
        }
    }

    /// Begins anew on another link: what was learnt of the old one says nothing of this one, and
    /// its late answers are known as such.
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

    /// Tells whether nothing is on its way.
    pub(crate) fn is_empty(&self) -> bool {
        self.flights.is_empty()
    }

    /// Returns true if an unacknowledged append ends at `index`.
    pub(crate) fn has_append_ending_at(&self, index: Index) -> bool {
        self.flights.iter().any(|flight| flight.last == index)
    }

    /// Tells whether another append may be sent.
    pub(crate) fn has_room(&self) -> bool {
        self.flights.len() < limits::INFLIGHT_FRAMES && self.bytes < self.size
    }

    /// Returns how many appends are on their way, and the bytes of their entries.
    pub(crate) fn in_flight(&self) -> (usize, usize) {
        (self.flights.len(), self.bytes)
    }

    /// Returns how many bytes of entries an append may have: a part of the window, so that answers
    /// come while it is used.
    pub(crate) fn append(&self) -> usize {
        (self.size / 4).min(limits::APPEND_BYTES)
    }

    /// Notes that entries up to `last` were sent.
    pub(crate) fn sent(&mut self, last: Index, bytes: usize, now: Time, least: Duration) {
        let sent = (last > self.highest).then_some(now);
        self.highest = self.highest.max(last);
        self.flights.push_back(Inflight { last, bytes, sent });
        self.bytes += bytes;
        self.waiting_since.get_or_insert(now);
        if self.resend_at == Time::NEVER {
            self.append_timeout = self.append_timeout.max(least);
            self.resend_at = now.after(self.append_timeout);
        }
    }

    /// Notes an answer that covers everything up to `upto`.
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
            self.judge(newest, bytes, now, least);
            self.bytes -= bytes;
            self.learn(now, least);
            self.resend_at = now.after(self.append_timeout);
        }
        if self.flights.is_empty() {
            self.resend_at = Time::NEVER;
            self.waiting_since = None;
        }
    }

    /// Notes that a probe was answered, and forgets it.
    pub(crate) fn proven(&mut self, now: Time, least: Duration) {
        self.learn(now, least);
        self.waiting_since = None;
        self.clear();
    }

    /// Forgets what is on its way.
    pub(crate) fn clear(&mut self) {
        self.flights.clear();
        self.bytes = 0;
        self.resend_at = Time::NEVER;
    }

    /// Waits for the entries in flight once more, for the current timeout.
    pub(crate) fn restart_timer(&mut self, now: Time) {
        if !self.flights.is_empty() {
            self.resend_at = now.after(self.append_timeout);
        }
    }

    /// Forgets how long answers took: the last one may have waited for a peer that was away.
    pub(crate) fn unlearn(&mut self) {
        self.append_timeout = Duration::ZERO;
    }

    /// Forgets that an answer is waited for.
    pub(crate) fn wait_no_more(&mut self) {
        self.waiting_since = None;
    }

    /// Tells whether what is on its way counts as lost; waits twice as long the next time.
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

    /// Makes the window larger or smaller after an answer to `bytes` of what is on its way, which
    /// took as long as `newest` did.
    fn judge(&mut self, newest: Inflight, bytes: usize, now: Time, least: Duration) {
        let Some(sent) = newest.sent else {
            return;
        };
        let took = now.since(sent);
        if now.since(self.epoch) > EPOCH {
            self.epoch = now;
            self.quickest = [took, self.quickest[0]];
            self.calm = self.calm.max(self.size);
            self.size = limits::WINDOW_LEAST;
            self.judged = self.highest;
        }
        self.quickest[0] = self.quickest[0].min(took);
        let quickest = self.quickest[0].min(self.quickest[1]);
        if newest.last <= self.judged {
            return;
        }
        if took - quickest <= least / 2 {
            let used = self.bytes >= self.size / 2;
            let grow = if self.size < self.calm {
                bytes
            } else {
                bytes / 8
            };
            self.size += if used { grow } else { 0 };
            self.size = self.size.min(limits::INFLIGHT_BYTES);
        } else if self.size > limits::WINDOW_LEAST {
            self.shrink();
        } else {
            self.quickest = [took; 2];
        }
    }

    fn shrink(&mut self) {
        self.size = (self.size / 2).max(limits::WINDOW_LEAST);
        self.calm = self.size;
        self.judged = self.highest;
    }

    /// Learns from an answer how long the next one may take; never less than `least`.
    fn learn(&mut self, now: Time, least: Duration) {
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
