//! Groups that run the application's own machine: commands, queries, and commands that are fed.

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
    /// Has a command applied by every peer, and waits until a quorum has it and this peer, or the
    /// leader, has applied it.
    ///
    /// Costs a round trip between the leader and a quorum, and one more to the leader if this peer
    /// does not lead. Errors: see [`WriteError`]; they give the command back where it may be tried
    /// again. A command that peers could not decode, or would decode as another command, is not
    /// proposed: [`WriteError::Encoding`].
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

    /// Hands a command over without waiting for what becomes of it.
    ///
    /// Ends when this peer has taken the command: it stands in line for the log, here or on its way
    /// to the leader, after all that was fed through this peer before. It says nothing about
    /// whether the command will be committed: if the leader is lost, or there is none until the
    /// deadline, it is lost without a word. While [`crate::limits::SUBMITTED_COMMANDS`] commands
    /// are fed and not yet heard of, or the group has no room, it waits: whoever feeds too fast is
    /// held back. Cancel-safe: a command whose future is dropped was taken or was not.
    ///
    /// # Errors
    /// [`WriteError::Busy`] if there was no room until the deadline, [`WriteError::TooLarge`],
    /// [`WriteError::Closed`], [`WriteError::Encoding`]: the command was not taken.
    pub fn submit(
        &self,
        command: M::Command,
    ) -> impl Future<Output = Result<(), WriteError<M::Command>>> + Send + use<M> {
        let (shared, group) = (Arc::clone(&self.shared), self.group_shared.group);
        let line = Arc::clone(&self.group_shared.feeding);
        async move {
            let encoded = encode(&command)?;
            let now = Instant::now();
            let until = now.checked_add(shared.timeout).unwrap_or(now + FAR);
            loop {
                let Ok(Ok(room)) = timeout_at(until, Arc::clone(&line).acquire_owned()).await
                else {
                    return Err(WriteError::Busy { value: command });
                };
                let draft = SubmitCall {
                    group,
                    command: encoded.clone(),
                    room,
                };
                let again = Instant::now() + PAUSE;
                match Call::new(&shared, draft).await {
                    Ok(Ok(())) => return Ok(()),
                    Ok(Err(Reply::Busy)) if again < until => sleep_until(again).await,
                    Ok(Err(refused)) => return Err(untaken(refused, command)),
                    Err(CallError::Busy) => return Err(WriteError::Busy { value: command }),
                    Err(CallError::Closed) => return Err(WriteError::Closed { value: command }),
                    Err(CallError::Gone) => return Err(WriteError::Unknown),
                }
            }
        }
    }

    /// Answers a query from the state here, once it is as fresh as `read` asks for.
    ///
    /// The machine answers from a snapshot in the task that polls this, so that a long answer does
    /// not hold up the group. Costs beyond that what [`Read`] says. Errors: see [`ReadError`].
    pub fn query(&self, query: M::Query, read: Read) -> Querying<M> {
        Querying {
            reading: Reading::snapshot(&self.shared, &self.group_shared, read),
            group: self.clone(),
            query: Some(query),
        }
    }
}

/// Before a command is fed again that found no room.
const PAUSE: Duration = Duration::from_millis(5);

/// What a refusal of a command means to whoever feeds it.
fn untaken<C>(refused: Reply, value: C) -> WriteError<C> {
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

/// A command of whose outcome nobody wants to hear.
struct SubmitCall {
    group: GroupId,
    command: Bytes,
    room: OwnedSemaphorePermit,
}

impl IntoRequest for SubmitCall {
    type Answer = Result<(), Reply>;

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

/// A query under way, as a future.
///
/// It does nothing before it is first polled, and dropping it at any time is harmless. The
/// deadline counts from the first poll.
#[must_use = "a query does nothing unless it is awaited"]
pub struct Querying<M: StateMachine> {
    reading: Reading<Snapshot>,
    group: Group<M>,
    query: Option<M::Query>,
}

impl<M: StateMachine> Querying<M> {
    /// Sets how long it may take; see [`crate::NetworkBuilder::timeout`] for the default.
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
        let (group, rows) = (&self.group, UndecodableRows::default());
        let state = View::new(snapshot.tree()).reporting_to(&rows);
        let answer = group.machine.query(state, query);
        if rows.count() > 0 {
            RowAlarm::new(&group.shared.meters, group.label()).raise(&rows);
        }
        Poll::Ready(Ok(answer))
    }
}

impl<M: StateMachine> fmt::Debug for Querying<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Querying").finish_non_exhaustive()
    }
}
