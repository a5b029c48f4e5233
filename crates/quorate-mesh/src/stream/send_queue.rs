//! The state of a producer, without IO: one buffer of items, and a position in it per consumer.
//!
//! The buffer is both the send queue of every consumer and the replay buffer, so an item is stored
//! once and one number bounds the memory. The slow-consumer policy decides what happens when the
//! oldest item must go while a consumer still needs it.
//!
//! A subscription numbers the items that its filters select. The difference between two such counts
//! is the exact number of missed items, even when the items and their subjects are gone.

#[cfg(test)]
mod tests;

use std::time::Duration;

use bytes::Bytes;
use quorate_core::PeerId;

use super::{
    buffer::{Buffer, Item},
    stats::{ConsumerInfo, ProducerStats},
    subject::SubjectFilter,
    wire::{self, Advance, Position, Reason, Reply, Start, Subscribe, Violation},
};
use crate::limits::{STREAM_BATCH, STREAM_CONSUMERS};

/// A value of this size ends its batch, and is written without being copied into the batch.
const LARGE_VALUE: usize = 16 << 10;

/// What a producer does when its buffer is full of items that a consumer has not received.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub enum SlowConsumer {
    /// Sending waits for the slowest consumer. No connected consumer misses an item.
    #[default]
    Block,
    /// The oldest items are dropped. The consumer continues with the oldest item that is left.
    DropOldest,
    /// The consumer is disconnected. It reconnects once it has emptied its queue, and continues
    /// with the next new item.
    Disconnect,
}

/// One connection of a subscription. A resumed subscription gets a new session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Session(u64);

/// What a session does next.
#[derive(Debug)]
pub(super) enum Next {
    /// Writes a frame of these three parts.
    Send(Reply, Vec<u8>, Bytes),
    Wait,
    /// The subscription has ended, or another session has taken it over.
    Stop,
}

#[derive(Debug)]
struct Subscription {
    peer: PeerId,
    consumer: u64,
    session: Session,
    filters: Vec<SubjectFilter>,
    /// The earliest position that can still be served. It is never before the buffer.
    floor: Position,
    /// The position after the last frame.
    sent: Position,
    acked: Position,
    /// The count at the end of the buffer.
    total: u64,
    /// Counts below this one include evicted items that the consumer may not have subscribed to.
    estimated: u64,
    credit: u64,
    credit_used: u64,
    closing: Option<Reason>,
    disconnected_at: Option<Duration>,
}

impl Subscription {
    fn selects(&self, item: &Item) -> bool {
        self.filters.is_empty() || self.filters.iter().any(|it| it.matches(&item.subject))
    }

    /// Returns true if `item`, the oldest one, is selected and `position` is not past it.
    fn needs(&self, item: &Item, sequence: u64, position: Position) -> bool {
        self.floor.sequence == sequence && position.count <= self.floor.count && self.selects(item)
    }

    fn skip_to(&mut self, end: u64) {
        self.floor = Position {
            sequence: end,
            count: self.total,
        };
    }

    fn close(&mut self, reason: Reason, end: u64) {
        self.closing.get_or_insert(reason);
        self.skip_to(end);
    }

    /// Moves the send position up to the floor, and returns the gap.
    fn catch_up(&mut self) -> Advance {
        let exact = self.sent.count >= self.estimated;
        let mut missed = 0;
        if self.sent.sequence < self.floor.sequence {
            missed = self.floor.count.saturating_sub(self.sent.count);
            self.sent = self.floor;
        }
        Advance {
            sequence: self.sent.sequence,
            missed,
            exact,
        }
    }

    fn is_connected(&self) -> bool {
        self.disconnected_at.is_none() && self.closing.is_none()
    }

    fn lag(&self) -> u64 {
        self.total.saturating_sub(self.acked.count)
    }
}

#[derive(Debug)]
pub(super) struct SendQueue {
    buffer: Buffer,
    capacity: usize,
    policy: SlowConsumer,
    subscriptions: Vec<Subscription>,
    sessions: u64,
    finished: bool,
    stats: ProducerStats,
}

impl SendQueue {
    pub(super) fn new(capacity: usize, policy: SlowConsumer) -> Self {
        Self {
            buffer: Buffer::default(),
            capacity,
            policy,
            subscriptions: Vec::new(),
            sessions: 0,
            finished: false,
            stats: ProducerStats::default(),
        }
    }

    /// Appends an item. The caller bounds the buffer by asking [`Self::make_room`] first.
    pub(super) fn push(&mut self, item: Item) {
        for subscription in &mut self.subscriptions {
            subscription.total += u64::from(subscription.selects(&item));
        }
        self.stats.items += 1;
        self.stats.bytes += item.value.len() as u64;
        self.buffer.push(item);
        self.make_room();
    }

    /// Evicts items down to the capacity. Returns false if a slow consumer prevents that.
    pub(super) fn make_room(&mut self) -> bool {
        while let Some(item) = self.buffer.excess(self.capacity) {
            let (first, end) = (self.buffer.first(), self.buffer.end());
            let blocks =
                |it: &Subscription| it.closing.is_none() && it.needs(item, first, it.acked);
            if self.policy == SlowConsumer::Block && self.subscriptions.iter().any(blocks) {
                return false;
            }
            for it in &mut self.subscriptions {
                if self.policy == SlowConsumer::Disconnect
                    && it.is_connected()
                    && it.needs(item, first, it.sent)
                {
                    self.stats.slow_disconnects += 1;
                    it.close(Reason::TooSlow, end);
                } else if it.floor.sequence == first {
                    it.floor.sequence += 1;
                    it.floor.count += u64::from(it.selects(item));
                }
            }
            self.buffer.evict();
        }
        true
    }

    /// Returns true if the consumer has a subscription or can get one.
    pub(super) fn has_place_for(&self, peer: PeerId, consumer: u64) -> bool {
        self.subscriptions.len() < STREAM_CONSUMERS || self.find(peer, consumer).is_some()
    }

    fn find(&self, peer: PeerId, consumer: u64) -> Option<usize> {
        let mut all = self.subscriptions.iter();
        all.position(|it| it.peer == peer && it.consumer == consumer)
    }

    /// Starts or resumes a subscription, and returns its session and its first sequence number.
    ///
    /// With `was_excluded`, the consumer gets no item that is already in the buffer.
    pub(super) fn subscribe(
        &mut self,
        peer: PeerId,
        request: &Subscribe,
        was_excluded: bool,
    ) -> Result<(Session, u64), Violation> {
        let filters = request.parse_filters()?;
        let (mut position, exact, skip) = self.resolve(request.start, was_excluded)?;
        let earlier = self.find(peer, request.consumer);
        let mut earlier = earlier.map(|index| self.subscriptions.swap_remove(index));
        if matches!(request.start, Start::Since { .. }) {
            // If the consumer did not learn that it was accepted, its first start still holds.
            earlier.take_if(|it| it.acked.count > 0 || was_excluded);
            position = earlier.as_ref().map_or(position, |it| it.acked);
        }
        self.sessions += 1;
        let evicted = self.buffer.first().saturating_sub(position.sequence);
        let mut new = Subscription {
            peer,
            consumer: request.consumer,
            session: Session(self.sessions),
            filters,
            floor: Position {
                sequence: position.sequence + evicted,
                count: position.count + evicted,
            },
            sent: position,
            acked: position,
            total: 0,
            estimated: 0,
            credit: request.credit,
            credit_used: 0,
            closing: None,
            disconnected_at: None,
        };
        match earlier {
            Some(earlier) if earlier.floor.sequence > position.sequence => {
                (new.floor, new.estimated) = (earlier.floor, earlier.estimated);
            }
            _ if evicted > 0 && !(exact && new.filters.is_empty()) => {
                new.estimated = new.floor.count;
            }
            _ => {}
        }
        let buffered = self.buffer.items_from(new.floor.sequence);
        new.total = new.floor.count + buffered.filter(|item| new.selects(item)).count() as u64;
        if skip {
            new.skip_to(self.buffer.end());
        }
        self.stats.subscriptions += 1;
        self.subscriptions.push(new);
        Ok((Session(self.sessions), position.sequence))
    }

    /// Returns the position of `start`, whether it is exact, and whether to skip from there.
    fn resolve(&self, start: Start, excluded: bool) -> Result<(Position, bool, bool), Violation> {
        let at = |sequence| Position { sequence, count: 0 };
        match start {
            Start::Since { .. } if excluded => Ok((at(self.buffer.end()), true, false)),
            Start::Since { micros, replay } => {
                let (sequence, exact) = self.buffer.sequence_at(Duration::from_micros(micros));
                let latest = if replay {
                    self.buffer.first()
                } else {
                    sequence
                };
                Ok((at(sequence.min(latest)), exact, false))
            }
            Start::Resume { position, skip } => {
                if position.count > position.sequence || position.sequence > self.buffer.end() {
                    return Err(Violation("resume position out of range"));
                }
                Ok((position, true, skip || excluded))
            }
        }
    }

    fn index_of(&self, session: Session) -> Option<usize> {
        let mut all = self.subscriptions.iter();
        all.position(|it| it.session == session)
    }

    /// Returns the session's next frame.
    pub(super) fn next(&mut self, session: Session) -> Next {
        let Some(index) = self.index_of(session) else {
            return Next::Stop;
        };
        let it = &mut self.subscriptions[index];
        if let Some(reason) = it.closing {
            it.skip_to(self.buffer.end());
            let advance = it.catch_up();
            self.stats.missed += advance.missed;
            self.subscriptions.swap_remove(index);
            return Next::Send(Reply::Closed(reason, advance), Vec::new(), Bytes::new());
        }
        if it.sent.count >= it.total || it.credit_used >= it.credit {
            return Next::Wait;
        }
        let mut advance = it.catch_up();
        let limit = (it.credit - it.credit_used).min(STREAM_BATCH as u64) as usize;
        let (mut records, mut tail) = (Vec::new(), Bytes::new());
        for item in self.buffer.items_from(it.sent.sequence) {
            it.sent.sequence += 1;
            if !it.selects(item) {
                continue;
            }
            it.sent.count += 1;
            wire::put_record_header(&mut records, &item.subject, item.value.len());
            if item.value.len() >= LARGE_VALUE {
                tail = item.value.clone();
                break;
            }
            records.extend_from_slice(&item.value);
            if records.len() >= limit {
                break;
            }
        }
        // The counts of a consumer that resumed at a false position must not keep the session busy.
        if it.sent.sequence == self.buffer.end() {
            it.sent.count = it.total;
        }
        advance.sequence = it.sent.sequence;
        it.credit_used += wire::cost(records.len() + tail.len());
        self.stats.missed += advance.missed;
        self.stats.batches += 1;
        Next::Send(Reply::Items(advance), records, tail)
    }

    pub(super) fn acknowledge(&mut self, session: Session, position: Position, credit: u64) {
        if let Some(index) = self.index_of(session) {
            let it = &mut self.subscriptions[index];
            it.acked.sequence = position.sequence.min(it.sent.sequence);
            it.acked.count = position.count.min(it.sent.count);
            it.credit = credit;
        }
    }

    pub(super) fn unsubscribe(&mut self, session: Session) {
        self.subscriptions.retain(|it| it.session != session);
    }

    /// Records that a session lost its connection. The subscription stays until it expires.
    pub(super) fn disconnect(&mut self, session: Session, now: Duration) {
        if let Some(index) = self.index_of(session) {
            self.subscriptions[index].disconnected_at = Some(now);
        }
    }

    /// Removes the subscriptions that have been disconnected for `timeout`, and returns the time at
    /// which the next one expires.
    pub(super) fn expire(&mut self, now: Duration, timeout: Duration) -> Option<Duration> {
        let deadline = |it: &Subscription| Some(it.disconnected_at?.saturating_add(timeout));
        self.subscriptions.retain(|it| {
            let expired = deadline(it).is_some_and(|deadline| deadline <= now);
            if expired && it.closing.is_none() {
                self.stats.unacknowledged += it.lag();
            }
            !expired
        });
        self.subscriptions.iter().filter_map(deadline).min()
    }

    /// Ends the subscriptions of the peers for which `is_excluded` returns true.
    pub(super) fn exclude(&mut self, mut is_excluded: impl FnMut(PeerId) -> bool) {
        for it in &mut self.subscriptions {
            if is_excluded(it.peer) {
                it.close(Reason::Excluded, self.buffer.end());
            }
        }
    }

    /// Ends every subscription. Items that were not sent yet are reported as missed.
    pub(super) fn finish(&mut self) {
        self.finished = true;
        for it in &mut self.subscriptions {
            if it.closing.is_none() {
                self.stats.unacknowledged += it.lag();
            }
            it.close(Reason::Finished, self.buffer.end());
        }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.finished
    }

    /// Returns the sequence number that the next item gets.
    pub(super) fn end(&self) -> u64 {
        self.buffer.end()
    }

    /// Returns true if every consumer has acknowledged its items before sequence number `end`.
    pub(super) fn is_delivered(&self, end: u64) -> bool {
        let mut all = self.subscriptions.iter();
        all.all(|it| it.closing.is_some() || it.lag() == 0 || it.acked.sequence >= end)
    }

    /// Returns the connected consumers.
    pub(super) fn consumers(&self) -> impl Iterator<Item = ConsumerInfo> {
        let connected = self.subscriptions.iter().filter(|it| it.is_connected());
        connected.map(|it| ConsumerInfo {
            peer: it.peer,
            lag: it.lag(),
        })
    }

    pub(super) fn stats(&self) -> ProducerStats {
        ProducerStats {
            buffered_bytes: self.buffer.bytes(),
            consumers: self.consumers().count(),
            ..self.stats
        }
    }
}
