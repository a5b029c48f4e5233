//! Read consistency levels and the [`Reading`] future.

use std::{
    fmt,
    future::Future,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use quorate_core::{Cursor, Freshness, GroupId, Reply, Time};
use tokio::sync::oneshot;

use crate::{
    mailbox::{
        call::{Call, CallError, IntoRequest},
        group_shared::GroupShared,
        request::{ReadRequest, Request},
        shared::Shared,
    },
    model::{
        query::{Answer, Query, ReadError},
        snapshot::Snapshot,
    },
};

/// The consistency of a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Read {
    /// Reads this peer's state, which may be stale. Sends no messages.
    ///
    /// Until this peer has caught up once since it started, the read waits as a linearizable read
    /// does, and fails with [`ReadError::NotCaughtUp`] at its deadline. To read without a quorum
    /// after a restart, use [`crate::Group::last_known`].
    Local,
    /// Waits until this peer has applied the cursor, then reads locally. With the cursor of a
    /// write, this gives read-your-writes consistency. The state can be as old as the cursor, so
    /// [`Cursor::ZERO`] allows an empty one.
    AtLeast(Cursor),
    /// Sees every write that was acknowledged anywhere before the read began.
    ///
    /// Uses Raft's ReadIndex, which costs one round trip between the leader and a quorum.
    /// Concurrent reads share that round trip.
    Linearizable,
}

/// The future of a read.
///
/// The read starts at the first poll, and its timeout counts from then. Cancel-safe.
#[must_use = "a read does nothing unless it is awaited"]
pub struct Reading<T> {
    stage: Stage,
    decode: Decoder<T>,
}

enum Decoder<T> {
    Answer(fn(Answer) -> Result<T, ReadError>),
    /// Reads a snapshot in the caller's task. `None` once it has run.
    Snapshot(Option<Box<ReadOnce<T>>>),
}

type ReadOnce<T> = dyn FnOnce(&Snapshot) -> Result<T, ReadError> + Send + Sync;

enum Stage {
    /// A local read, which the published snapshot may answer without the driver.
    Local(Local),
    Sent(Call<ReadCall>),
}

struct Local {
    shared: Arc<Shared>,
    group_shared: Arc<GroupShared>,
    query: Query,
    timeout: Duration,
}

impl<T> Reading<T> {
    pub(crate) fn new(
        shared: &Arc<Shared>,
        group_shared: &Arc<GroupShared>,
        read: Read,
        query: Query,
        decode: fn(Answer) -> Result<T, ReadError>,
    ) -> Self {
        let stage = match read {
            Read::Local => Stage::Local(Local {
                shared: Arc::clone(shared),
                group_shared: Arc::clone(group_shared),
                query,
                timeout: shared.timeout,
            }),
            Read::AtLeast(cursor) => Stage::Sent(call(
                shared,
                group_shared,
                Some(Freshness::AtLeast(cursor)),
                query,
            )),
            Read::Linearizable => Stage::Sent(call(
                shared,
                group_shared,
                Some(Freshness::Linearizable),
                query,
            )),
        };
        let decode = Decoder::Answer(decode);
        Self { stage, decode }
    }

    /// Sets the read's timeout. The default is [`crate::NetworkBuilder::timeout`].
    pub fn timeout(mut self, timeout: Duration) -> Self {
        match &mut self.stage {
            Stage::Local(local) => local.timeout = timeout,
            Stage::Sent(call) => call.set_timeout(timeout),
        }
        self
    }

    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Result<Answer, ReadError>> {
        if let Stage::Local(local) = &self.stage {
            if let Some(snapshot) = local.group_shared.published.get(&local.query) {
                return Poll::Ready(Ok(snapshot.answer(&local.query)));
            }
            let mut sent = call(
                &local.shared,
                &local.group_shared,
                None,
                local.query.clone(),
            );
            sent.set_timeout(local.timeout);
            self.stage = Stage::Sent(sent);
        }
        let Stage::Sent(call) = &mut self.stage else {
            unreachable!("the stage was set above");
        };
        Poll::Ready(match ready!(Pin::new(call).poll(cx)) {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(Reply::Busy)) | Err(CallError::Busy) => Err(ReadError::Busy),
            Ok(Err(Reply::Closed)) | Err(CallError::Closed | CallError::Gone) => {
                Err(ReadError::Closed)
            }
            Ok(Err(Reply::TooOld)) => Err(ReadError::TooOld),
            Ok(Err(Reply::Unknown)) => Err(ReadError::NotCaughtUp),
            Ok(Err(_)) | Err(_) => Err(ReadError::Unavailable),
        })
    }
}

impl Reading<Snapshot> {
    /// Takes a snapshot for this crate's own reads; see [`Query::Items`].
    pub(crate) fn items(shared: &Arc<Shared>, group_shared: &Arc<GroupShared>, read: Read) -> Self {
        Self::new(shared, group_shared, read, Query::Items, snapshot_of)
    }

    pub(crate) fn snapshot(
        shared: &Arc<Shared>,
        group_shared: &Arc<GroupShared>,
        read: Read,
    ) -> Self {
        Self::new(shared, group_shared, read, Query::Snapshot, snapshot_of)
    }

    /// Runs `look` on the snapshot, in the task that awaits the read.
    pub(crate) fn looking<T>(
        self,
        look: impl FnOnce(&Snapshot) -> Result<T, ReadError> + Send + Sync + 'static,
    ) -> Reading<T> {
        Reading {
            stage: self.stage,
            decode: Decoder::Snapshot(Some(Box::new(look))),
        }
    }
}

fn snapshot_of(answer: Answer) -> Result<Snapshot, ReadError> {
    match answer {
        Answer::Snapshot(snapshot) => Ok(snapshot),
        other => Err(mismatch(&other)),
    }
}

/// The payload of a read request.
struct ReadCall {
    group: GroupId,
    freshness: Option<Freshness>,
    query: Query,
}

impl IntoRequest for ReadCall {
    type Answer = Result<Answer, Reply>;

    fn request(self, deadline: Time, reply: oneshot::Sender<Self::Answer>) -> Request {
        Request::Read(ReadRequest {
            group: self.group,
            freshness: self.freshness,
            deadline,
            query: self.query,
            reply,
        })
    }
}

fn call(
    shared: &Arc<Shared>,
    group_shared: &GroupShared,
    freshness: Option<Freshness>,
    query: Query,
) -> Call<ReadCall> {
    let group = group_shared.group;
    let payload = ReadCall {
        group,
        freshness,
        query,
    };
    Call::new(shared, payload)
}

/// Returns the error in an answer. An answer of the wrong kind cannot happen, and is an error
/// rather than a panic in an application's task.
pub(crate) fn mismatch(answer: &Answer) -> ReadError {
    let kind = match answer {
        Answer::Value(_) => "a value",
        Answer::Len(_) => "a length",
        Answer::Page(..) => "a page",
        Answer::Snapshot(_) => "a snapshot",
        Answer::Inspected(_) => "a cursor",
        Answer::Failed(error) => return error.clone(),
    };
    ReadError::Decoding {
        reason: format!("internal error: the driver unexpectedly answered with {kind}"),
    }
}

impl<T> Future for Reading<T> {
    type Output = Result<T, ReadError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = ready!(self.poll_answer(cx));
        Poll::Ready(match (&mut self.decode, answer?) {
            (Decoder::Answer(decode), answer) => decode(answer),
            (Decoder::Snapshot(look), Answer::Snapshot(snapshot)) => {
                look.take()
                    .expect("the future was polled after it completed")(&snapshot)
            }
            (Decoder::Snapshot(_), other) => Err(mismatch(&other)),
        })
    }
}

impl<T> fmt::Debug for Reading<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reading").finish_non_exhaustive()
    }
}
