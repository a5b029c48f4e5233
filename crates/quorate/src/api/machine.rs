//! The operations of a group with a custom state machine: execute, submit and query.

use std::{
    fmt,
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use quorate_core::{GroupId, Reply, Time};
use quorate_state::{
    StateMachine, UndecodableRows, View,
    collections::Refusal,
    typed::{TypedError, decode_outcome},
    value::encode_checked,
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    time::{Instant, sleep_until, timeout_at},
};

use super::{
    client::FAR,
    group::Group,
    read::{Read, Reading},
    write::{Rejected, Undecoded, Write, WriteError},
};
use crate::{
    mailbox::{
        call::{Call, CallError, IntoRequest},
        request::{Request, SubmitRequest},
    },
    model::{alarm::RowAlarm, query::ReadError, snapshot::Snapshot},
};

impl<M: StateMachine> Group<M> {
    /// Replicates `command` and returns its outcome, once a quorum has committed it and this peer
    /// or the leader has applied it.
    ///
    /// Costs one round trip between the leader and a quorum, plus one to the leader if this peer is
    /// not the leader. See [`Write`] for cancellation.
    ///
    /// # Errors
    /// See [`WriteError`]. A command that would not decode unchanged is not proposed, and fails
    /// with [`WriteError::Encoding`].
    pub fn execute(&self, command: M::Command) -> Write<M::Command, M::Outcome> {
        let encoded = encode(&command);
        Write::new(
            &self.shared,
            self.group_shared.group,
            encoded,
            command,
            outcome,
        )
    }

    /// Queues `command` for replication without waiting for the commit (fire and forget).
    ///
    /// Completes when this peer has accepted the command, which is ordered after all commands
    /// submitted earlier through this peer. The command is lost silently if the leader fails, or if
    /// there is no leader before the deadline.
    ///
    /// For backpressure, the future waits while [`crate::limits::SUBMITTED_COMMANDS`] commands are
    /// outstanding or the group's queue is full. If the future is dropped, the command may or may
    /// not have been accepted.
    ///
    /// # Errors
    /// The command was not accepted after [`WriteError::Busy`] (no room before the deadline),
    /// [`WriteError::Unavailable`], [`WriteError::TooLarge`], [`WriteError::Closed`],
    /// [`WriteError::QuotaExceeded`] or [`WriteError::Encoding`]. [`WriteError::Unknown`] means
    /// that the peer stopped meanwhile.
    pub fn submit(
        &self,
        command: M::Command,
    ) -> impl Future<Output = Result<(), WriteError<M::Command>>> + Send + use<M> {
        let (shared, group) = (Arc::clone(&self.shared), self.group_shared.group);
        let slots = Arc::clone(&self.group_shared.feeding);
        async move {
            let encoded = encode(&command)?;
            let now = Instant::now();
            let until = now.checked_add(shared.timeout).unwrap_or(now + FAR);
            loop {
                let Ok(Ok(room)) = timeout_at(until, Arc::clone(&slots).acquire_owned()).await
                else {
                    return Err(WriteError::Busy { value: command });
                };
                let payload = SubmitCall {
                    group,
                    command: encoded.clone(),
                    room,
                };
                let again = Instant::now() + PAUSE;
                match Call::new(&shared, payload).await.and_then(|it| it) {
                    Ok(Ok(())) => return Ok(()),
                    Ok(Err(Reply::Busy)) if again < until => sleep_until(again).await,
                    Ok(Err(refused)) => return Err(submit_error(refused, command)),
                    Err(CallError::Busy) => return Err(WriteError::Busy { value: command }),
                    Err(CallError::Closed) => return Err(WriteError::Closed { value: command }),
                    Err(CallError::QuotaExceeded { limit, voter }) => {
                        let value = command;
                        return Err(WriteError::QuotaExceeded {
                            limit,
                            voter,
                            value,
                        });
                    }
                    Err(CallError::Gone | CallError::KeyReused) => return Err(WriteError::Unknown),
                }
            }
        }
    }

    /// Runs `query` on this peer's state, with the consistency of `read`.
    ///
    /// The state machine reads a snapshot in the calling task, so a slow query does not block the
    /// group. See [`Read`] for the remaining cost. Cancel-safe.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn query(&self, query: M::Query, read: Read) -> Querying<M> {
        Querying {
            reading: Reading::items(&self.shared, &self.group_shared, read),
            group: self.clone(),
            query: Some(query),
        }
    }

    /// Runs `query` on a snapshot of this group, such as that of [`Self::last_known`]. Does no I/O.
    pub fn query_at(&self, query: M::Query, snapshot: &Snapshot) -> M::Answer {
        let rows = UndecodableRows::default();
        let state = View::new(snapshot.tree()).reporting_to(&rows);
        let answer = self.machine.query(state, query);
        if RowAlarm::is_due(&rows) {
            RowAlarm::new(&self.shared.meters, &self.group_shared.log_label).raise(&rows);
        }
        answer
    }
}

/// The backoff before a command that found the queue full is submitted again.
const PAUSE: Duration = Duration::from_millis(5);

/// Converts the refusal of a submitted command to the caller's error.
fn submit_error<C>(refused: Reply, value: C) -> WriteError<C> {
    match refused {
        Reply::Busy => WriteError::Busy { value },
        Reply::TooLarge => WriteError::TooLarge,
        Reply::Unavailable => WriteError::Unavailable { value },
        Reply::Closed => WriteError::Closed { value },
        _ => WriteError::Unknown,
    }
}

fn encode<C: Serialize + DeserializeOwned>(command: &C) -> Result<Bytes, Rejected> {
    Ok(encode_checked(command).map_err(Rejected::encoding)?.into())
}

fn outcome<O: DeserializeOwned>(outcome: &Bytes) -> Result<O, Undecoded> {
    decode_outcome(outcome).map_err(|error| match error {
        TypedError::Malformed => Undecoded::Refused(Refusal::Malformed),
        error => Undecoded::foreign(error),
    })
}

/// The payload of [`Group::submit`], whose caller does not wait for the outcome.
struct SubmitCall {
    group: GroupId,
    command: Bytes,
    room: OwnedSemaphorePermit,
}

impl IntoRequest for SubmitCall {
    type Answer = Result<Result<(), Reply>, CallError>;

    fn request(self, deadline: Time, taken: oneshot::Sender<Self::Answer>) -> Request {
        Request::Submit(SubmitRequest {
            group: self.group,
            command: self.command,
            deadline,
            room: self.room,
            taken,
        })
    }
}

/// The future of [`Group::query`].
///
/// The query starts at the first poll, and its timeout counts from then. Cancel-safe.
#[must_use = "a query does nothing unless it is awaited"]
pub struct Querying<M: StateMachine> {
    reading: Reading<Snapshot>,
    group: Group<M>,
    query: Option<M::Query>,
}

impl<M: StateMachine> Querying<M> {
    /// Sets the query's timeout. The default is [`crate::NetworkBuilder::timeout`].
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.reading = self.reading.timeout(timeout);
        self
    }
}

impl<M: StateMachine> Unpin for Querying<M> {}

impl<M: StateMachine> Future for Querying<M> {
    type Output = Result<M::Answer, ReadError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let snapshot = ready!(Pin::new(&mut self.reading).poll(cx))?;
        let query = self
            .query
            .take()
            .expect("the future was polled after it completed");
        Poll::Ready(Ok(self.group.query_at(query, &snapshot)))
    }
}

impl<M: StateMachine> fmt::Debug for Querying<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Querying").finish_non_exhaustive()
    }
}
