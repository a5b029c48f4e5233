//! The state of a consumer, without IO: one queue of batches, and a position per producer.
//!
//! Each producer gets credit for one window of queued bytes, so the consumer can always read its
//! connections. QUIC's own flow control would not do: a stream that is left unread for a few
//! thousand small packets fails its whole connection.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_core::PeerId;

use super::{
    error::RecvError,
    stats::{ConsumerStats, ProducerId},
    wire::{self, Advance, Feedback, Position, Reason, Reply, Start, Violation},
};
use crate::limits::STREAM_PRODUCERS;

/// One frame of a producer: a notice of missed items, records, or both in that order.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) producer: ProducerId,
    pub(super) notice: Option<RecvError>,
    /// Whole, valid records.
    pub(super) records: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum Phase {
    #[default]
    Disconnected,
    Subscribing,
    Connected,
    /// The producer no longer exists. The entry stays until its batches have left the queue.
    Finished,
}

#[derive(Default, Debug)]
struct Source {
    phase: Phase,
    position: Option<Position>,
    /// Whether the next session starts with new items.
    skip: bool,
    /// The cost of this producer's batches in the queue.
    queued: u64,
    /// The cost of the batches of the current session.
    received: u64,
    /// Orders the sources by their last subscription.
    last_session: u64,
}

impl Source {
    fn credit(&self, window: u64) -> u64 {
        self.received
            .saturating_add(window)
            .saturating_sub(self.queued)
    }
}

#[derive(Debug)]
pub(super) struct Inbox {
    window: u64,
    queue: VecDeque<Batch>,
    sources: BTreeMap<ProducerId, Source>,
    sessions: u64,
    stats: ConsumerStats,
}

impl Inbox {
    pub(super) fn new(window: usize) -> Self {
        Self {
            window: window.max(1) as u64,
            queue: VecDeque::new(),
            sources: BTreeMap::new(),
            sessions: 0,
            stats: ConsumerStats::default(),
        }
    }

    /// Begins a session, and returns its start and its credit. `first` applies to a new producer.
    ///
    /// Returns `None` until the application has taken enough from the queue.
    pub(super) fn subscribe(&mut self, producer: ProducerId, first: Start) -> Option<(Start, u64)> {
        if self.sources.len() >= STREAM_PRODUCERS && !self.sources.contains_key(&producer) {
            let is_idle = |it: &Source| it.phase == Phase::Disconnected && it.queued == 0;
            let idle = self.sources.iter().filter(|(_, it)| is_idle(it));
            let oldest = *idle.min_by_key(|(_, it)| it.last_session)?.0;
            self.sources.remove(&oldest);
        }
        let source = self.sources.entry(producer).or_default();
        if source.queued >= self.window || (source.skip && source.queued > 0) {
            return None;
        }
        self.sessions += 1;
        (source.phase, source.received) = (Phase::Subscribing, 0);
        source.last_session = self.sessions;
        let skip = source.skip;
        let resume = |position| Start::Resume { position, skip };
        let start = source.position.map_or(first, resume);
        Some((start, source.credit(self.window)))
    }

    /// Handles a frame of a session. Returns false if the frame ends the session.
    pub(super) fn receive(
        &mut self,
        producer: ProducerId,
        frame: &Bytes,
    ) -> Result<bool, Violation> {
        let unexpected = Violation("unexpected message");
        let source = self.sources.get_mut(&producer).ok_or(unexpected)?;
        match (wire::decode(frame)?, source.phase) {
            ((Reply::Accepted(sequence), _), Phase::Subscribing) => {
                self.stats.reconnects += u64::from(source.position.is_some());
                let first = Position { sequence, count: 0 };
                source.position.get_or_insert(first);
                (source.phase, source.skip) = (Phase::Connected, false);
                Ok(true)
            }
            ((Reply::Gone, _), Phase::Subscribing) => {
                source.phase = Phase::Finished;
                Ok(false)
            }
            ((Reply::Items(advance), records), Phase::Connected) => {
                if source.queued >= self.window {
                    return Err(Violation("items without credit"));
                }
                self.enqueue(producer, advance, records, false)?;
                Ok(true)
            }
            ((Reply::Closed(reason, advance), _), Phase::Connected) => {
                source.skip = true;
                source.phase = match reason {
                    Reason::Finished => Phase::Finished,
                    Reason::TooSlow | Reason::Excluded => Phase::Disconnected,
                };
                self.enqueue(producer, advance, Bytes::new(), reason == Reason::TooSlow)?;
                Ok(false)
            }
            _ => Err(unexpected),
        }
    }

    fn enqueue(
        &mut self,
        producer: ProducerId,
        advance: Advance,
        records: Bytes,
        too_slow: bool,
    ) -> Result<(), Violation> {
        let (mut rest, mut items, mut bytes) = (&records[..], 0_u64, 0);
        while !rest.is_empty() {
            let (_, value) = wire::take_record(&mut rest).ok_or(Violation("invalid record"))?;
            items += 1;
            bytes += value.len() as u64;
        }
        let source = self.sources.entry(producer).or_default();
        let position = source.position.get_or_insert_default();
        let (count, exact) = (advance.missed, advance.exact);
        position.sequence = advance.sequence;
        position.count = position.count.saturating_add(count).saturating_add(items);
        self.stats.items += items;
        self.stats.bytes += bytes;
        self.stats.missed = self.stats.missed.saturating_add(count);
        let cost = wire::cost(records.len());
        source.received += cost;
        source.queued += cost;
        let notice = match too_slow {
            true => Some(RecvError::TooSlow {
                producer,
                count,
                exact,
            }),
            false => (count > 0).then_some(RecvError::Missed {
                producer,
                count,
                exact,
            }),
        };
        self.queue.push_back(Batch {
            producer,
            notice,
            records,
        });
        Ok(())
    }

    /// Returns the current acknowledgement of a connected session.
    pub(super) fn feedback(&self, producer: ProducerId) -> Option<Feedback> {
        let source = self.sources.get(&producer)?;
        Some(Feedback::Ack {
            position: source
                .position
                .filter(|_| source.phase == Phase::Connected)?,
            credit: source.credit(self.window),
        })
    }

    /// Ends a session. Returns true if the producer may still exist.
    pub(super) fn disconnect(&mut self, producer: ProducerId) -> bool {
        let Some(source) = self.sources.get_mut(&producer) else {
            return false;
        };
        let exists = source.phase != Phase::Finished;
        if exists {
            source.phase = Phase::Disconnected;
        } else if source.queued == 0 {
            self.sources.remove(&producer);
        }
        exists
    }

    /// Makes the producers of `peer` resume with new items.
    pub(super) fn exclude(&mut self, peer: PeerId) {
        let of_peer = self.sources.iter_mut().filter(|(id, _)| id.peer == peer);
        of_peer.for_each(|(_, source)| source.skip = true);
    }

    /// Takes the oldest batch, which returns its credit.
    pub(super) fn pop(&mut self) -> Option<Batch> {
        let batch = self.queue.pop_front()?;
        if let Some(source) = self.sources.get_mut(&batch.producer) {
            source.queued -= wire::cost(batch.records.len());
            if source.phase == Phase::Finished && source.queued == 0 {
                self.sources.remove(&batch.producer);
            }
        }
        Some(batch)
    }

    /// Returns the connected producers.
    pub(super) fn producers(&self) -> impl Iterator<Item = ProducerId> {
        let all = self.sources.iter();
        all.filter_map(|(id, it)| (it.phase == Phase::Connected).then_some(*id))
    }

    pub(super) fn stats(&self) -> ConsumerStats {
        ConsumerStats {
            producers: self.producers().count(),
            queued_bytes: self.sources.values().map(|it| it.queued as usize).sum(),
            ..self.stats
        }
    }
}
