//! The [`Write`] future, its result and its errors.

use std::{
    fmt,
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use quorate_core::{Cursor, GroupId, Reply, Time};
use quorate_state::{collections::Refusal, value::Comparison};
use tokio::sync::oneshot;

use super::exchange::Retry;
use crate::{
    base::name::IdempotencyKey,
    limits::COMMAND,
    mailbox::{
        call::{Call, CallError, IntoRequest},
        request::{Request, WriteRequest},
        shared::Shared,
    },
};

/// A write that a quorum has committed, with the outcome of applying it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Committed<O> {
    /// The write's log position. A [`crate::Read::AtLeast`] of this cursor sees the write.
    pub cursor: Cursor,
    /// The state machine's result, which is the same on every peer.
    pub outcome: O,
}

/// A write failed, or its result is unknown.
///
/// Each variant says whether the write was applied; see also [`Self::is_surely_not_applied`].
/// Variants with a `value` return the input for a retry.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError<I> {
    /// Too many writes are in progress. Not applied; try again later.
    #[error(
        "too many writes are in progress (limits: {} writes or {} MiB uncommitted per group, {} \
         requests or {} MiB queued per peer): the write was not applied, try again later",
        quorate_core::limits::WAITING,
        quorate_core::limits::UNCOMMITTED_BYTES >> 20,
        crate::limits::MAILBOX_REQUESTS,
        crate::limits::MAILBOX_BYTES >> 20
    )]
    Busy {
        /// The input of the write.
        value: I,
    },
    /// There was no leader or no quorum before the deadline. Not applied; safe to retry.
    #[error("no leader or no quorum before the deadline: the write was not applied")]
    Unavailable {
        /// The input of the write.
        value: I,
    },
    /// A new leader overwrote the write's log entry. Not applied; safe to retry.
    #[error("a new leader overwrote the write's log entry: the write was not applied, try again")]
    Superseded {
        /// The input of the write.
        value: I,
    },
    /// The client is unknown or has expired. This attempt was not applied, but an earlier attempt
    /// with the same idempotency key may have been.
    #[error(
        "the client is unknown or has expired: this attempt was not applied, but an earlier one \
         may have been"
    )]
    Expired {
        /// The input of the write.
        value: I,
    },
    /// The result for this idempotency key is no longer stored, or the client has declared the
    /// sequence number complete. This attempt was not applied, but an earlier one may have been.
    #[error(
        "the result for this idempotency key is no longer stored, or the client has completed \
         this sequence number: this attempt was not applied, but an earlier one may have been"
    )]
    Dropped {
        /// The input of the write.
        value: I,
    },
    /// The network is closed on this peer, or the peer no longer participates in the group. Not
    /// applied.
    #[error("the network or the group is closed on this peer: the write was not applied")]
    Closed {
        /// The input of the write.
        value: I,
    },
    /// The deadline passed or the network closed while the write was in progress. The write may
    /// have been applied, or may be applied later. Read before retrying, or use a
    /// [`crate::Client`].
    #[error("it is not known whether the write was or will be applied")]
    Unknown,
    /// The encoded write exceeds [`COMMAND`] bytes. Not applied.
    #[error(
        "the write is larger than the limit of {} bytes per command: split it",
        COMMAND
    )]
    TooLarge,
    /// The state machine refused the write, as it does on every peer. Nothing changed.
    #[error("the write was refused: {0}")]
    Refused(Refusal),
    /// The write was applied, but its outcome cannot be decoded as this handle's types. Another
    /// handle probably uses different types.
    #[error(
        "the write at cursor {cursor} was applied, but its outcome cannot be decoded: {reason}"
    )]
    Decoding {
        /// The write's log position.
        cursor: Cursor,
        /// The decoder's message.
        reason: String,
    },
    /// The value or command cannot be encoded, or would not be read back unchanged. Not applied.
    #[error("the key or value could not be encoded: {reason}")]
    Encoding {
        /// The encoder's message.
        reason: String,
    },
    /// A [`crate::Map::compare_exchange`] could not decide by comparing bytes. Not applied.
    #[error("the stored value could not be compared: {reason}")]
    #[non_exhaustive]
    Incomparable {
        /// The cause and the fix.
        reason: &'static str,
    },
}

impl<I> WriteError<I> {
    /// Returns true if the write has certainly changed nothing and never will.
    pub fn is_surely_not_applied(&self) -> bool {
        !matches!(
            self,
            Self::Unknown | Self::Expired { .. } | Self::Dropped { .. } | Self::Decoding { .. }
        )
    }
}

/// An outcome that is no answer to the write.
#[derive(Debug)]
pub(crate) enum Undecoded {
    /// The state refused the write.
    Refused(Refusal),
    /// The outcome is none of the expected type.
    Foreign(String),
}

impl Undecoded {
    pub(crate) fn foreign(reason: impl fmt::Display) -> Self {
        Self::Foreign(reason.to_string())
    }
}

/// The reason why a write fails on this peer, before it is proposed.
#[derive(Clone, Debug)]
pub(crate) enum Rejected {
    /// The input cannot be encoded.
    Encoding(String),
    /// Every peer would refuse the command.
    Refused(Refusal),
    /// An exchange cannot be retried.
    Incomparable(&'static str),
}

impl Rejected {
    pub(crate) fn encoding(reason: impl fmt::Display) -> Self {
        Self::Encoding(reason.to_string())
    }
}

impl<I> From<Rejected> for WriteError<I> {
    fn from(rejected: Rejected) -> Self {
        match rejected {
            Rejected::Encoding(reason) => Self::Encoding { reason },
            Rejected::Refused(refusal) => Self::Refused(refusal),
            Rejected::Incomparable(reason) => Self::Incomparable { reason },
        }
    }
}

/// The future of a write.
///
/// The write starts at the first poll, and its timeout counts from then. Dropping the future
/// afterwards does not cancel the write, which may or may not be applied.
///
/// A write that may be in the log is never sent again, unless it has an idempotency key. See
/// [`Write::idempotency_key`] and [`crate::Client`].
#[must_use = "a write does nothing unless it is awaited"]
pub struct Write<I, O> {
    call: Result<Call<WriteCall>, Rejected>,
    input: Option<I>,
    decode: fn(&Bytes) -> Result<O, Undecoded>,
    /// Present for a compare-and-exchange.
    retry: Option<Box<Retry<I>>>,
}

/// A command for a group.
#[derive(Clone, Debug)]
pub(crate) struct WriteCall {
    group: GroupId,
    command: Bytes,
    name: Option<Box<IdempotencyKey>>,
}

impl WriteCall {
    /// Sets the command's idempotency key.
    pub(crate) fn name(&mut self, name: IdempotencyKey) {
        self.name = Some(Box::new(name));
    }
}

impl IntoRequest for WriteCall {
    type Answer = Reply;

    fn request(self, deadline: Time, reply: oneshot::Sender<Reply>) -> Request {
        Request::Write(WriteRequest {
            group: self.group,
            command: self.command,
            name: self.name,
            deadline,
            reply,
        })
    }
}

impl<I, O> Write<I, O> {
    /// Prepares to write `command`, which says `input`.
    pub(crate) fn new(
        shared: &Arc<Shared>,
        group: GroupId,
        command: Result<Bytes, Rejected>,
        input: I,
        decode: fn(&Bytes) -> Result<O, Undecoded>,
    ) -> Self {
        let payload = |command| WriteCall {
            group,
            command,
            name: None,
        };
        Self {
            call: command.map(|command| Call::new(shared, payload(command))),
            input: Some(input),
            decode,
            retry: None,
        }
    }

    /// Makes this exchange retry if `compare` finds its expected value in other stored bytes.
    pub(crate) fn comparing(
        mut self,
        shared: &Arc<Shared>,
        compare: fn(&I, &[u8]) -> Comparison,
    ) -> Self {
        self.retry = self.plan().map(|(payload, _)| {
            Box::new(Retry::new(shared, payload.group, payload.command, compare))
        });
        self
    }

    /// Sets the write's timeout. The default is [`crate::NetworkBuilder::timeout`].
    pub fn timeout(mut self, timeout: Duration) -> Self {
        if let Ok(call) = &mut self.call {
            call.set_timeout(timeout);
        }
        self
    }

    /// Sets an idempotency key, so that the write is applied at most once however often it is sent,
    /// and through whichever peers.
    ///
    /// A retry returns the cursor and the outcome of the original. After a leader change the peer
    /// resends the write until its deadline. Of two different writes with the same key, only the
    /// first to reach the log is applied. Has no effect after the first poll.
    ///
    /// Use this method for keys that must outlive the process. Otherwise use a [`crate::Client`],
    /// which manages the keys.
    pub fn idempotency_key(mut self, name: IdempotencyKey) -> Self {
        if let Ok(call) = &mut self.call
            && let Some(payload) = call.payload_mut()
        {
            payload.name(name);
            if let Some(retry) = &mut self.retry {
                retry.named = true;
            }
        }
        self
    }

    /// Returns what is asked and how long it may take; nothing if it cannot be, or has been.
    pub(crate) fn plan(&mut self) -> Option<(WriteCall, Duration)> {
        let call = self.call.as_mut().ok()?;
        let timeout = call.timeout();
        Some((call.payload_mut()?.clone(), timeout))
    }

    /// Asks anew.
    pub(crate) fn resend(&mut self, shared: &Arc<Shared>, payload: WriteCall, timeout: Duration) {
        let mut call = Call::new(shared, payload);
        call.set_timeout(timeout);
        self.call = Ok(call);
    }

    /// Waits for an answer; ready with nothing if the write could not be encoded.
    pub(crate) fn poll_answer(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Reply, CallError>>> {
        let Ok(call) = &mut self.call else {
            return Poll::Ready(None);
        };
        if let Some(retry) = &mut self.retry {
            retry.start(call.timeout());
        }
        Pin::new(call).poll(cx).map(Some)
    }

    /// Returns true if `answer` is a failed exchange that is not final. The write then holds a new
    /// unnamed request, or the reason why there can be none, and must be polled again.
    pub(crate) fn retries_after(&mut self, answer: Option<&Result<Reply, CallError>>) -> bool {
        let (Some(retry), Some(input), Some(Ok(Reply::Committed { outcome, .. }))) =
            (&mut self.retry, &self.input, answer)
        else {
            return false;
        };
        let Some(next) = retry.after(input, outcome).transpose() else {
            return false;
        };
        self.call = next.map(|command| {
            let payload = WriteCall {
                group: retry.group,
                command,
                name: None,
            };
            let mut call = Call::new(&retry.shared, payload);
            call.set_timeout(retry.remaining());
            call
        });
        true
    }

    /// Says what an answer means to whoever waits for the write, and ends it.
    pub(crate) fn interpret(
        &mut self,
        answer: Option<Result<Reply, CallError>>,
    ) -> Result<Committed<O>, WriteError<I>> {
        let value = self
            .input
            .take()
            .expect("the future was polled after it completed");
        let Some(answer) = answer else {
            let rejected = self.call.as_ref().err().cloned();
            return Err(rejected
                .expect("only a rejected write has no answer")
                .into());
        };
        Err(match answer {
            Ok(Reply::Committed { cursor, outcome }) => {
                return match (self.decode)(&outcome) {
                    Ok(outcome) => Ok(Committed { cursor, outcome }),
                    Err(Undecoded::Refused(refusal)) => Err(WriteError::Refused(refusal)),
                    Err(Undecoded::Foreign(reason)) => Err(WriteError::Decoding { cursor, reason }),
                };
            }
            Ok(Reply::Superseded) => WriteError::Superseded { value },
            Ok(Reply::Expired) => WriteError::Expired { value },
            Ok(Reply::Dropped) => WriteError::Dropped { value },
            Ok(Reply::Busy) | Err(CallError::Busy) => WriteError::Busy { value },
            Ok(Reply::Unavailable) => WriteError::Unavailable { value },
            Ok(Reply::TooLarge) => WriteError::TooLarge,
            Ok(Reply::Closed) | Err(CallError::Closed) => WriteError::Closed { value },
            Ok(_) | Err(CallError::Gone) => WriteError::Unknown,
        })
    }
}

impl<I, O> Unpin for Write<I, O> {}

impl<I, O> Future for Write<I, O> {
    type Output = Result<Committed<O>, WriteError<I>>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        loop {
            let answer = ready!(self.poll_answer(cx));
            if !self.retries_after(answer.as_ref()) {
                return Poll::Ready(self.interpret(answer));
            }
        }
    }
}

impl<I, O> fmt::Debug for Write<I, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Write").finish_non_exhaustive()
    }
}
