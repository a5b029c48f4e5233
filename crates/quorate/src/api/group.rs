//! Groups: the handle to one.

use std::{fmt, future::Future, sync::Arc};

use quorate_core::{ClientOp, Cursor, Digest, GroupId, PeerId};
use quorate_state::{Collections, collections::Key};
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::{oneshot, watch};

use super::{
    admin::{AdminRequest, LeaveError, TransferError},
    client::{Client, ClientError, register},
    map::Map,
    read::{Read, Reading},
    when::When,
};
use crate::{
    driver::group::jobs::written,
    mailbox::{group_shared::GroupShared, queue::TrySendError, request::Request, shared::Shared},
    model::{
        checkpoints::{CheckpointError, Checkpoints, Naming, NamingError},
        event::{Events, EventsClosed},
        progress::SessionProgress,
        query::{ReadError, undecodable},
        snapshot::Snapshot,
        status::GroupStatus,
    },
};
use futures::{Stream, stream};
use quorate_vault::CheckpointId;

/// One group on this peer; clones are handles to the same.
///
/// A group runs one machine. Unless the application brings its own (see
/// [`crate::GroupBuilder::machine`]), it is that of collections: many maps, by name.
///
/// Handles outlive the network: once it is closed, operations say so.
pub struct Group<M = Collections> {
    pub(crate) shared: Arc<Shared>,
    pub(crate) group_shared: Arc<GroupShared>,
    /// Answers queries; the driver has its own handle to what applies commands.
    pub(crate) machine: Arc<M>,
}

/// The digest of a group's state at one cursor: equal on every peer that holds the same.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct StateDigest {
    /// The last entry that the state has applied.
    pub cursor: Cursor,
    /// How many items it has, those of the system included.
    pub items: u64,
    /// Its root digest.
    pub digest: Digest,
}

impl Group {
    /// Returns a handle to the group's map called `name`; costs nothing, and asks nobody.
    ///
    /// Maps come to be by being written to. All of a group's peers should agree on the types.
    pub fn map<K, V>(&self, name: &str) -> Map<K, V>
    where
        K: Key,
        V: Serialize + DeserializeOwned,
    {
        Map::new(
            Arc::clone(&self.shared),
            Arc::clone(&self.group_shared),
            name,
        )
    }
}

impl<M> Group<M> {
    pub(crate) fn new(
        shared: Arc<Shared>,
        group_shared: Arc<GroupShared>,
        machine: Arc<M>,
    ) -> Self {
        Self {
            shared,
            group_shared,
            machine,
        }
    }

    /// Returns the group's id.
    pub fn id(&self) -> GroupId {
        self.group_shared.group
    }

    /// Returns what people call the group: its key's label.
    pub fn label(&self) -> &str {
        &self.group_shared.label
    }

    /// Returns how the group stands on this peer, as of the driver's last turn.
    pub fn status(&self) -> GroupStatus {
        self.group_shared.status.borrow().clone()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<GroupStatus> {
        self.group_shared.status.clone()
    }

    /// Returns the group's conditions as futures.
    pub fn when(&self) -> When {
        When::new(self.group_shared.status.clone())
    }

    /// Subscribes to what happens in the group and to its peers, from now on. Cancel-safe.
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

    /// Takes a consistent snapshot of the whole state, as fresh as `read` asks for; O(1), and it
    /// stays as it is while writes go on.
    pub fn snapshot(&self, read: Read) -> Reading<Snapshot> {
        Reading::snapshot(&self.shared, &self.group_shared, read)
    }

    /// Computes the digest of the state as this peer has it now.
    ///
    /// Costs what changed since the last digest; works in slices, so that other tasks go on.
    /// Cancel-safe: what was hashed is remembered.
    ///
    /// # Errors
    /// As a local read: see [`ReadError`].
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

    /// Registers a client, whose writes are applied once however often they are sent.
    ///
    /// Costs a write. Cancel-safe: a client that nobody waited for is never used, and expires. If
    /// it is not known whether the client was registered, registering another one is harmless.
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
        register(&self.shared, &self.group_shared)
    }

    /// Hands leadership over to `to`, or to the voter that is best caught up.
    ///
    /// May be asked of any peer. Writes wait meanwhile, for a round trip or two. Dropping it does
    /// not take the wish back. Done means that `to` leads, or another peer than at first.
    ///
    /// # Errors
    /// See [`TransferError`].
    pub fn transfer_leader(&self, to: Option<PeerId>) -> AdminRequest<TransferError> {
        let (group, judge) = (self.group_shared.group, TransferError::judge);
        AdminRequest::new(&self.shared, group, judge, move |deadline| {
            ClientOp::Transfer { to, deadline }
        })
    }

    /// Gives up this peer's seat: it hands over if it leads, and is no member once it is done.
    ///
    /// It stays away: in this life it asks for no seat again. Its state stays readable as it is.
    /// The last voter is refused, as the group ends with it; with `dissolve` it ends the group. A
    /// learner that is ready takes the seat, if there is one. Dropping it does not take the wish
    /// back. [`crate::Network::close`] does the same for all groups of a peer.
    ///
    /// # Errors
    /// See [`LeaveError`].
    pub fn leave(&self, dissolve: bool) -> AdminRequest<LeaveError> {
        let (group, judge) = (self.group_shared.group, LeaveError::judge);
        AdminRequest::new(&self.shared, group, judge, move |deadline| {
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

/// Bytes hashed before other tasks have their turn: about a millisecond.
const HASH_SLICE: usize = 1 << 20;

/// Asks the driver for something that it gives at once; nothing if it has stopped.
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
    /// Returns how the group's checkpoints stand on this peer; nothing if it keeps none.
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

    /// Returns how the group's checkpoints stand on this peer, now and whenever that changes.
    ///
    /// It ends with the group, and at once if this peer keeps none. Cancel-safe.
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

    /// Keeps the state here as a checkpoint, and returns the cursor of the one that holds all that
    /// was applied here before.
    ///
    /// The state is forked at once and written in the background; writes go on meanwhile. Dropping
    /// it does not take the wish back.
    ///
    /// # Errors
    /// See [`CheckpointError`]; the state is as it was.
    pub fn checkpoint(&self) -> AdminRequest<CheckpointError, Cursor> {
        let (group, judge) = (self.group_shared.group, CheckpointError::judge);
        AdminRequest::new(&self.shared, group, judge, |deadline| {
            ClientOp::Checkpoint { deadline }
        })
    }

    /// Gives a checkpoint a name, under which people find it on the list. It must have none yet, or
    /// this one.
    ///
    /// Waits while another one is written. Dropping it does not take the wish back.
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
    /// Returns how far the catch-up of this peer is, now and whenever that changes; nothing while
    /// there is none.
    ///
    /// Whoever is slow to look gets the latest and not all between. It ends with the network.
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
