//! The errors of calling and of serving a function.

use quorate_core::PeerId;

use crate::{PayloadError, RecordError};

/// A call has no reply. [`CallError::may_have_run`] tells whether it is safe to repeat.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CallError<E = String> {
    /// The handler ran and returned this error.
    #[error("{0}")]
    Application(E),
    /// The request is too large or cannot be encoded. It was not sent.
    #[error("cannot send the request: {0}")]
    Request(PayloadError),
    /// No handler accepted the call before its deadline. The call did not run.
    #[error("the call did not run: {0}")]
    Unavailable(UnavailableCause),
    /// No handler can serve this call as it was made. The call did not run.
    #[error("peer {} rejected the call: {reason}", .peer.short())]
    Rejected {
        /// The last handler that was asked.
        peer: PeerId,
        /// The handler's explanation.
        reason: String,
    },
    /// The call may or may not have run.
    #[error("it is unknown whether the call ran on peer {}: {cause}", .peer.short())]
    Unknown {
        /// The last handler that may have run the call.
        peer: PeerId,
        /// Why no result arrived.
        cause: UnknownCause,
    },
    /// The handler panicked during the call. It keeps serving other calls.
    #[error("the handler on peer {} panicked: {message}", .peer.short())]
    Panicked {
        /// The handler's peer.
        peer: PeerId,
        /// The message of the panic.
        message: String,
    },
    /// The handler ran, but its result is too large or does not decode.
    #[error("the call ran on peer {}, but its reply is unusable: {reason}", .peer.short())]
    Reply {
        /// The handler's peer.
        peer: PeerId,
        /// The problem with the reply.
        reason: String,
    },
}

impl<E> CallError<E> {
    /// Returns false if no handler has started the call, so that repeating it is always safe.
    pub fn may_have_run(&self) -> bool {
        !matches!(
            self,
            Self::Request(_) | Self::Unavailable(_) | Self::Rejected { .. }
        )
    }
}

/// Why no handler accepted a call.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum UnavailableCause {
    /// No peer in the catalog offers the function.
    #[error("no peer offers the function")]
    NoHandler,
    /// Peers offer the function, but none satisfies the caller's requirements.
    #[error("no peer that offers the function meets the caller's requirements")]
    NoMatch,
    /// No connection to a handler could be made.
    #[error("no handler is reachable")]
    Unreachable,
    /// The reachable handlers stayed at their concurrency limit.
    #[error("the handlers are at their concurrency limit")]
    Busy,
    /// The caller does not satisfy the handlers' requirements.
    #[error("the caller does not meet the handlers' requirements")]
    Denied,
    /// The caller's own peer is closed.
    #[error("this peer is closed")]
    Closed,
}

/// Why the result of a call is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum UnknownCause {
    /// The deadline passed after the request was sent. The handler is cancelled.
    #[error("the deadline passed before the reply arrived")]
    Deadline,
    /// The connection failed after the request was sent.
    #[error("the connection was lost before the reply arrived")]
    ConnectionLost,
    /// The handler was dropped during the call.
    #[error("the handler stopped during the call")]
    HandlerStopped,
}

/// A handler cannot be started.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ServeError {
    /// The peer already has a handler of this function.
    #[error("this peer already serves the function {0:?}; drop that handler first")]
    Duplicate(String),
    /// The concurrency limit is zero.
    #[error("the concurrency limit is 0; it must be at least 1")]
    ZeroConcurrency,
    /// The function cannot be added to this peer's record, for example because of its name.
    #[error(transparent)]
    Record(#[from] RecordError),
}
