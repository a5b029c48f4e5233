//! The requests that handles send to the driver.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use quorate_core::{ClientOp, Freshness, GroupId, MemberProfile, OpenGroup, Reply, Time};
use quorate_net::rendezvous::{BootstrapGuard, BootstrapLock};
use quorate_state::Machine;
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::{call::CallError, group_shared::GroupShared};
use crate::{
    base::name::IdempotencyKey,
    model::{
        changes::{Since, Subscribed},
        event::EventsSubscriber,
        query::{Answer, Query},
    },
};

/// One request.
pub(crate) enum Request {
    /// Replicate a command.
    Write(WriteRequest),
    /// Replicate a command of which nobody wants to hear once this peer has taken it.
    Submit(SubmitRequest),
    /// Read the state.
    Read(ReadRequest),
    /// Anything else that the core answers.
    Admin {
        group: GroupId,
        op: Box<ClientOp>,
        reply: oneshot::Sender<Reply>,
    },
    /// List or change the members of a group.
    Members(GroupId, Box<super::members::MemberOp>),
    /// Open a group, or find it open.
    Open {
        group: GroupId,
        open: Box<OpenGroup>,
        /// Set in the same turn, so that an upgrade hold precedes the first ack.
        member: Box<MemberProfile>,
        machine: Arc<dyn Machine>,
        /// Whether a checkpoint of another kind may be stepped over.
        accept_older: bool,
        /// Nothing if there are too many.
        reply: oneshot::Sender<Option<Arc<GroupShared>>>,
    },
    /// This peer may found a group: it holds the lock.
    Founder { group: GroupId, lock: BootstrapLock },
    /// Another data directory has a history of a group that this peer might found, or none has one
    /// any more.
    Reminded {
        group: GroupId,
        of: Option<BootstrapGuard>,
    },
    /// Query or extend discovery.
    Discovery(Box<super::discovery::DiscoveryRequest>),
    /// Read committed entries from the log of this peer or of another peer.
    #[cfg_attr(not(feature = "backup"), allow(dead_code))]
    FetchLog(Box<super::log_fetch::FetchLog>),
    /// Subscribe to events: of one group, or of all.
    Events {
        group: Option<GroupId>,
        reply: oneshot::Sender<EventsSubscriber>,
    },
    /// Subscribe to the changes of keys that begin with `prefix`.
    Changes {
        group: GroupId,
        prefix: Bytes,
        since: Since,
        reply: oneshot::Sender<Subscribed>,
    },
    /// Say how a replay for a subscriber continues.
    Resume(Box<crate::mailbox::replay::Resume>),
    /// Read a group's log or state for a backup.
    #[cfg(feature = "backup")]
    Tap(GroupId, Box<super::tap::TapRequest>),
    /// Give up this peer's seats in all groups; `done` is dropped when no more can be done.
    Leave {
        deadline: Time,
        done: oneshot::Sender<()>,
    },
    /// The endpoint has closed, and with it all ways to and from other peers; why, for a person.
    EndpointClosed { why: String },
    /// Do nothing more, and say so, until the other end of `until` is dropped; for tests.
    Pause {
        paused: oneshot::Sender<()>,
        until: oneshot::Receiver<()>,
    },
    /// Stop in good order.
    Stop { done: oneshot::Sender<()> },
}

/// A command to be replicated; at most once, if it has a name.
#[derive(Debug)]
pub(crate) struct WriteRequest {
    pub(crate) group: GroupId,
    pub(crate) command: Bytes,
    pub(crate) name: Option<Box<IdempotencyKey>>,
    pub(crate) deadline: Time,
    pub(crate) reply: oneshot::Sender<Result<Reply, CallError>>,
}

/// A command that is handed over.
pub(crate) struct SubmitRequest {
    pub(crate) group: GroupId,
    pub(crate) command: Bytes,
    pub(crate) deadline: Time,
    /// Given back once something is known of it.
    pub(crate) room: OwnedSemaphorePermit,
    pub(crate) taken: oneshot::Sender<Result<Result<(), Reply>, CallError>>,
}

/// A read of the state once it is fresh enough; at once if no freshness is asked for.
#[derive(Debug)]
pub(crate) struct ReadRequest {
    pub(crate) group: GroupId,
    pub(crate) freshness: Option<Freshness>,
    pub(crate) deadline: Time,
    pub(crate) query: Query,
    pub(crate) reply: oneshot::Sender<Result<Answer, Reply>>,
}

impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Request").finish_non_exhaustive()
    }
}

impl Request {
    /// Bytes that the request keeps while it waits.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Write(write) => write.command.len(),
            Self::Submit(submit) => submit.command.len(),
            Self::Read(ReadRequest {
                query: Query::Get { key, .. },
                ..
            }) => key.len(),
            _ => 0,
        }
    }
}
