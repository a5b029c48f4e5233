//! The errors of opening a stream, sending to it and receiving from it.

use super::{stats::ProducerId, subject::SubjectError};
use crate::{PayloadError, RecordError, limits::STREAM_FILTERS};

/// A producer or a consumer cannot be opened.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenStreamError {
    /// The name is invalid, or the peer's catalog record has no room for it.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// A subject filter is invalid.
    #[error("invalid subject filter: {0}")]
    Filter(#[from] SubjectError),
    /// The consumer has this many subject filters, which exceeds [`STREAM_FILTERS`].
    #[error("{0} subject filters exceed the limit of {STREAM_FILTERS}; combine them with `*`")]
    TooManyFilters(usize),
}

/// A producer cannot send or deliver items.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The item is too large or cannot be encoded. The producer stays usable.
    #[error("the item was not sent: {0}")]
    Item(#[from] PayloadError),
    /// The subject is invalid. The producer stays usable.
    #[error("the item was not sent: {0}")]
    Subject(#[from] SubjectError),
    /// `try_send` would have to wait, for a slow consumer or for the minimum number of consumers.
    #[error("the item was not sent because a consumer is slow or missing; use `send` to wait")]
    WouldBlock,
    /// The producer stopped waiting for consumers that may not have received some items.
    #[error("a consumer was lost before it acknowledged {}", count_items(*items, true))]
    Unacknowledged {
        /// The number of items, summed over the lost consumers.
        items: u64,
    },
    /// The producer or its mesh is closed.
    #[error("the producer is closed")]
    Closed,
}

/// A consumer lost items. The stream continues after each of these errors.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RecvError {
    /// Items of this producer were dropped before they reached the consumer.
    #[error("missed {} of producer {producer}", count_items(*count, *exact))]
    #[non_exhaustive]
    Missed {
        /// The producer of the items.
        producer: ProducerId,
        /// The number of items.
        count: u64,
        /// False if `count` is an upper bound, because the producer no longer knows the subjects or
        /// the times of items that it dropped while it had no subscription of this consumer.
        exact: bool,
    },
    /// The producer disconnected this consumer under [`SlowConsumer::Disconnect`].
    ///
    /// The consumer reconnects by itself, and then reports the items since as [`Self::Missed`].
    ///
    /// [`SlowConsumer::Disconnect`]: crate::SlowConsumer::Disconnect
    #[error(
        "producer {producer} disconnected this slow consumer, which missed {}",
        count_items(*count, *exact)
    )]
    #[non_exhaustive]
    TooSlow {
        /// The producer of the items.
        producer: ProducerId,
        /// The number of items that were missed up to the disconnect.
        count: u64,
        /// False if `count` is an upper bound, as for [`Self::Missed`].
        exact: bool,
    },
    /// One item is not a value of the consumer's type.
    #[error("cannot decode an item of producer {producer}: {error}")]
    #[non_exhaustive]
    Undecodable {
        /// The producer of the item.
        producer: ProducerId,
        /// The cause.
        error: PayloadError,
    },
}

impl RecvError {
    /// Returns the number of items that this error stands for.
    pub fn lost_items(&self) -> u64 {
        match self {
            Self::Missed { count, .. } | Self::TooSlow { count, .. } => *count,
            Self::Undecodable { .. } => 1,
        }
    }
}

fn count_items(count: u64, exact: bool) -> String {
    let bound = if exact { "" } else { "at most " };
    let plural = if count == 1 { "" } else { "s" };
    format!("{bound}{count} item{plural}")
}
