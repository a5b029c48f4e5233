//! What producers and consumers report about themselves and each other.

use std::fmt;

use quorate_core::PeerId;

/// The identity of a producer. A producer that is created again has a new identity.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ProducerId {
    pub(super) peer: PeerId,
    pub(super) instance: u64,
}

impl ProducerId {
    /// Returns the authenticated peer that runs the producer.
    pub fn peer(&self) -> PeerId {
        self.peer
    }
}

impl fmt::Display for ProducerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:.10}/{:08x}",
            self.peer.to_string(),
            self.instance as u32
        )
    }
}

/// A consumer that is connected to a producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct ConsumerInfo {
    /// The peer that runs the consumer.
    pub peer: PeerId,
    /// The number of its items that the consumer has not acknowledged.
    pub lag: u64,
}

/// The counters of a producer, since it was created.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct ProducerStats {
    /// Items that the producer accepted.
    pub items: u64,
    /// The encoded size of those items.
    pub bytes: u64,
    /// Frames of items that were sent, summed over consumers.
    pub batches: u64,
    /// Items that consumers were told they missed, summed over consumers.
    pub missed: u64,
    /// Items that a consumer had not acknowledged when the producer stopped waiting for it.
    pub unacknowledged: u64,
    /// Subscriptions that were accepted, including resumed ones.
    pub subscriptions: u64,
    /// Consumers that were disconnected for being slow.
    pub slow_disconnects: u64,
    /// Consumers that are connected now.
    pub consumers: usize,
    /// The current size of the buffer.
    pub buffered_bytes: usize,
}

/// The counters of a consumer, since it was created.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[non_exhaustive]
pub struct ConsumerStats {
    /// Items that arrived, including those that are still queued.
    pub items: u64,
    /// The encoded size of those items.
    pub bytes: u64,
    /// Items that were missed.
    pub missed: u64,
    /// Items that could not be decoded.
    pub undecodable: u64,
    /// Subscriptions that were resumed.
    pub reconnects: u64,
    /// Producers that are connected now.
    pub producers: usize,
    /// The current size of the queue.
    pub queued_bytes: usize,
}
