//! A task that reproduces old changes from a checkpoint and the log, for any number of readers.
//!
//! The log holds commands, and the changes that a command makes depend on the state. A replay
//! therefore loads its own copy of the state and applies the log to it on blocking threads, one
//! slice at a time and no faster than its readers take the changes.
//!
//! A replay needs one of the group's slots to hold a state, or all of them if the state is large.
//! It then takes all queued readers, so the watchers of a dead peer share a few replays. A stalled
//! reader leaves its replay, and is queued again once it reads. The group retains only a few slices
//! for such readers. A replay that has only stalled readers keeps its slot until another needs it.
//!
//! Invariant: a reader has taken all changes up to its `after`, and skips those that it gets
//! again. Each step asks the driver how to continue from the lowest `after`. Once the driver's
//! buffer covers that position, the driver returns live queues that start there, so the switch has
//! no gap.
//!
//! Rejected alternative: subscribing to the live feed first. A long replay under heavy writes
//! would overflow that queue.

use std::{
    collections::{BTreeMap, VecDeque},
    future::Future,
    mem,
    path::{Path, PathBuf},
    pin::pin,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use quorate_core::{Cursor, Digest, Entries, GenesisId, GroupId, Index};
use quorate_env::unstable::Locked as _;
use quorate_net::with_causes;
use quorate_state::{Fork, Machine};
use quorate_vault::{
    CheckpointId, ListedCheckpoint, Unusable, Vault, platform::unstable::unblock,
    unstable::report_damage,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    task::{JoinSet, spawn_blocking},
    time::{Instant, sleep, timeout, timeout_at},
};

use super::{routing::Routes, subscribers::batches};
use crate::{
    base::memory::Pressure,
    base::position::Position,
    base::prefixes::Prefixes,
    base::stored_tree,
    limits::{REPLAY_BACKOFF, REPLAY_SHORT_STALL, REPLAY_STALL, RETAINED_SLICES, RUNNING_REPLAYS},
    mailbox::{
        replay::{Resume, Resumed, Start},
        request::Request,
        shared::Shared,
    },
    model::{
        changes::{Batch, ChangesError, Replayed},
        log_segment::Segment,
        replay::Replayer,
        replay_channel::{self, Receiver, Sender},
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
    /// Whether the state is so large that a replay takes all slots.
    pub(super) is_large: AtomicBool,
    /// The slices that stalled readers have yet to take, oldest first.
    pub(super) retained: Mutex<VecDeque<Arc<ChangesByPrefix>>>,
    /// The readers of the next replay, which waits for a slot.
    pub(super) queued: Mutex<Vec<Reader>>,
}

/// A subscriber of old changes.
pub(super) struct Reader {
    prefixes: Prefixes,
    after: Position,
    sender: Sender,
    admitted: OwnedSemaphorePermit,
}

struct ChangeReplay {
    context: Arc<ReplayContext>,
    readers: Vec<Reader>,
    slot: Option<OwnedSemaphorePermit>,
    /// The replay's own state and the log that it applies; present only together with a slot.
    work: Option<Box<Work>>,
    /// The checkpoint that failed to load, until the driver is told.
    unusable: Option<CheckpointId>,
    /// How long the replay waits while no stalled reader returns.
    patience: Duration,
    /// The pause after the next shortage of memory.
    backoff: Duration,
}

struct Work {
    replayer: Replayer,
    log: Segment,
}

/// The changes of one slice of the log, by prefixes.
pub(super) type ChangesByPrefix = BTreeMap<Prefixes, Arc<[Batch]>>;

/// A slice, and the readers that have yet to take it.
#[derive(Default)]
struct Offered {
    slice: ChangesByPrefix,
    readers: JoinSet<Option<Reader>>,
}

impl ReplayContext {
    /// Adds a reader to the next replay.
    pub(super) fn enqueue(self: &Arc<Self>, reader: Reader) {
        let mut queued = self.queued.locked();
        queued.push(reader);
        if queued.len() > 1 {
            return;
        }
        drop(queued);
        let mut replay = ChangeReplay {
            context: Arc::clone(self),
            readers: Vec::new(),
            slot: None,
            work: None,
            unusable: None,
            patience: REPLAY_STALL,
            backoff: REPLAY_BACKOFF.start,
        };
        tokio::spawn(async move {
            replay.run().await;
            replay.release();
        });
    }

    /// Removes the queued readers whose subscribers have gone.
    pub(super) fn prune(&self) {
        self.queued.locked().retain(Reader::is_open);
    }

    /// Queues each of the stalled readers once it has taken the slice, or has found it dropped.
    fn retain(self: &Arc<Self>, Offered { slice, mut readers }: Offered) {
        let slice = Arc::new(slice);
        let (context, own) = (Arc::clone(self), Arc::downgrade(&slice));
        let mut retained = self.retained.locked();
        if retained.len() == RETAINED_SLICES {
            retained.pop_front();
        }
        retained.push_back(slice);
        tokio::spawn(async move {
            while let Some(reader) = readers.join_next().await {
                if let Ok(Some(reader)) = reader {
                    context.enqueue(reader);
                }
            }
            (context.retained.locked()).retain(|it| Arc::as_ptr(it) != own.as_ptr());
        });
    }

    fn lacks_memory(&self) -> bool {
        self.shared.memory.pressure() >= Pressure::Critical
    }

    fn slots_per_replay(&self) -> u32 {
        match self.is_large.load(Ordering::Relaxed) {
            true => RUNNING_REPLAYS as u32,
            false => 1,
        }
    }
}

impl Reader {
    /// Returns a reader of the changes under `prefixes`. Dropping the receiver cancels it.
    pub(super) fn new(
        prefixes: Prefixes,
        after: Position,
        admitted: OwnedSemaphorePermit,
    ) -> (Self, Receiver) {
        let (sender, replayed) = replay_channel::channel();
        let reader = Self {
            prefixes,
            after,
            sender,
            admitted,
        };
        (reader, replayed)
    }

    fn is_open(&self) -> bool {
        !self.sender.is_closed()
    }

    /// Sends the last message, without waiting for the subscriber.
    fn finish(self, last: Replayed) {
        drop(self.admitted);
        self.sender.finish(last);
    }

    fn advance(&mut self, to: Cursor) {
        if to.index > self.after.cursor.index {
            self.after.cursor = to;
        }
    }
}

impl ChangeReplay {
    /// Serves the queued readers. Returns when none is left, or when the network has closed.
    async fn run(&mut self) -> Option<()> {
        let (slots, count) = (&self.context.slots, self.context.slots_per_replay());
        self.slot = Arc::clone(slots).acquire_many_owned(count).await.ok();
        self.readers = mem::take(&mut self.context.queued.locked());
        let genesis = self.readers.first()?.after.genesis;
        for other in (self.readers).extract_if(.., |it| it.after.genesis != genesis) {
            self.context.enqueue(other);
        }
        loop {
            self.readers.retain(Reader::is_open);
            let after = self.after()?;
            match self.ask_driver(after).await? {
                Ok(Resumed::Live(queues)) => {
                    for (reader, queue) in self.readers.drain(..).zip(queues) {
                        let after = reader.after.cursor.index;
                        reader.finish(Replayed::Live(queue, after));
                    }
                }
                Ok(Resumed::Log(..)) if self.slot.is_none() => {
                    for reader in self.readers.drain(..) {
                        self.context.enqueue(reader);
                    }
                }
                Ok(Resumed::Log(start, log)) => {
                    self.prepare(genesis, start, log).await;
                    self.play().await?;
                }
                Err(error) => self.fail(&error),
            }
        }
    }

    /// Returns the lowest position of the readers, or `None` if there is no reader.
    fn after(&self) -> Option<Position> {
        let positions = self.readers.iter().map(|reader| reader.after);
        positions.min_by_key(|after| after.cursor.index)
    }

    /// Ends the readers that `error`, which concerns the lowest position, is true of.
    fn fail(&mut self, error: &ChangesError) {
        for reader in mem::take(&mut self.readers) {
            let own = reader.after.cursor;
            match *error {
                ChangesError::Forgotten { asked, first } => {
                    if own.index > asked.index && own.index >= first.index {
                        self.readers.push(reader);
                    } else {
                        let error = ChangesError::Forgotten { asked: own, first };
                        reader.finish(Replayed::Failed(error));
                    }
                }
                _ => reader.finish(Replayed::Failed(error.clone())),
            }
        }
    }

    /// Asks how to continue; returns `None` if the network is closed.
    async fn ask_driver(&mut self, after: Position) -> Option<Result<Resumed, ChangesError>> {
        let (reply, answer) = oneshot::channel();
        let request = Request::Resume(Box::new(Resume {
            group: self.context.group,
            prefixes: self.readers.iter().map(|it| it.prefixes.clone()).collect(),
            after,
            has_state: self.work.is_some(),
            unusable: self.unusable.take(),
            reply,
        }));
        self.context.shared.mailbox.enter(request).ok()?;
        self.wait_for(answer).await.ok()
    }

    /// Sets up the state and the log, or records that the checkpoint cannot be loaded.
    async fn prepare(&mut self, genesis: GenesisId, start: Start, log: Segment) {
        let checkpoint = match (start, &mut self.work) {
            (Start::Held, Some(work)) => return work.log = log,
            (Start::Held, None) => return,
            (Start::Empty, _) => None,
            (Start::Checkpoint(checkpoint), _) => Some(checkpoint),
        };
        // One slot pays for one state.
        self.free_state().await;
        let machine = Arc::clone(&self.context.machine);
        let replayer = match &checkpoint {
            None => Replayer::new(machine, genesis, None),
            Some(checkpoint) => {
                let vault = self.context.vaults.join(genesis.to_string());
                let loaded = tokio::select! {
                    biased;
                    () = self.context.shared.memory.until(Pressure::Critical) => None,
                    loaded = load(machine, &vault, genesis, checkpoint) => Some(loaded),
                };
                let Some(loaded) = loaded else {
                    drop(log);
                    return self.back_off().await;
                };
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

    /// Sends the segment's changes, until the segment ends or no reader is left. Returns `None` in
    /// that last case, and if the runtime shuts down.
    async fn play(&mut self) -> Option<()> {
        let subscribed = self.readers.iter().map(|reader| &reader.prefixes);
        let routes = Arc::new(Routes::from_iter(subscribed));
        let (mut after, mut offered) = (self.after()?.cursor, Offered::default());
        // The readers take one slice while the next is computed.
        while let Some(mut work) = self.work.take_if(|work| !work.is_done()) {
            let routes = Arc::clone(&routes);
            let Some(entries) = work.log.slice_after(work.replayer.applied().index).await else {
                // The driver learns of the failure, and says from where a watch can still resume.
                self.work = Some(work);
                self.free_state().await;
                break;
            };
            let applying =
                spawn_blocking(move || (work.apply_slice(entries, &routes, after.index), work));
            let (changes, work) = applying.await.ok()?;
            let (applied, first) = (work.replayer.applied(), work.log.end());
            self.work = Some(work);
            self.wait_for_readers(offered).await;
            after = self.after()?.cursor;
            let Some(changes) = changes else {
                tracing::warn!(
                    target: "quorate::group", %applied, "a watch cannot replay the log further"
                );
                let asked = after;
                self.fail(&ChangesError::Forgotten { asked, first });
                self.release();
                return Some(());
            };
            offered = self.offer(changes, applied);
            if self.context.lacks_memory() {
                self.back_off().await;
            }
        }
        self.wait_for_readers(offered).await;
        Some(())
    }

    /// Offers a slice that ends at `applied` to the readers for which it has changes.
    fn offer(&mut self, slice: ChangesByPrefix, applied: Cursor) -> Offered {
        let mut readers = JoinSet::new();
        for mut reader in mem::take(&mut self.readers) {
            let is_new = applied.index > reader.after.cursor.index;
            if let Some(batches) = slice.get(&reader.prefixes).filter(|_| is_new) {
                let reply = reader.sender.offer(batches, applied);
                readers.spawn(async move {
                    let reached = reader.sender.reached(reply).await?;
                    reader.advance(reached);
                    Some(reader)
                });
            } else if reader.is_open() {
                reader.advance(applied);
                self.readers.push(reader);
            }
        }
        Offered { slice, readers }
    }

    /// Waits until the readers have taken the slice. Stalled readers leave the replay.
    async fn wait_for_readers(&mut self, mut offered: Offered) {
        loop {
            if collect(&mut offered.readers, &mut self.readers, self.patience).await {
                return;
            }
            if !self.readers.is_empty() || self.context.lacks_memory() || !self.renew_slot() {
                break;
            }
        }
        // Readers at different positions stall at different slices, so their waits add up.
        self.patience = REPLAY_SHORT_STALL;
        self.context.retain(offered);
    }

    /// Waits for `future`, and gives up the slot if the wait delays another replay.
    async fn wait_for<T>(&mut self, future: impl Future<Output = T>) -> T {
        let mut future = pin!(future);
        while self.slot.is_some() {
            if let Ok(output) = timeout(REPLAY_STALL, &mut future).await {
                return output;
            }
            self.renew_slot();
        }
        self.release();
        future.await
    }

    /// Gives up the slot if another replay waits for one. Returns true if the slot is kept.
    fn renew_slot(&mut self) -> bool {
        // The semaphore is fair: the permit comes back only if no other replay is queued.
        self.slot = None;
        let (slots, count) = (&self.context.slots, self.context.slots_per_replay());
        self.slot = Arc::clone(slots).try_acquire_many_owned(count).ok();
        self.slot.is_some()
    }

    /// Gives up the state for lack of memory, and pauses. The slot keeps other replays waiting too.
    async fn back_off(&mut self) {
        self.free_state().await;
        sleep(self.backoff).await;
        self.backoff = (self.backoff * 2).min(REPLAY_BACKOFF.end);
    }

    async fn free_state(&mut self) {
        if let Some(work) = self.work.take() {
            // A failure means that the runtime is shutting down.
            drop(spawn_blocking(move || drop(work)).await);
        }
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

    /// Applies one slice and returns its changes after `after`, by prefixes. Returns `None` if the
    /// machine cannot apply it.
    fn apply_slice(
        &mut self,
        entries: Entries,
        routes: &Routes,
        after: Index,
    ) -> Option<ChangesByPrefix> {
        self.replayer.apply(entries, false).ok()?;
        let mut changes = self.replayer.replica.take_changes();
        changes.retain(|change| change.cursor.index > after);
        let mut slice = ChangesByPrefix::new();
        for delivery in routes.route(&changes) {
            let batches = batches(&delivery.changes);
            for prefixes in delivery.recipients {
                slice.insert(prefixes, Arc::clone(&batches));
            }
        }
        Some(slice)
    }
}

/// Moves the stalled readers that return to `ready`, and returns true if all have. Waits for at
/// most [`REPLAY_STALL`] in all, and for `patience` at a time while a reader is ready.
async fn collect<T: 'static>(
    stalled: &mut JoinSet<Option<T>>,
    ready: &mut Vec<T>,
    patience: Duration,
) -> bool {
    let last = Instant::now() + REPLAY_STALL;
    loop {
        let deadline = match ready.is_empty() {
            true => last,
            false => last.min(Instant::now() + patience),
        };
        match timeout_at(deadline, stalled.join_next()).await {
            Ok(Some(reader)) => ready.extend(reader.ok().flatten()),
            Ok(None) => return true,
            Err(_) => return false,
        }
    }
}

/// Loads a checkpoint, and verifies it against its digest.
pub(crate) async fn load(
    machine: Arc<dyn Machine>,
    vault: &Path,
    genesis: GenesisId,
    checkpoint: &ListedCheckpoint,
) -> Result<Replayer, Box<dyn std::error::Error + Send + Sync>> {
    let path = vault.to_owned();
    let vault = unblock(move || Vault::local(&path)).await?;
    let (anchor, digest) = (checkpoint.about.cursor, Digest(checkpoint.about.digest));
    let loaded = match vault.parts(checkpoint).await {
        Ok(parts) => stored_tree::load_checkpoint(genesis, digest, parts, || false).await,
        Err(why) => Err(why),
    };
    // A missing file was probably collected, and the checkpoint task notices any other.
    if let Err(Unusable::Damaged { .. } | Unusable::Unread { .. }) = loaded {
        report_damage(&vault).await;
    }
    let tree = loaded?;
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the readers that are collected, each named by its delay, and the time in all.
    async fn collected(millis: &[u64], patience: Duration) -> (Vec<u64>, u128) {
        let reader = |&millis: &u64| async move {
            sleep(Duration::from_millis(millis)).await;
            Some(millis)
        };
        let (mut stalled, mut ready) = (millis.iter().map(reader).collect(), Vec::new());
        let began = Instant::now();
        let has_all = collect(&mut stalled, &mut ready, patience).await;
        assert_eq!(has_all, ready == millis);
        (ready, began.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn a_short_wait_lasts_while_readers_return_or_none_is_ready() {
        let (short, long) = (REPLAY_SHORT_STALL, REPLAY_STALL);
        assert_eq!(
            collected(&[10, 900, 5_000], long).await,
            (vec![10, 900], 1_000)
        );
        assert_eq!(
            collected(&[10, 90, 170, 900], short).await,
            (vec![10, 90, 170], 270)
        );
        assert_eq!(collected(&[900], short).await, (vec![900], 900));
    }
}
