//! Reads as the driver sees them: the query, its answer and its errors.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use quorate_core::Cursor;
use quorate_state::collections::Kind;

use super::{range::PageQuery, snapshot::Snapshot};

/// The query of a read.
#[derive(Clone, Debug)]
pub(crate) enum Query {
    /// The value of one key of a map.
    Get { map: Arc<str>, key: Bytes },
    /// The number of items in a map.
    Len { map: Arc<str> },
    /// One page of a map. The driver only takes the snapshot; the caller's task reads the page.
    Page(Arc<PageQuery>),
    /// A snapshot whose client table may be stale; O(1). It must not reach the application, which
    /// could hash or store it.
    Items,
    /// A snapshot of the whole state. The driver first flushes the cache of the client table.
    Snapshot,
    /// A short look at the same state as [`Self::Items`].
    Inspect(Arc<dyn Inspect>),
}

/// A read that runs in the driver. It holds no snapshot, so the next writes copy no nodes.
pub trait Inspect: fmt::Debug + Send + Sync {
    /// Reads `state`. Must neither block nor panic, and may take at most about a millisecond.
    fn inspect(&self, state: &Snapshot);
}

impl Query {
    pub(crate) fn needs_client_table(&self) -> bool {
        matches!(self, Self::Snapshot)
    }
}

/// The answer to a [`Query`].
#[derive(Clone, Debug)]
pub(crate) enum Answer {
    Value(Option<Bytes>),
    Len(u64),
    Page(Snapshot, Arc<PageQuery>),
    Snapshot(Snapshot),
    Inspected(Cursor),
    Failed(ReadError),
}

/// A read failed. Reads change nothing, so retrying is always safe.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// Too many requests are in progress. Try again later.
    #[error(
        "too many requests are in progress (limits: {} waiting reads per group, {} queued \
         requests per peer): try again later",
        quorate_core::limits::WAITING,
        crate::limits::MAILBOX_REQUESTS
    )]
    Busy,
    /// The deadline passed: there was no leader or no quorum, or this peer is lagging.
    #[error("the read timed out: there is no leader or no quorum, or this peer is lagging")]
    Unavailable,
    /// The group runs a newer state machine version than this program supports; see
    /// [`crate::GroupStatus::version`].
    #[error(
        "the group runs a newer state machine version than this program supports: upgrade the \
         program"
    )]
    TooOld,
    /// The network is closed on this peer.
    #[error("the network is closed on this peer")]
    Closed,
    /// The stored data cannot be decoded as this handle's types. Another handle probably uses
    /// different types.
    #[error("the stored data cannot be decoded as this handle's types: {reason}")]
    Decoding {
        /// The decoder's message.
        reason: String,
    },
    /// A [`crate::Read::Local`] reached its deadline before this peer had caught up with a leader
    /// for the first time since it started. Its state may lack writes that it served earlier.
    /// [`crate::Group::last_known`] fails in this way if this peer has no earlier state either.
    #[error(
        "this peer has not caught up with a leader since it started, so it does not know the \
         state yet: try again when the group has a quorum, or read at another peer"
    )]
    NotCaughtUp,
    /// The name belongs to another kind of collection.
    #[error("the name belongs to a {found}: use a handle of that kind, or another name")]
    #[non_exhaustive]
    WrongKind {
        /// The kind of the existing collection.
        found: Kind,
    },
}

/// Returns the error for stored data that does not decode as the handle's types.
pub(crate) fn undecodable(reason: impl fmt::Display) -> ReadError {
    ReadError::Decoding {
        reason: reason.to_string(),
    }
}
