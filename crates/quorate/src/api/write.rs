//! Writes and what became of them.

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

/// A write that a quorum has, and that was applied at its cursor.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Committed<O> {
    /// Where the write stands in the log: [`crate::Read::AtLeast`] of it sees the write.
    pub cursor: Cursor,
    /// What the state answered, equal on every peer.
    pub outcome: O,
}

/// A write was not committed, or it is not known whether it was.
///
/// Where the write was surely not applied and may be tried again, its value comes back.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError<I> {
    /// A limit was reached: too much is under way. Surely not applied; try again later.
    #[error(
        "too many writes are in progress (limits: {} writes or {} MiB uncommitted per group, {} \
         requests or {} MiB queued per peer): the write was not applied, try again later",
        quorate_core::limits::WAITING,
        quorate_core::limits::UNCOMMITTED_BYTES >> 20,
        crate::limits::MAILBOX_REQUESTS,
        crate::limits::MAILBOX_BYTES >> 20
    )]
    Busy {
        /// What was to be written.
        value: I,
    },
    /// There was no leader, or no quorum, until the deadline. Surely not applied.
    #[error("no leader or no quorum before the deadline: the write was not applied")]
    Unavailable {
        /// What was to be written.
        value: I,
    },
    /// The write lost its place to another leader's entries. Surely never applied.
    #[error("a new leader overwrote the write's log entry: the write was not applied, try again")]
    Superseded {
        /// What was to be written.
        value: I,
    },
    /// The client is not known, or not any more. Not applied by this request; an earlier one of the
    /// same name may have been.
    #[error(
        "the client is unknown or has expired: this attempt was not applied, but an earlier one \
         may have been"
    )]
    Expired {
        /// What was to be written.
        value: I,
    },
    /// The write was answered before, and the answer is no longer kept; or the client has said
    /// that it would not repeat it. Not applied by this request.
    #[error(
        "the result for this idempotency key is no longer stored, or the client has completed \
         this sequence number: this attempt was not applied, but an earlier one may have been"
    )]
    Dropped {
        /// What was to be written.
        value: I,
    },
    /// The network was closed on this peer before, or its group takes no part any more. Surely not
    /// applied.
    #[error("the network or the group is closed on this peer: the write was not applied")]
    Closed {
        /// What was to be written.
        value: I,
    },
    /// The deadline came, or the network was closed here, while the write was under way: it may
    /// have been applied, may be later, or never. Read before writing again.
    #[error("it is not known whether the write was or will be applied")]
    Unknown,
    /// The write is larger than a command may be. Surely not applied.
    #[error(
        "the write is larger than the limit of {} bytes per command: split it",
        COMMAND
    )]
    TooLarge,
    /// The state refused the write, on every peer alike. It changed nothing and never will.
    #[error("the write was refused: {0}")]
    Refused(Refusal),
    /// The write was applied, but what it answered does not decode as this handle's types: another
    /// peer uses other types.
    #[error(
        "the write at cursor {cursor} was applied, but its outcome cannot be decoded: {reason}"
    )]
    Decoding {
        /// Where the write stands in the log.
        cursor: Cursor,
        /// Why.
        reason: String,
    },
    /// The value or command cannot be encoded, or would not be read back unchanged. Surely not
    /// applied.
    #[error("the key or value could not be encoded: {reason}")]
    Encoding {
        /// Why.
        reason: String,
    },
    /// A [`crate::Map::compare_exchange`] could not decide by comparing bytes. Surely not applied.
    #[error("the stored value could not be compared: {reason}")]
    #[non_exhaustive]
    Incomparable {
        /// The cause and the fix.
        reason: &'static str,
    },
}

impl<I> WriteError<I> {
    /// Tells whether the write surely has changed nothing and never will.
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

/// A write under way, as a future.
///
/// It does nothing before it is first polled. Dropping it later does not take the write back: it
/// may or may not be applied. The deadline counts from the first poll. Nothing is sent again once
/// it may be in the log, unless it has a name: see [`Write::idempotency_key`] and
/// [`crate::Client`].
#[must_use = "a write does nothing unless it is awaited"]
pub struct Write<I, O> {
    ask: Result<Call<WriteCall>, Rejected>,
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
    /// Gives the command a name.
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
        let draft = |command| WriteCall {
            group,
            command,
            name: None,
        };
        Self {
            ask: command.map(|command| Call::new(shared, draft(command))),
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
        self.retry = self
            .plan()
            .map(|(draft, _)| Box::new(Retry::new(shared, draft.group, draft.command, compare)));
        self
    }

    /// Sets how long the write may take; see [`crate::NetworkBuilder::timeout`] for the default.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        if let Ok(ask) = &mut self.ask {
            ask.set_timeout(timeout);
        }
        self
    }

    /// Gives the write a name, under which it is applied once however often it is sent, through
    /// whichever peers of the group.
    ///
    /// Whoever repeats it is told the cursor and the outcome of the one time it was applied. When a
    /// leader is lost, it is sent again by itself until the deadline. For those who keep names
    /// beyond this process; for others [`crate::Client`] does. Two different writes of one name are
    /// one write: the first to be applied. A name once polled stays.
    pub fn idempotency_key(mut self, name: IdempotencyKey) -> Self {
        if let Ok(ask) = &mut self.ask
            && let Some(draft) = ask.draft_mut()
        {
            draft.name(name);
            if let Some(retry) = &mut self.retry {
                retry.named = true;
            }
        }
        self
    }

    /// Returns what is asked and how long it may take; nothing if it cannot be, or has been.
    pub(crate) fn plan(&mut self) -> Option<(WriteCall, Duration)> {
        let ask = self.ask.as_mut().ok()?;
        let timeout = ask.timeout();
        Some((ask.draft_mut()?.clone(), timeout))
    }

    /// Asks anew.
    pub(crate) fn ask_again(&mut self, shared: &Arc<Shared>, draft: WriteCall, timeout: Duration) {
        let mut ask = Call::new(shared, draft);
        ask.set_timeout(timeout);
        self.ask = Ok(ask);
    }

    /// Waits for an answer; ready with nothing if the write could not be encoded.
    pub(crate) fn poll_answer(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Reply, CallError>>> {
        let Ok(ask) = &mut self.ask else {
            return Poll::Ready(None);
        };
        if let Some(retry) = &mut self.retry {
            retry.start(ask.timeout());
        }
        Pin::new(ask).poll(cx).map(Some)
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
        self.ask = next.map(|command| {
            let draft = WriteCall {
                group: retry.group,
                command,
                name: None,
            };
            let mut ask = Call::new(&retry.shared, draft);
            ask.set_timeout(retry.remaining());
            ask
        });
        true
    }

    /// Says what an answer means to whoever waits for the write, and ends it.
    pub(crate) fn judge(
        &mut self,
        answer: Option<Result<Reply, CallError>>,
    ) -> Result<Committed<O>, WriteError<I>> {
        let value = self
            .input
            .take()
            .expect("the future was polled after it completed");
        let Some(answer) = answer else {
            let rejected = self.ask.as_ref().err().cloned();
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
                return Poll::Ready(self.judge(answer));
            }
        }
    }
}

impl<I, O> fmt::Debug for Write<I, O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Write").finish_non_exhaustive()
    }
}
