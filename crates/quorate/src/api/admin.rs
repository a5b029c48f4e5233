//! Admin requests: leadership transfer, leaving a group, and checkpoints on demand.

use std::{
    fmt,
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use quorate_core::{ClientOp, Cursor, GroupId, Reply, Time};
use tokio::sync::oneshot;

use crate::{
    mailbox::{
        call::{Call, CallError, IntoRequest},
        request::Request,
        shared::Shared,
    },
    model::checkpoints::CheckpointError,
};

/// The future of a leadership transfer, a removal from the group, or a checkpoint.
///
/// The request starts at the first poll, and its timeout counts from then. Dropping the future
/// afterwards does not cancel the request, which may or may not complete.
#[must_use = "a request does nothing unless it is awaited"]
pub struct AdminRequest<E, T = ()> {
    call: Call<AdminCall>,
    interpret: fn(Result<Reply, CallError>) -> Result<T, E>,
}

/// A leadership transfer failed or timed out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TransferError {
    /// The target peer is not a voter.
    #[error("the target peer is not a voter of the group: name one of its voters")]
    NotVoter,
    /// The group has no other voter.
    #[error("cannot transfer leadership: the group has no other voter")]
    LastVoter,
    /// Too many admin requests are in progress. Try again later.
    #[error(
        "too many admin requests are in progress (limit: {} per group): try again later",
        quorate_core::limits::ADMIN_REQUESTS
    )]
    Busy,
    /// The deadline passed: there was no leader or no quorum, or the target was unreachable. The
    /// transfer may still complete.
    #[error("the leadership transfer timed out and may still complete: check the group's status")]
    Unavailable,
    /// The network is closed on this peer.
    #[error("the network is closed on this peer")]
    Closed,
}

/// Leaving a group failed or timed out.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LeaveError {
    /// This peer is the last voter. It can leave only by dissolving the group.
    #[error("this peer is the group's last voter and cannot leave: dissolve the group to end it")]
    LastVoter,
    /// Too many admin requests are in progress. Try again later.
    #[error(
        "too many admin requests are in progress (limit: {} per group): try again later",
        quorate_core::limits::ADMIN_REQUESTS
    )]
    Busy,
    /// There was no leader or no quorum before the deadline. The removal may still complete.
    #[error(
        "leaving the group timed out (no leader or no quorum) and may still complete: check the \
         group's status"
    )]
    Unavailable,
    /// The network is closed on this peer.
    #[error("the network is closed on this peer")]
    Closed,
}

impl TransferError {
    pub(crate) fn interpret(answer: Result<Reply, CallError>) -> Result<(), Self> {
        Err(match answer {
            Ok(Reply::Done) => return Ok(()),
            Ok(Reply::NotVoter) => Self::NotVoter,
            Ok(Reply::LastVoter) => Self::LastVoter,
            Ok(Reply::Busy) | Err(CallError::Busy) => Self::Busy,
            Ok(Reply::Closed) | Err(CallError::Closed | CallError::Gone) => Self::Closed,
            _ => Self::Unavailable,
        })
    }
}

impl LeaveError {
    pub(crate) fn interpret(answer: Result<Reply, CallError>) -> Result<(), Self> {
        Err(match answer {
            Ok(Reply::Done) => return Ok(()),
            Ok(Reply::LastVoter) => Self::LastVoter,
            Ok(Reply::Busy) | Err(CallError::Busy) => Self::Busy,
            Ok(Reply::Closed) | Err(CallError::Closed | CallError::Gone) => Self::Closed,
            _ => Self::Unavailable,
        })
    }
}

/// The payload of an admin request.
pub(crate) struct AdminCall {
    group: GroupId,
    make: Box<dyn FnOnce(Time) -> ClientOp + Send>,
}

impl AdminCall {
    /// Creates a payload. `make` builds the operation once the deadline is known.
    pub(crate) fn new(
        group: GroupId,
        make: impl FnOnce(Time) -> ClientOp + Send + 'static,
    ) -> Self {
        Self {
            group,
            make: Box::new(make),
        }
    }
}

impl IntoRequest for AdminCall {
    type Answer = Reply;

    fn request(self, deadline: Time, reply: oneshot::Sender<Reply>) -> Request {
        Request::Admin {
            group: self.group,
            op: Box::new((self.make)(deadline)),
            reply,
        }
    }
}

impl<E, T> AdminRequest<E, T> {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        group: GroupId,
        interpret: fn(Result<Reply, CallError>) -> Result<T, E>,
        make: impl FnOnce(Time) -> ClientOp + Send + 'static,
    ) -> Self {
        Self {
            call: Call::new(shared, AdminCall::new(group, make)),
            interpret,
        }
    }

    /// Sets the request's timeout. The default is [`crate::NetworkBuilder::timeout`].
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.call.set_timeout(timeout);
        self
    }
}

impl<E, T> Future for AdminRequest<E, T> {
    type Output = Result<T, E>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = ready!(Pin::new(&mut self.call).poll(cx));
        Poll::Ready((self.interpret)(answer))
    }
}

impl<E, T> fmt::Debug for AdminRequest<E, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AdminRequest").finish_non_exhaustive()
    }
}

impl CheckpointError {
    pub(crate) fn interpret(answer: Result<Reply, CallError>) -> Result<Cursor, Self> {
        Err(match answer {
            Ok(Reply::Checkpointed { anchor }) => return Ok(anchor),
            Ok(Reply::Busy) | Err(CallError::Busy) => Self::Busy,
            Ok(Reply::Closed) | Err(CallError::Closed | CallError::Gone) => Self::Closed,
            _ => Self::Unavailable,
        })
    }
}
