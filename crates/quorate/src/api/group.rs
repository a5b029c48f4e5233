//! [`Group`], the handle to one Raft group.

use std::{
    fmt,
    future::Future,
    panic::{AssertUnwindSafe, RefUnwindSafe, UnwindSafe},
    sync::Arc,
};

use quorate_core::{ClientOp, Cursor, Digest, GroupId, PeerId};
use quorate_state::{Collections, Machine};
use tokio::sync::{oneshot, watch};

use super::{
    admin::{AdminRequest, LeaveError, TransferError},
    client::{Client, ClientError, register},
    read::{Read, Reading},
    when::When,
};
use crate::{
    driver::group::jobs::written,
    mailbox::{group_shared::GroupShared, queue::TrySendError, request::Request, shared::Shared},
    model::{
        checkpoints::{CheckpointError, Checkpoints, Naming, NamingError},
        event::{Events, EventsClosed},
        problem::Problem,
        progress::SessionProgress,
        query::{ReadError, undecodable},
        snapshot::Snapshot,
        status::GroupStatus,
    },
};
use futures::{Stream, stream};
use quorate_vault::CheckpointId;

/// A handle to one Raft group on this peer. Clones refer to the same group.
///
/// A group runs one state machine. The default machine holds named collections such as
/// [`crate::Map`]s, and [`crate::GroupBuilder::machine`] selects another.
///
/// A handle may outlive its network. Operations then fail with a `Closed` error.
pub struct Group<M = Collections> {
    pub(crate) shared: Arc<Shared>,
    pub(crate) group_shared: Arc<GroupShared>,
    /// The machine that answers queries. The driver has its own handle, which applies commands.
    pub(crate) machine: Arc<M>,
    /// The same machine in the form that applies commands, for replays. A replay catches the
    /// machine's panics and works on its own state, so the handle stays unwind-safe.
    pub(crate) runs: AssertUnwindSafe<Arc<dyn Machine>>,
}

// Released programs may pass a handle to `catch_unwind`.
const _: () = {
    const fn is_unwind_safe<T: UnwindSafe + RefUnwindSafe>() {}
    is_unwind_safe::<Group>();
};

/// The Merkle root of a group's state at one cursor. Peers with equal states have equal digests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct StateDigest {
    /// The last applied entry.
    pub cursor: Cursor,
    /// The number of items, including Quorate's internal items.
    pub items: u64,
    /// The root hash.
    pub digest: Digest,
}

impl<M> Group<M> {
    pub(crate) fn new(
        shared: Arc<Shared>,
        group_shared: Arc<GroupShared>,
        machine: Arc<M>,
        runs: Arc<dyn Machine>,
    ) -> Self {
        Self {
            shared,
            group_shared,
            machine,
            runs: AssertUnwindSafe(runs),
        }
    }

    /// Returns the group's id.
    pub fn id(&self) -> GroupId {
        self.group_shared.group
    }

    /// Returns the group's display name, which is the label of its key.
    pub fn label(&self) -> &str {
        &self.group_shared.label
    }

    /// Returns the group's status on this peer, as of the driver's last turn. Does no I/O.
    pub fn status(&self) -> GroupStatus {
        self.group_shared.status.borrow().clone()
    }

    /// Returns the current problems of this peer and its group, including those of its server and
    /// its backup. O(members), and contacts no peer.
    ///
    /// The peer logs the start and the end of each problem that lasts, under the `tracing` target
    /// `quorate::group::problem`. The problems of discovery may be half a second old.
    pub fn problems(&self) -> Vec<Problem> {
        self.shared.problems(&self.group_shared)
    }

    pub(crate) fn watch(&self) -> watch::Receiver<GroupStatus> {
        self.group_shared.status.clone()
    }

    /// Returns a [`When`], which waits for conditions such as an elected leader.
    pub fn when(&self) -> When {
        When::new(&self.shared, self.group_shared.status.clone())
    }

    /// Subscribes to future events of this group and of the peer's links. Cancel-safe.
    ///
    /// # Errors
    /// [`EventsClosed`] if the network is closed on this peer.
    pub fn events(&self) -> impl Future<Output = Result<Events, EventsClosed>> + Send + use<M> {
        let (shared, group) = (Arc::clone(&self.shared), Some(self.group_shared.group));
        async move {
            request(&shared, |reply| Request::Events { group, reply })
                .await
                .map(Events::new)
                .ok_or(EventsClosed)
        }
    }

    /// Takes an immutable snapshot of the whole state, with the consistency of `read`.
    ///
    /// Costs O(1) in addition to the cost of the [`Read`]. Cancel-safe.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn snapshot(&self, read: Read) -> Reading<Snapshot> {
        Reading::snapshot(&self.shared, &self.group_shared, read)
    }

    /// Computes the digest of this peer's current state.
    ///
    /// The cost is proportional to the changes since the last digest, and the future yields to
    /// other tasks while it hashes. Cancel-safe: finished hashes are cached.
    ///
    /// # Errors
    /// The [`ReadError`]s of a [`Read::Local`].
    pub fn digest(&self) -> impl Future<Output = Result<StateDigest, ReadError>> + Send + use<M> {
        let taking = self.snapshot(Read::Local);
        async move {
            let snapshot = taking.await?;
            let tree = written(snapshot.tree()).await.map_err(undecodable)?;
            let mut digesting = tree.digesting();
            loop {
                if let Some(digest) = digesting.advance(HASH_SLICE) {
                    return Ok(StateDigest {
                        cursor: snapshot.cursor(),
                        items: tree.len(),
                        digest,
                    });
                }
                tokio::task::yield_now().await;
            }
        }
    }

    /// Registers a [`Client`], whose writes are applied at most once however often they are
    /// retried.
    ///
    /// Costs one write. Cancel-safe: a client that is never used expires. For the same reason it is
    /// safe to register again after any error.
    ///
    /// ```no_run
    /// # async fn pay(group: quorate::Group) -> Result<(), Box<dyn std::error::Error>> {
    /// let client = group.client().await?;
    /// let accounts = group.map::<String, u64>("accounts");
    /// let done = client.write(accounts.insert("alice".to_owned(), 5)).await?;
    /// println!("applied once, at {}", done.cursor);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// See [`ClientError`].
    pub fn client(&self) -> impl Future<Output = Result<Client, ClientError>> + Send + use<M> {
        register(&self.shared, &self.group_shared, None, None)
    }

    /// Transfers leadership to `to`, or to the most up-to-date voter if `to` is `None`.
    ///
    /// Can be called on any peer. Completes when `to` is the leader, or for `None` when the leader
    /// has changed. Writes pause for one or two round trips. Dropping the future does not cancel
    /// the transfer.
    ///
    /// # Errors
    /// See [`TransferError`].
    pub fn transfer_leader(&self, to: Option<PeerId>) -> AdminRequest<TransferError> {
        let (group, interpret) = (self.group_shared.group, TransferError::interpret);
        AdminRequest::new(&self.shared, group, interpret, move |deadline| {
            ClientOp::Transfer { to, deadline }
        })
    }

    /// Removes this peer from the group, after transferring leadership if it is the leader.
    ///
    /// The peer does not rejoin until it is restarted, and its last state stays readable. A learner
    /// that is ready becomes a voter in its place. The last voter can leave only with `dissolve`,
    /// which ends the group.
    ///
    /// Dropping the future does not cancel the removal. [`crate::Network::close`] leaves all groups
    /// of a peer that has no data directory.
    ///
    /// # Errors
    /// See [`LeaveError`].
    pub fn leave(&self, dissolve: bool) -> AdminRequest<LeaveError> {
        let (group, interpret) = (self.group_shared.group, LeaveError::interpret);
        AdminRequest::new(&self.shared, group, interpret, move |deadline| {
            ClientOp::Leave { dissolve, deadline }
        })
    }
}

impl<M> Clone for Group<M> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            group_shared: Arc::clone(&self.group_shared),
            machine: Arc::clone(&self.machine),
            runs: AssertUnwindSafe(Arc::clone(&self.runs.0)),
        }
    }
}

impl<M> fmt::Debug for Group<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group")
            .field("id", &self.group_shared.group)
            .field("label", &self.group_shared.label)
            .finish_non_exhaustive()
    }
}

/// The bytes that are hashed between two yields: about a millisecond of work.
const HASH_SLICE: usize = 1 << 20;

/// Sends a request that the driver answers at once. Returns `None` if the driver has stopped.
pub(crate) async fn request<R>(
    shared: &Shared,
    make: impl FnOnce(oneshot::Sender<R>) -> Request,
) -> Option<R> {
    let (reply, answer) = oneshot::channel();
    match shared.mailbox.enter(make(reply)) {
        Ok(()) => answer.await.ok(),
        Err(TrySendError::Closed | TrySendError::Full(..)) => None,
    }
}

impl<M> Group<M> {
    /// Returns the status of the group's checkpoints, or `None` if this peer has no data directory.
    pub fn checkpoints(&self) -> Option<Checkpoints> {
        Some(
            self.group_shared
                .checkpoints
                .as_ref()?
                .shown
                .borrow()
                .clone(),
        )
    }

    /// Streams the status of the group's checkpoints: the current status, then each change.
    ///
    /// The stream ends when the group closes, or at once if this peer has no data directory.
    /// Cancel-safe.
    pub fn watch_checkpoints(&self) -> impl Stream<Item = Checkpoints> + Send + Unpin + use<M> {
        let checkpoint_handle = self.group_shared.checkpoints.as_ref();
        let mut shown = checkpoint_handle.map(|checkpoint_handle| checkpoint_handle.shown.clone());
        if let Some(shown) = &mut shown {
            shown.mark_changed();
        }
        Box::pin(stream::unfold(shown, |shown| async {
            let mut shown = shown?;
            shown.changed().await.ok()?;
            let now = shown.borrow_and_update().clone();
            Some((now, Some(shown)))
        }))
    }

    /// Writes a checkpoint on this peer and returns its cursor. The checkpoint covers every entry
    /// that this peer had applied before the call.
    ///
    /// The state is forked at once and written in the background, so writes continue. Dropping the
    /// future does not cancel the checkpoint.
    ///
    /// The peer first reads all its stored checkpoints, and writes damaged parts again. The call
    /// therefore costs O(state size) even if nothing has changed. For that reason the timeout
    /// limits only the time without progress, and starts again with each part of the state.
    ///
    /// # Errors
    /// See [`CheckpointError`]. The state is unchanged.
    pub fn checkpoint(&self) -> AdminRequest<CheckpointError, Cursor> {
        let (group, interpret) = (self.group_shared.group, CheckpointError::interpret);
        AdminRequest::new(&self.shared, group, interpret, |deadline| {
            ClientOp::Checkpoint { deadline }
        })
    }

    /// Gives a checkpoint a name that appears in listings. The checkpoint must not have a different
    /// name already.
    ///
    /// Waits while another checkpoint is being written. Dropping the future does not cancel a
    /// request that is already queued.
    ///
    /// # Errors
    /// See [`NamingError`].
    pub async fn name_checkpoint(
        &self,
        id: CheckpointId,
        identifier: &str,
    ) -> Result<(), NamingError> {
        let checkpoint_handle = self
            .group_shared
            .checkpoints
            .as_ref()
            .ok_or(NamingError::Closed)?;
        let (told, named) = oneshot::channel();
        let naming = Naming {
            id,
            identifier: identifier.to_owned(),
            told,
        };
        let asked = checkpoint_handle.names.send(naming).await;
        asked.map_err(|_| NamingError::Closed)?;
        Ok(named.await.map_err(|_| NamingError::Closed)??)
    }
}

impl<M> Group<M> {
    /// Streams the progress of this peer's catch-up: the current value, then each change. The value
    /// is `None` while no catch-up is in progress.
    ///
    /// A slow reader skips intermediate values. The stream ends when the network closes.
    /// Cancel-safe.
    ///
    /// ```no_run
    /// # async fn watch(group: quorate::Group) {
    /// use futures::StreamExt as _;
    ///
    /// let mut catch_up = group.watch_catch_up();
    /// while let Some(progress) = catch_up.next().await {
    ///     match progress {
    ///         Some(now) => println!("{} of {}, {:?} left", now.items, now.items_total, now.left),
    ///         None => println!("up to date"),
    ///     }
    /// }
    /// # }
    /// ```
    pub fn watch_catch_up(
        &self,
    ) -> impl Stream<Item = Option<SessionProgress>> + Send + Unpin + use<M> {
        let mut status = self.watch();
        status.mark_changed();
        Box::pin(stream::unfold(
            (status, None),
            |(mut status, last)| async move {
                loop {
                    status.changed().await.ok()?;
                    let now = status.borrow_and_update().progress.clone();
                    if last.as_ref() != Some(&now) {
                        return Some((now.clone(), (status, Some(now))));
                    }
                }
            },
        ))
    }
}
