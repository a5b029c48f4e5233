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
    base::prefixes::Prefixes,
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
    /// Replicate a command, and reply as soon as this peer has accepted it.
    Submit(SubmitRequest),
    /// Read the state.
    Read(ReadRequest),
    /// Return a group's last known state.
    LastKnown(GroupId, super::last_known::KnownReply),
    /// Any other client operation of the core.
    Admin {
        group: GroupId,
        op: Box<ClientOp>,
        reply: oneshot::Sender<Reply>,
    },
    /// List or change the members of a group.
    Members(GroupId, Box<super::members::MemberOp>),
    /// Open a group, or return it if it is already open.
    Open {
        group: GroupId,
        open: Box<OpenGroup>,
        /// Set in the same turn, so that an upgrade hold precedes the first ack.
        member: Box<MemberProfile>,
        machine: Arc<dyn Machine>,
        checkpoints: CheckpointChoices,
        /// `None` if the limit on open groups is reached.
        reply: oneshot::Sender<Option<Arc<GroupShared>>>,
    },
    /// This peer holds the bootstrap lock, and may bootstrap the group.
    BootstrapLock { group: GroupId, lock: BootstrapLock },
    /// Another data directory has a history of a group that this peer might bootstrap. With `None`,
    /// no directory has one any more.
    BootstrapGuard {
        group: GroupId,
        of: Option<BootstrapGuard>,
    },
    /// Change or query access control.
    Access(Box<super::access::AccessRequest>),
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
    /// Subscribe to the changes of keys that begin with one of `prefixes`.
    Changes {
        group: GroupId,
        prefixes: Prefixes,
        since: Since,
        reply: oneshot::Sender<Subscribed>,
    },
    /// Say how a replay for a subscriber continues.
    Resume(Box<crate::mailbox::replay::Resume>),
    /// Read a group's log or state for a backup.
    #[cfg(feature = "backup")]
    Tap(GroupId, Box<super::tap::TapRequest>),
    /// Look for all files of the log now. The reply is true if one is lost.
    CheckFiles(oneshot::Sender<bool>),
    /// Leave all groups. `done` is dropped once every attempt has ended.
    Leave {
        deadline: Time,
        /// Whether to leave only the groups for which the program has asked that.
        is_asked: bool,
        done: oneshot::Sender<()>,
    },
    /// The endpoint has closed, so no other peer is reachable. `why` is a message for users.
    EndpointClosed { why: String },
    /// For tests: signal `paused`, and then do nothing until the sender of `until` is dropped.
    Pause {
        paused: oneshot::Sender<()>,
        until: oneshot::Receiver<()>,
    },
    /// Shut down gracefully.
    Stop { done: oneshot::Sender<()> },
}

/// A command to replicate. With an idempotency key (`name`), it is applied at most once.
#[derive(Debug)]
pub(crate) struct WriteRequest {
    pub(crate) group: GroupId,
    pub(crate) command: Bytes,
    pub(crate) name: Option<Box<IdempotencyKey>>,
    pub(crate) guard: Option<Box<quorate_state::unstable::guard::Guard>>,
    pub(crate) class: WriteClass,
    pub(crate) deadline: Time,
    pub(crate) reply: oneshot::Sender<Result<Reply, CallError>>,
}

/// How the driver admits a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum WriteClass {
    /// The write waits for transactions with precedence.
    #[default]
    Plain,
    /// The write has precedence, or its sender has already waited.
    Undelayed,
    /// A small record of the library. It neither waits nor counts against the quota, because a
    /// cleanup must be able to run in a full group.
    Bookkeeping,
}

/// A command whose caller waits only until this peer has accepted it.
#[derive(Debug)]
pub(crate) struct SubmitRequest {
    pub(crate) group: GroupId,
    pub(crate) command: Bytes,
    pub(crate) deadline: Time,
    /// Released once the core has replied to the command.
    pub(crate) room: OwnedSemaphorePermit,
    pub(crate) taken: oneshot::Sender<Result<Result<(), Reply>, CallError>>,
}

/// A read that runs once the state satisfies `freshness`, or at once if that is `None`.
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
    /// Returns the bytes that the request counts against the mailbox's limit.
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

/// The application's choices about a group's checkpoints, beside their policy.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckpointChoices {
    /// Whether a checkpoint of another machine or format may be skipped for an older one.
    pub(crate) accept_older: bool,
    /// Whether the policy is the default, whose interval grows with the cost of a checkpoint.
    pub(crate) is_default_policy: bool,
}
