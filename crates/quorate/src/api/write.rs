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
use quorate_core::{Cursor, GroupId, PeerId, Reply, Time};
use quorate_state::{
    collections::{OpOutcome, Outcome, Refusal},
    unstable::guard::{self, Guard},
    value::Comparison,
};
use tokio::sync::oneshot;

use super::{
    exchange::ExchangeRetry,
    upgrade::{Upgrade, UpgradeWait},
};
use crate::{
    base::name::IdempotencyKey,
    limits::COMMAND,
    mailbox::{
        call::{Call, CallError, IntoRequest},
        request::{Request, WriteClass, WriteRequest},
        shared::Shared,
    },
};

/// A write that a quorum has committed, with the outcome of applying it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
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
        "too many writes are in progress (limits: {} writes or {} MiB uncommitted per group, less \
         with little memory; {} requests or {} MiB queued per peer; {} writes of one client since \
         its oldest unfinished one), or clients have not yet acknowledged large results: the write \
         was not applied, try again later",
        quorate_core::limits::WAITING,
        quorate_core::limits::UNCOMMITTED_BYTES >> 20,
        crate::limits::MAILBOX_REQUESTS,
        crate::limits::MAILBOX_BYTES >> 20,
        quorate_state::limits::CLIENT_WINDOW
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
    /// [`Write::refusal_as_outcome`] gives the cursor of the refusal.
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
    /// The operation needs a newer state machine version than the group runs. Not applied.
    ///
    /// A group upgrades by itself once all its members, learners included, are reachable and
    /// support the version.
    #[error(
        "the operation needs state machine version {needed}, and the group has not upgraded: {}",
        upgrade_hint(held, too_old, unreachable)
    )]
    #[non_exhaustive]
    UpgradeRequired {
        /// The version that the operation needs.
        needed: u32,
        /// The members that run an older program.
        too_old: Vec<PeerId>,
        /// The other members that hold the upgrade back, because the leader cannot reach them.
        unreachable: Vec<PeerId>,
        /// The members that [hold](crate::GroupBuilder::hold_upgrade) an earlier version.
        held: Vec<PeerId>,
    },
    /// A condition or an operation cannot be part of this transaction. Not applied.
    #[error("the transaction is invalid: {reason}")]
    #[non_exhaustive]
    InvalidTransaction {
        /// The cause.
        reason: &'static str,
    },
    /// The write would grow the state beyond [`crate::GroupBuilder::max_state_bytes`]. Not applied.
    #[error(
        "the state has reached its limit of {limit} bytes, and the write was not applied: remove \
         data, or raise the limit of voter {voter}"
    )]
    #[non_exhaustive]
    QuotaExceeded {
        /// The smallest limit of all voters, in bytes.
        limit: u64,
        /// The name and the short id of a voter that has this limit.
        voter: String,
        /// The input of the write.
        value: I,
    },
    /// The idempotency key belongs to a write with another [`Write::fingerprint`]. Not applied.
    #[error(
        "the idempotency key belongs to a different write: this write was not applied, give it a \
         new key"
    )]
    #[non_exhaustive]
    KeyReused {
        /// The input of the write.
        value: I,
    },
    /// This peer runs an older version of the application than the write needs. Nothing was
    /// changed, and a member with a [newer version](crate::GroupBuilder::application_version) can
    /// make the write.
    #[error("this peer's application is outdated, and nothing was changed: {reason}")]
    #[non_exhaustive]
    Outdated {
        /// What this peer does not know.
        reason: String,
    },
}

fn upgrade_hint(held: &[PeerId], too_old: &[PeerId], unreachable: &[PeerId]) -> String {
    let steps = [
        ("lift the upgrade hold of the members that have one", held),
        ("upgrade the members that are too old", too_old),
        ("start or remove the unreachable members", unreachable),
    ];
    let step = |(step, peers): (&str, &[PeerId])| {
        let peers = Vec::from_iter(peers.iter().map(|peer| peer.short()));
        (!peers.is_empty()).then(|| format!("{step} ({})", peers.join(", ")))
    };
    let steps = Vec::from_iter(steps.into_iter().filter_map(step));
    if steps.is_empty() {
        return "try again".to_owned();
    }
    steps.join(", and ")
}

impl<I> WriteError<I> {
    /// Drops the write's input, so that the errors of all writes have one type.
    pub fn without_input(self) -> WriteError<()> {
        let value = ();
        match self {
            Self::Busy { .. } => WriteError::Busy { value },
            Self::Unavailable { .. } => WriteError::Unavailable { value },
            Self::Superseded { .. } => WriteError::Superseded { value },
            Self::Expired { .. } => WriteError::Expired { value },
            Self::Dropped { .. } => WriteError::Dropped { value },
            Self::Closed { .. } => WriteError::Closed { value },
            Self::KeyReused { .. } => WriteError::KeyReused { value },
            Self::QuotaExceeded { limit, voter, .. } => WriteError::QuotaExceeded {
                limit,
                voter,
                value,
            },
            Self::Unknown => WriteError::Unknown,
            Self::TooLarge => WriteError::TooLarge,
            Self::Refused(refusal) => WriteError::Refused(refusal),
            Self::Decoding { cursor, reason } => WriteError::Decoding { cursor, reason },
            Self::Encoding { reason } => WriteError::Encoding { reason },
            Self::Incomparable { reason } => WriteError::Incomparable { reason },
            Self::Outdated { reason } => WriteError::Outdated { reason },
            Self::InvalidTransaction { reason } => WriteError::InvalidTransaction { reason },
            Self::UpgradeRequired {
                needed,
                too_old,
                unreachable,
                held,
            } => WriteError::UpgradeRequired {
                needed,
                too_old,
                unreachable,
                held,
            },
        }
    }

    /// Returns true if the write has certainly changed nothing and never will.
    pub fn is_surely_not_applied(&self) -> bool {
        !matches!(
            self,
            Self::Unknown | Self::Expired { .. } | Self::Dropped { .. } | Self::Decoding { .. }
        )
    }
}

/// The reason why an outcome does not decode as the write's result.
#[derive(Debug)]
pub(crate) enum Undecoded {
    /// The state refused the write.
    Refused(Refusal),
    /// The outcome does not have the expected type.
    Foreign(String),
}

impl Undecoded {
    pub(crate) fn foreign(reason: impl fmt::Display) -> Self {
        Self::Foreign(reason.to_string())
    }

    /// The outcome belongs to another kind of write, which used the same idempotency key.
    pub(crate) fn unexpected() -> Self {
        Self::foreign("it is the outcome of a different operation")
    }
}

/// Decodes the outcome of a command with one operation.
pub(crate) fn single(outcome: &Bytes) -> Result<OpOutcome<'_>, Undecoded> {
    match Outcome::decode(outcome).map_err(Undecoded::foreign)? {
        Outcome::One(outcome) => Ok(outcome),
        Outcome::Refused(refusal) => Err(Undecoded::Refused(refusal)),
        _ => Err(Undecoded::unexpected()),
    }
}

/// Decodes the outcome of a write.
pub(crate) enum Decoder<O> {
    /// The common case, which needs no allocation.
    Function(fn(&Bytes) -> Result<O, Undecoded>),
    Closure(Box<DecodeOnce<O>>),
}

type DecodeOnce<O> = dyn FnOnce(&Bytes) -> Result<O, Undecoded> + Send + Sync;

impl<O> Decoder<O> {
    pub(crate) fn decode(self, outcome: &Bytes) -> Result<O, Undecoded> {
        match self {
            Self::Function(decode) => decode(outcome),
            Self::Closure(decode) => decode(outcome),
        }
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
    /// The group's state machine is too old for the command.
    UpgradeRequired(Box<Blockers>),
    /// A transaction cannot be put together.
    Invalid(&'static str),
}

/// The members that keep a group from upgrading to the version `needed`.
#[derive(Clone, Debug)]
pub(crate) struct Blockers {
    pub(crate) needed: u32,
    pub(crate) too_old: Vec<PeerId>,
    pub(crate) unreachable: Vec<PeerId>,
    pub(crate) held: Vec<PeerId>,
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
            Rejected::Invalid(reason) => Self::InvalidTransaction { reason },
            Rejected::UpgradeRequired(blockers) => Self::UpgradeRequired {
                needed: blockers.needed,
                too_old: blockers.too_old,
                unreachable: blockers.unreachable,
                held: blockers.held,
            },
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
///
/// A write to a collection can also become part of a [`crate::Transaction`] instead of being
/// awaited.
#[must_use = "a write does nothing unless it is awaited"]
pub struct Write<I, O> {
    call: Result<Call<WriteCall>, Rejected>,
    /// The input and the decoder, until the write completes.
    pending: Option<(I, Decoder<O>)>,
    /// Present while the command waits for the state machine version that it needs.
    upgrade: Option<Box<UpgradeWait>>,
    /// Present for a compare-and-exchange.
    retry: Option<Box<ExchangeRetry<I>>>,
    /// The checks that every attempt carries into the log.
    guard: Guard,
}

/// The payload of a write request.
#[derive(Clone, Debug)]
pub(crate) struct WriteCall {
    group: GroupId,
    command: Bytes,
    name: Option<Box<IdempotencyKey>>,
    guard: Option<Box<Guard>>,
    class: WriteClass,
}

impl WriteCall {
    /// Sets the command's idempotency key.
    pub(crate) fn name(&mut self, name: IdempotencyKey) {
        self.name = Some(Box::new(name));
    }
}

impl IntoRequest for WriteCall {
    type Answer = Result<Reply, CallError>;

    fn request(self, deadline: Time, reply: oneshot::Sender<Self::Answer>) -> Request {
        Request::Write(WriteRequest {
            group: self.group,
            command: self.command,
            name: self.name,
            guard: self.guard,
            class: self.class,
            deadline,
            reply,
        })
    }
}

impl<I, O> Write<I, O> {
    /// Prepares to write `command`, which is the encoding of `input`.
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
            guard: None,
            class: WriteClass::Plain,
        };
        Self {
            call: command.map(|command| Call::new(shared, payload(command))),
            pending: Some((input, Decoder::Function(decode))),
            upgrade: None,
            retry: None,
            guard: Guard::default(),
        }
    }

    /// Holds the command back until `upgrade` completes.
    pub(crate) fn after_upgrade(mut self, upgrade: Option<Box<UpgradeWait>>) -> Self {
        self.upgrade = upgrade;
        self
    }

    /// Replaces the decoder with the one that `wrap` makes of it.
    pub(crate) fn decoding<U>(self, wrap: impl FnOnce(Decoder<O>) -> Decoder<U>) -> Write<I, U> {
        Write {
            call: self.call,
            pending: self.pending.map(|(input, decoder)| (input, wrap(decoder))),
            upgrade: self.upgrade,
            retry: self.retry,
            guard: self.guard,
        }
    }

    /// Takes the write apart, to make it an operation of a transaction of `group`.
    pub(crate) fn into_parts(mut self, group: GroupId) -> Result<(Bytes, Decoder<O>), Rejected> {
        let planned = self.plan();
        self.call?;
        Err(Rejected::Invalid(match planned.zip(self.pending) {
            Some(((call, _), _)) if call.group != group => "an operation belongs to another group",
            Some(((call, _), _)) if call.name.is_some() => {
                "an operation has an idempotency key; set the key on the transaction's commit"
            }
            Some(((call, _), _)) if call.guard.is_some() => {
                "an operation has a fingerprint; set it on the transaction's commit"
            }
            Some(((call, _), (_, decoder))) => return Ok((call.command, decoder)),
            None => "an operation has been polled already",
        }))
    }

    /// Converts the outcome with `convert`, which runs once the write has been applied.
    pub fn map_outcome<U>(self, convert: impl FnOnce(O) -> U + Send + Sync + 'static) -> Write<I, U>
    where
        O: 'static,
    {
        self.decoding(|decoder| {
            Decoder::Closure(Box::new(|outcome| decoder.decode(outcome).map(convert)))
        })
    }

    /// Makes a refusal by the state machine an outcome, so that it comes with its cursor.
    ///
    /// [`WriteError::Refused`] then means that the write was refused before it reached the log.
    pub fn refusal_as_outcome(self) -> Write<I, Result<O, Refusal>>
    where
        O: 'static,
    {
        self.decoding(|decoder| {
            Decoder::Closure(Box::new(|outcome| match decoder.decode(outcome) {
                Err(Undecoded::Refused(refusal)) => Ok(Err(refusal)),
                decoded => decoded.map(Ok),
            }))
        })
    }

    /// Drops the input, so that errors do not return it. With [`Self::map_outcome`], this gives
    /// different operations one type, to collect them in a `Vec` for a [`crate::Transaction`].
    ///
    /// A compare-and-exchange then compares only encodings, as it does in a transaction.
    pub fn without_input(self) -> Write<(), O> {
        Write {
            call: self.call,
            pending: self.pending.map(|(_, decoder)| ((), decoder)),
            upgrade: self.upgrade,
            retry: None,
            guard: self.guard,
        }
    }

    /// Makes this exchange retry if `compare` finds its expected value in other stored bytes.
    pub(crate) fn comparing(
        mut self,
        shared: &Arc<Shared>,
        compare: fn(&I, &[u8]) -> Comparison,
    ) -> Self {
        self.retry = self.plan().map(|(payload, _)| {
            Box::new(ExchangeRetry::new(
                shared,
                payload.group,
                payload.command,
                compare,
            ))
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
    /// first to reach the log is applied, and the second gets its outcome unless both have a
    /// [`Self::fingerprint`]. Has no effect after the first poll.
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

    /// Ties the write's [idempotency key](Self::idempotency_key) to `request`: any bytes that are
    /// the same in all retries of this write, and differ for other writes. If a write with another
    /// fingerprint has used the key, this one fails with [`WriteError::KeyReused`].
    ///
    /// Only a hash of `request` is sent. It is checked from version 4 of the built-in collections
    /// on, and never for a custom machine. Has no effect after the first poll.
    pub fn fingerprint(self, request: &[u8]) -> Self {
        let guard = Guard {
            fingerprint: Some(guard::fingerprint(request)),
            ..self.guard
        };
        self.guarded(guard)
    }

    /// Sets the checks that are decided in the log.
    pub(crate) fn guarded(mut self, guard: Guard) -> Self {
        if let Ok(call) = &mut self.call
            && let Some(payload) = call.payload_mut()
        {
            self.guard = guard;
            payload.guard = boxed(guard);
        }
        self
    }

    pub(crate) fn class(mut self, class: WriteClass) -> Self {
        if let Ok(call) = &mut self.call
            && let Some(payload) = call.payload_mut()
        {
            payload.class = class;
        }
        self
    }

    /// Returns the encoded command, unless the write is invalid or has been polled.
    pub(crate) fn command(&mut self) -> Option<Bytes> {
        Some(self.plan()?.0.command)
    }

    /// Returns the payload and the timeout, or `None` if the write was rejected or has been polled.
    pub(crate) fn plan(&mut self) -> Option<(WriteCall, Duration)> {
        let call = self.call.as_mut().ok()?;
        let timeout = call.timeout();
        Some((call.payload_mut()?.clone(), timeout))
    }

    /// Replaces the request with a new attempt.
    pub(crate) fn resend(&mut self, shared: &Arc<Shared>, payload: WriteCall, timeout: Duration) {
        let mut call = Call::new(shared, payload);
        call.set_timeout(timeout);
        self.call = Ok(call);
    }

    /// Polls for the reply. Returns `Ready(None)` if the write was rejected before it was proposed.
    pub(crate) fn poll_answer(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Reply, CallError>>> {
        Poll::Ready(match ready!(self.poll_call(cx)) {
            Some(Ok(Reply::Committed { cursor, outcome })) => {
                let own = self.guard.accept(outcome).ok_or(CallError::KeyReused);
                Some(own.map(|outcome| Reply::Committed { cursor, outcome }))
            }
            answer => answer,
        })
    }

    fn poll_call(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Reply, CallError>>> {
        let Ok(call) = &mut self.call else {
            return Poll::Ready(None);
        };
        if let Some(retry) = &mut self.retry {
            retry.start(call.timeout());
        }
        if let Some(upgrade) = &mut self.upgrade {
            match ready!(upgrade.poll(cx, call)) {
                Upgrade::Done(answer) => {
                    self.upgrade = None;
                    if answer.is_some() {
                        return Poll::Ready(answer);
                    }
                }
                Upgrade::Unanswered(reply) => return Poll::Ready(Some(Ok(reply))),
                Upgrade::Blocked(blockers) => {
                    self.call = Err(Rejected::UpgradeRequired(blockers));
                    return Poll::Ready(None);
                }
            }
        }
        Pin::new(call).poll(cx).map(|it| Some(it.and_then(|it| it)))
    }

    /// Returns true if `answer` is a failed exchange that is not final. The write then holds a new
    /// request without an idempotency key, or the reason why it cannot retry, and must be polled
    /// again.
    pub(crate) fn retries_after(&mut self, answer: Option<&Result<Reply, CallError>>) -> bool {
        let (Some(retry), Some((input, _)), Some(Ok(Reply::Committed { outcome, .. }))) =
            (&mut self.retry, &self.pending, answer)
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
                guard: boxed(self.guard),
                class: WriteClass::Plain,
            };
            let mut call = Call::new(&retry.shared, payload);
            call.set_timeout(retry.remaining());
            call
        });
        true
    }

    /// Converts the reply into the caller's result, and completes the write.
    pub(crate) fn interpret(
        &mut self,
        answer: Option<Result<Reply, CallError>>,
    ) -> Result<Committed<O>, WriteError<I>> {
        let (value, decoder) = self
            .pending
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
                return match decoder.decode(&outcome) {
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
            Err(CallError::QuotaExceeded { limit, voter }) => WriteError::QuotaExceeded {
                limit,
                voter,
                value,
            },
            Err(CallError::KeyReused) => WriteError::KeyReused { value },
            Ok(_) | Err(CallError::Gone) => WriteError::Unknown,
        })
    }
}

/// Returns a guard as a request carries it. Most writes have none, and allocate nothing.
fn boxed(guard: Guard) -> Option<Box<Guard>> {
    (guard != Guard::default()).then(|| Box::new(guard))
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
