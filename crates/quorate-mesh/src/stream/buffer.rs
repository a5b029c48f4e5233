//! A producer's recent items, with the times at which they were sent.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;

use crate::limits::STREAM_ITEM_OVERHEAD;

/// The number of evicted items whose times are kept.
const SAMPLES: usize = 256;

#[derive(Debug)]
pub(super) struct Item {
    /// The time since the producer started.
    pub(super) sent: Duration,
    pub(super) subject: Box<str>,
    pub(super) value: Bytes,
}

impl Item {
    fn size(&self) -> usize {
        STREAM_ITEM_OVERHEAD + self.subject.len() + self.value.len()
    }
}

/// Items with consecutive sequence numbers.
#[derive(Default, Debug)]
pub(super) struct Buffer {
    items: VecDeque<Item>,
    first: u64,
    bytes: usize,
    /// Times and sequence numbers of some evicted items, in order. Older samples are sparser.
    samples: Vec<(Duration, u64)>,
    last_evicted: Option<Duration>,
}

impl Buffer {
    /// Returns the sequence number of the oldest item.
    pub(super) fn first(&self) -> u64 {
        self.first
    }

    /// Returns the sequence number that the next item gets.
    pub(super) fn end(&self) -> u64 {
        self.first + self.items.len() as u64
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the oldest item if the buffer exceeds `capacity`. The newest item always stays.
    pub(super) fn excess(&self, capacity: usize) -> Option<&Item> {
        let is_full = self.bytes > capacity && self.items.len() > 1;
        self.items.front().filter(|_| is_full)
    }

    /// Returns the items from `sequence` on, which must be in `first()..=end()`.
    pub(super) fn items_from(&self, sequence: u64) -> impl Iterator<Item = &Item> {
        self.items.range((sequence - self.first) as usize..)
    }

    pub(super) fn push(&mut self, item: Item) {
        self.bytes += item.size();
        self.items.push_back(item);
    }

    pub(super) fn evict(&mut self) {
        let Some(item) = self.items.pop_front() else {
            return;
        };
        let is_due = |&(time, _): &(Duration, u64)| item.sent >= time + Duration::from_millis(1);
        if self.samples.last().is_none_or(is_due) {
            if self.samples.len() == SAMPLES {
                self.samples = self.samples.iter().copied().step_by(2).collect();
            }
            self.samples.push((item.sent, self.first));
        }
        self.last_evicted = Some(item.sent);
        self.bytes -= item.size();
        self.first += 1;
    }

    /// Returns the sequence number of the first item that was sent at or after `time`.
    ///
    /// The flag is false if that item was evicted and the result is only a lower bound.
    pub(super) fn sequence_at(&self, time: Duration) -> (u64, bool) {
        if self.last_evicted.is_none_or(|sent| sent < time) {
            let older = self.items.partition_point(|item| item.sent < time);
            return (self.first + older as u64, true);
        }
        match self.samples.iter().rfind(|(sent, _)| *sent < time) {
            Some((_, sequence)) => (sequence + 1, false),
            None => (0, true),
        }
    }
}
