//! A task that reproduces old changes for one subscriber, from a checkpoint and the log.
//!
//! The log holds commands, and the changes that a command makes depend on the state. A replay
//! therefore loads its own copy of the state and applies the log to it on blocking threads, one
//! slice at a time and no faster than the subscriber reads.
//!
//! Invariant: the subscriber has been sent exactly the changes up to `after`. Each step asks the
//! driver how to continue from `after`. Once the driver's buffer covers that position, the driver
//! returns a live queue that starts there, so the switch has no gap and no duplicate.
//!
//! A replay needs one of the group's slots to hold a state. A replay that is stalled while another
//! replay is queued frees its state and its slot, and later starts again from a checkpoint.
//!
//! Rejected alternative: subscribing to the live feed first. A long replay under heavy writes
//! would overflow that queue.

use std::{
    future::Future,
    ops::ControlFlow,
    path::{Path, PathBuf},
    pin::pin,
    sync::Arc,
};

use bytes::Bytes;
use quorate_core::{Digest, GenesisId, GroupId, Index};
use quorate_net::with_causes;
use quorate_state::{Change, Fork, Machine, collections::concerns};
use quorate_vault::{CheckpointId, ListedCheckpoint, Vault};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot},
    task::spawn_blocking,
    time::timeout,
};

use crate::{
    base::position::Position,
    base::stored_tree,
    limits::REPLAY_STALL,
    mailbox::{
        replay::{Resume, Resumed, Start},
        request::Request,
        shared::Shared,
    },
    model::{
        changes::{ChangesError, Replayed},
        log_segment::Segment,
        replay::Replayer,
    },
};

/// The context that all replays of one group share.
pub(super) struct ReplayContext {
    pub(super) shared: Arc<Shared>,
    pub(super) group: GroupId,
    pub(super) machine: Arc<dyn Machine>,
    /// The directory that has one vault for each history.
    pub(super) vaults: PathBuf,
    pub(super) slots: Arc<Semaphore>,
}

/// One subscriber's replay.
pub(super) struct Replay {
    context: Arc<ReplayContext>,
    prefix: Bytes,
    after: Position,
    subscriber: mpsc::Sender<Replayed>,
    slot: Option<OwnedSemaphorePermit>,
    /// The replay's own state and the log that it applies; present only together with a slot.
    work: Option<Box<Work>>,
    /// The checkpoint that failed to load, until the driver is told.
    unusable: Option<CheckpointId>,
}

struct Work {
    replayer: Replayer,
    log: Segment,
}

/// `Break` ends the replay with a last message, or with none if the network is closed.
type Flow = ControlFlow<Option<Replayed>>;

impl Replay {
    /// Starts a replay of the changes under `prefix`. Dropping the receiver cancels the replay.
    pub(super) fn spawn(
        context: Arc<ReplayContext>,
        prefix: Bytes,
        after: Position,
        admitted: OwnedSemaphorePermit,
    ) -> mpsc::Receiver<Replayed> {
        // One slice waits for the subscriber while the replay computes the next.
        let (subscriber, replayed) = mpsc::channel(1);
        let mut replay = Self {
            context,
            prefix,
            after,
            subscriber: subscriber.clone(),
            slot: None,
            work: None,
            unusable: None,
        };
        tokio::spawn(async move {
            let last = tokio::select! {
                () = subscriber.closed() => None,
                last = replay.run() => last,
            };
            replay.release();
            drop(admitted);
            if let Some(last) = last {
                // A subscriber that has gone needs no last message.
                drop(subscriber.send(last).await);
            }
        });
        replayed
    }

    async fn run(&mut self) -> Option<Replayed> {
        loop {
            if self.slot.is_none() {
                self.slot = Some(Arc::clone(&self.context.slots).acquire_owned().await.ok()?);
            }
            let (start, log) = match self.ask_driver().await? {
                Ok(Resumed::Live(subscriber)) => {
                    return Some(Replayed::Live(subscriber, self.after.cursor.index));
                }
                Ok(Resumed::Log(start, log)) => (start, log),
                Err(error) => return Some(Replayed::Failed(error)),
            };
            if self.slot.is_none() {
                continue;
            }
            self.prepare(start, log).await;
            if let ControlFlow::Break(last) = self.play().await {
                return last;
            }
        }
    }

    /// Asks how to continue; returns `None` if the network is closed.
    async fn ask_driver(&mut self) -> Option<Result<Resumed, ChangesError>> {
        let (reply, answer) = oneshot::channel();
        let request = Request::Resume(Box::new(Resume {
            group: self.context.group,
            prefix: self.prefix.clone(),
            after: self.after,
            has_state: self.work.is_some(),
            unusable: self.unusable.take(),
            reply,
        }));
        self.context.shared.mailbox.enter(request).ok()?;
        self.wait_for(answer).await.ok()
    }

    /// Sets up the state and the log, or records that the checkpoint cannot be loaded.
    async fn prepare(&mut self, start: Start, log: Segment) {
        let checkpoint = match (start, &mut self.work) {
            (Start::Held, Some(work)) => return work.log = log,
            (Start::Held, None) => return,
            (Start::Empty, _) => None,
            (Start::Checkpoint(checkpoint), _) => Some(checkpoint),
        };
        if let Some(old) = self.work.take() {
            // One slot pays for one state. A failure means that the runtime is shutting down.
            drop(spawn_blocking(move || drop(old)).await);
        }
        let genesis = self.after.genesis;
        let machine = Arc::clone(&self.context.machine);
        let replayer = match &checkpoint {
            None => Replayer::new(machine, genesis, None),
            Some(checkpoint) => {
                let vault = self.context.vaults.join(genesis.to_string());
                let loaded = load(machine, &vault, genesis, checkpoint).await;
                let warn = |error: Box<dyn std::error::Error + Send + Sync>| {
                    tracing::warn!(
                        target: "quorate::disk", %checkpoint, error = with_causes(&*error),
                        "a watch cannot resume from this checkpoint"
                    );
                    self.unusable = Some(checkpoint.id);
                };
                loaded.map_err(warn).ok()
            }
        };
        self.work = replayer.map(|mut replayer| {
            replayer.replica.watch(true);
            Box::new(Work { replayer, log })
        });
    }

    /// Sends the segment's changes, until the segment ends or the replay loses its slot.
    async fn play(&mut self) -> Flow {
        while let Some(mut work) = self.work.take_if(|work| !work.is_done()) {
            let (prefix, after) = (self.prefix.clone(), self.after.cursor.index);
            let applying = spawn_blocking(move || (work.apply_slice(&prefix, after), work));
            let Ok((changes, work)) = applying.await else {
                return ControlFlow::Break(None);
            };
            let (applied, end) = (work.replayer.applied(), work.log.end());
            self.work = Some(work);
            let Some(changes) = changes else {
                tracing::warn!(
                    target: "quorate::group", %applied, "a watch cannot replay the log further"
                );
                let (asked, first) = (self.after.cursor, end);
                let error = ChangesError::Forgotten { asked, first };
                return ControlFlow::Break(Some(Replayed::Failed(error)));
            };
            if !changes.is_empty() {
                let subscriber = self.subscriber.clone();
                let sending = subscriber.send(Replayed::Changes(changes.into()));
                if self.wait_for(sending).await.is_err() {
                    return ControlFlow::Break(None);
                }
            }
            if applied.index > after {
                self.after.cursor = applied;
            }
        }
        ControlFlow::Continue(())
    }

    /// Waits for `future`, and gives up the slot if the wait delays another replay.
    async fn wait_for<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        while self.slot.is_some() {
            if let Ok(output) = timeout(REPLAY_STALL, &mut future).await {
                return output;
            }
            // The semaphore is fair: the permit comes back only if no other replay is queued.
            self.slot = None;
            self.slot = Arc::clone(&self.context.slots).try_acquire_owned().ok();
        }
        self.release();
        future.await
    }

    /// Frees the state on a blocking thread, because that is O(state size), and then the slot.
    fn release(&mut self) {
        let slot = self.slot.take();
        if let Some(work) = self.work.take() {
            drop(spawn_blocking(move || drop((work, slot))));
        }
    }
}

impl Work {
    fn is_done(&self) -> bool {
        self.replayer.applied().index >= self.log.end().index
    }

    /// Applies one slice and returns its changes under `prefix` that come after `after`. Returns
    /// `None` if the log lacks the next entry or the machine cannot apply it.
    fn apply_slice(&mut self, prefix: &[u8], after: Index) -> Option<Vec<Change>> {
        let entries = self.log.slice_after(self.replayer.applied().index)?;
        self.replayer.apply(entries, false).ok()?;
        let mut changes = self.replayer.replica.take_changes();
        changes.retain(|change| change.cursor.index > after && concerns(change, prefix));
        Some(changes)
    }
}

/// Loads a checkpoint, and verifies it against its digest.
pub(crate) async fn load(
    machine: Arc<dyn Machine>,
    vault: &Path,
    genesis: GenesisId,
    checkpoint: &ListedCheckpoint,
) -> Result<Replayer, Box<dyn std::error::Error + Send + Sync>> {
    let vault = Vault::local(vault)?;
    let parts = vault.parts(checkpoint).await?;
    let (anchor, digest) = (checkpoint.about.cursor, Digest(checkpoint.about.digest));
    let tree = stored_tree::load_checkpoint(genesis, digest, parts, || false).await?;
    let replayer = Replayer::new(machine, genesis, Some(Fork { anchor, tree }));
    Ok(replayer.ok_or("the checkpoint does not hold a group's state")?)
}

impl std::fmt::Debug for ReplayContext {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared")
            .field("group", &self.group)
            .finish_non_exhaustive()
    }
}
