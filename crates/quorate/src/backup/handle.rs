//! [`Backup`], the handle of a running backup.

use std::{
    fmt,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::{Stream, stream};
use quorate_backup::{Reader, StoreError};
use quorate_core::{GroupId, Index};
use quorate_env::unstable::Locked as _;
use tokio::{
    runtime::Handle,
    task::JoinHandle,
    time::{Instant, sleep, timeout},
};

use super::{
    attributes,
    coordinator::{self, Context},
    error::BackupError,
    options::BackupOptions,
    status::{BackupRole, BackupStatus},
    tap,
};
use crate::{
    api::{
        group::Group,
        read::{Read, Reading},
    },
    limits::{BACKUP_CHECK, BACKUP_CLOSE_READ, BACKUP_HOLD_GRACE, BACKUP_POLL},
    mailbox::{
        request::Request,
        shared::Shared,
        tap::{Hold, TapRequest},
    },
    model::query::ReadError,
};

/// A continuous backup of one group on this peer.
///
/// Any number of members may back up to the same store. One of them writes, and another takes over
/// when the writer fails. A backup never delays a write, and it retries every failure.
///
/// Dropping the handle stops the backup at once, as a crash would. [`Self::close`] first uploads
/// the remaining entries. Either way the log keeps what the store lacks for another minute, so that
/// a peer that shuts down leaves no gap.
#[must_use = "dropping the handle stops the backup"]
pub struct Backup {
    context: Arc<Context>,
    task: JoinHandle<()>,
    attached: Mutex<Option<Attached>>,
}

/// Ends the driver's forks when dropped, and its hold on the log some time later.
struct Attached {
    shared: Arc<Shared>,
    group: GroupId,
    runtime: Handle,
}

impl Backup {
    /// Starts to back up `group`.
    ///
    /// Call this right after the group is opened: a restarted peer may compact entries that no
    /// backup holds. The call waits up to [`BACKUP_CHECK`] for the store. An unreachable store is
    /// not an error, and shows up in [`Self::status`]. Cancel-safe.
    ///
    /// # Errors
    /// The options are invalid, the key is wrong, the store belongs to another group, or this peer
    /// already backs up the group.
    pub async fn start<M>(group: &Group<M>, options: BackupOptions) -> Result<Self, BackupError> {
        options.check()?;
        let (shared, id) = (&group.shared, group.id());
        let (_, interval) = options.sizes();
        let hold = Hold {
            after: Index(0),
            bytes: options.held_bytes,
        };
        let attach = |reply| TapRequest::Attach {
            interval,
            is_default: options.snapshot_interval.is_none(),
            hold,
            reply,
        };
        match tap::ask(shared, id, attach).await {
            Some(true) => {}
            Some(false) => return Err(BackupError::AlreadyRunning),
            None => return Err(BackupError::Closed),
        }
        let attached = Attached {
            shared: Arc::clone(shared),
            group: id,
            runtime: Handle::current(),
        };
        let machine = tap::ask(shared, id, TapRequest::Machine).await;
        let machine = machine.ok_or(BackupError::Closed)?;
        if let Ok(checked) = timeout(BACKUP_CHECK, check_store(&options, group)).await {
            checked?;
        }
        let context = Arc::new(Context::new(group, machine.name(), options));
        group.group_shared.problem_sources.add(context.clone());
        Ok(Self {
            task: tokio::spawn(coordinator::run(Arc::clone(&context))),
            context,
            attached: Mutex::new(Some(attached)),
        })
    }

    /// Returns the backup's status, as of its last poll. Does no I/O.
    pub fn status(&self) -> BackupStatus {
        self.context.status.borrow().clone()
    }

    /// Streams the current status and then each change, until the backup stops. Cancel-safe.
    pub fn watch(&self) -> impl Stream<Item = BackupStatus> + Send + Unpin + use<> {
        let mut status = self.context.status.subscribe();
        status.mark_changed();
        Box::pin(stream::unfold(Some(status), |status| async move {
            let mut status = status?;
            status.changed().await.ok()?;
            let current = status.borrow_and_update().clone();
            let more = (current.role != BackupRole::Stopped).then_some(status);
            Some((current, more))
        }))
    }

    /// Waits until every write that any peer has acknowledged before the call can be restored, and
    /// returns the restorable index.
    ///
    /// The writer uploads at once. A standby waits for the writer. The call waits for as long as
    /// the store or a quorum is unavailable, so give it a timeout. Cancel-safe.
    ///
    /// # Errors
    /// [`BackupError::Closed`] if the backup or the network is closed first.
    pub async fn flush(&self) -> Result<Index, BackupError> {
        let mut status = self.context.status.subscribe();
        let acknowledged = tokio::select! {
            index = self.read_index() => index?,
            _ = status.wait_for(|it| it.role == BackupRole::Stopped) => Err(BackupError::Closed)?,
        };
        self.upload(acknowledged).await
    }

    /// Returns an index that covers every acknowledged write. The local commit index can trail it,
    /// even for a write through this peer.
    async fn read_index(&self) -> Result<Index, BackupError> {
        let Context { shared, group, .. } = &*self.context;
        loop {
            match Reading::snapshot(shared, group, Read::Linearizable).await {
                Ok(state) => return Ok(state.cursor().index),
                Err(ReadError::Closed) => return Err(BackupError::Closed),
                Err(_) => sleep(BACKUP_POLL).await,
            }
        }
    }

    /// Waits until `index` and everything that this peer knows to be committed can be restored.
    async fn upload(&self, index: Index) -> Result<Index, BackupError> {
        let context = &self.context;
        // The driver publishes the status after its replies, so this waits for one more turn.
        context.ask(TapRequest::Machine).await;
        let target = index.max(context.group.status.borrow().commit);
        context.flush(target);
        let mut status = context.status.subscribe();
        let reached = |status: &BackupStatus| status.restorable_index.filter(|it| *it >= target);
        let ended = status.wait_for(|it| reached(it).is_some() || it.role == BackupRole::Stopped);
        let index = ended.await.ok().and_then(|status| reached(&status));
        index.ok_or(BackupError::Closed)
    }

    /// Uploads the remaining entries, lets a standby take over at once, and stops the backup.
    ///
    /// Takes at most `limit`, and returns the last status. Call this before the network is closed.
    pub async fn close(&self, limit: Duration) -> BackupStatus {
        let began = Instant::now();
        if self.status().role == BackupRole::Writer {
            let flushing = async {
                // The last peer of a group that shuts down has no quorum, and must upload too.
                let read = timeout(BACKUP_CLOSE_READ.min(limit / 4), self.read_index()).await;
                let acknowledged = read.ok().and_then(Result::ok);
                self.upload(acknowledged.unwrap_or_default()).await
            };
            // The returned status shows what is left.
            drop(timeout(limit - limit / 4, flushing).await);
        }
        self.context.stop();
        let mut status = self.context.status.subscribe();
        let stopped = async { drop(status.wait_for(|it| it.role == BackupRole::Stopped).await) };
        drop(timeout(limit.saturating_sub(began.elapsed()), stopped).await);
        self.abort();
        self.status()
    }

    fn abort(&self) {
        let mut attached = self.attached.locked();
        if attached.take().is_some() {
            self.task.abort();
            self.context.show_stopped();
        }
    }
}

/// Returns the errors that no retry can fix and that the user causes at the start.
async fn check_store<M>(options: &BackupOptions, group: &Group<M>) -> Result<(), BackupError> {
    let reader = match Reader::open(&options.store.clone().retries(0)).await {
        Ok(reader) => reader,
        Err(error) if is_misconfigured(&error) => return Err(error.into()),
        Err(_) => return Ok(()),
    };
    let catalog = reader.catalog();
    let owner = attributes::owner(&catalog, group.id()).or(options.store_group);
    let ours = owner.unwrap_or(group.id());
    let stored = catalog.histories().last().map(|history| &history.info);
    let Some(other) = stored.filter(|info| info.group != ours) else {
        return Ok(());
    };
    // A group that was restored under a new key is unknown to the store until its first peer has
    // taken over. A peer that joins it meanwhile has the same name, and a later epoch.
    if other.group_name == group.group_shared.label
        && let Ok(status) = group.when().caught_up().await
        && status.epoch > 0
        && status.configuration.members().len() > 1
    {
        return Ok(());
    }
    Err(BackupError::OtherGroup {
        location: options.store.location().to_owned(),
        network: other.network.clone(),
        group: other.group_name.clone(),
    })
}

fn is_misconfigured(error: &StoreError) -> bool {
    matches!(
        error,
        StoreError::Location { .. }
            | StoreError::KeyRequired(_)
            | StoreError::WrongKey(_)
            | StoreError::NotEncrypted(_)
            | StoreError::Format { .. }
    )
}

impl Drop for Backup {
    fn drop(&mut self) {
        self.abort();
    }
}

impl Drop for Attached {
    fn drop(&mut self) {
        let group = self.group;
        // A closed network holds nothing.
        let send = move |shared: &Shared, request| {
            drop(shared.mailbox.enter(Request::Tap(group, Box::new(request))));
        };
        send(&self.shared, TapRequest::Detach);
        let shared = Arc::downgrade(&self.shared);
        self.runtime.spawn(async move {
            sleep(BACKUP_HOLD_GRACE).await;
            if let Some(shared) = shared.upgrade() {
                send(&shared, TapRequest::EndHold);
            }
        });
    }
}

impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backup")
            .field("status", &self.status())
            .finish_non_exhaustive()
    }
}
