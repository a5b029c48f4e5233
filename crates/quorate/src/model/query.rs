//! Reads as the driver sees them: the query, its answer and its errors.

use std::{fmt, sync::Arc};

use bytes::Bytes;

use super::{range::PageQuery, snapshot::Snapshot};

/// What a read wants to know of the state.
#[derive(Clone, Debug)]
pub(crate) enum Query {
    /// The value of one key of a map.
    Get { map: Arc<str>, key: Bytes },
    /// How many items a map has.
    Len { map: Arc<str> },
    /// One page of a map. The driver only takes the snapshot; the caller's task reads the page.
    Page(Arc<PageQuery>),
    /// The whole state, as it is; O(1).
    Snapshot,
}

/// What a read was told.
#[derive(Clone, Debug)]
pub(crate) enum Answer {
    Value(Option<Bytes>),
    Len(u64),
    Page(Snapshot, Arc<PageQuery>),
    Snapshot(Snapshot),
}

/// A read was not answered. Reads change nothing: any of them may be tried again.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// A limit was reached: too much is under way; try again later.
    #[error(
        "too many requests are in progress (limits: {} waiting reads per group, {} queued \
         requests per peer): try again later",
        quorate_core::limits::WAITING,
        crate::limits::MAILBOX_REQUESTS
    )]
    Busy,
    /// The state here did not become fresh enough until the deadline: no leader, no quorum, or
    /// this peer lags.
    #[error("the read timed out: there is no leader or no quorum, or this peer is lagging")]
    Unavailable,
    /// The group runs a newer version of its state machine than this peer's program can read: see
    /// [`crate::GroupStatus::version`].
    #[error(
        "the group runs a newer state machine version than this program supports: upgrade the \
         program"
    )]
    TooOld,
    /// The network is closed on this peer.
    #[error("the network is closed on this peer")]
    Closed,
    /// What is stored is not what this handle's types expect: another peer uses other types.
    #[error("the stored data cannot be decoded as this handle's types: {reason}")]
    Decoding {
        /// Why.
        reason: String,
    },
    /// A [`Read::Local`] reached its deadline before this peer had caught up with a leader for the
    /// first time since it started. Its state may lack writes that it served earlier.
    #[error(
        "this peer has not caught up with a leader since it started, so it does not know the \
         state yet: try again when the group has a quorum, or read at another peer"
    )]
    NotCaughtUp,
}

/// What is stored does not decode as the handle's types.
pub(crate) fn undecodable(reason: impl fmt::Display) -> ReadError {
    ReadError::Decoding {
        reason: reason.to_string(),
    }
}
