//! The checkpoint task: it loads and writes one group's checkpoints, off the driver task.
//!
//! Hashing and encoding a large state takes seconds. The driver therefore forks the state in O(1)
//! and is told the result later. The task writes one checkpoint at a time, on the `background`
//! thread, in slices that let other tasks run. [`quorate_state::StateHost`] decides what is loaded,
//! written and cancelled.
//!
//! A group waits for two results: the checkpoint that it starts from, and the checkpoint of an
//! installed snapshot. The second write is *required*. Nothing that depends on the snapshot is
//! acknowledged before it, so the task retries until it succeeds or is cancelled.
//!
//! ```text
//! DIR/checkpoints/GENESIS/    the vault of one history: see `quorate_vault`
//! ```
//!
//! An unreadable checkpoint does not prevent a start. The task takes the previous checkpoint or
//! none, and the log and the other peers supply the rest. It reports the damage and deletes
//! nothing. A checkpoint of another machine or format is not damage: the group then has no state
//! until the application accepts an older checkpoint.

use std::{
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_core::{
    CheckpointPolicy, Cursor, Digest, GenesisId, GroupId, Index,
    unstable::{MemoryInput, Scrub},
};
use quorate_net::with_causes;
use quorate_state::{
    BlockingJob, Fork,
    limits::{CHECKPOINT_RETRY, SWEEP_SLICE},
    tree::{Assembly, DropQueue, OpaqueKind, Tree},
};
use quorate_vault::{
    About, ChangeError, Checkpointer, CreateError, ListedCheckpoint, Parts, Progress, Unusable,
    VaultError, Wanted, is_out_of_space,
    unstable::{Observer as _, observe},
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
    time::Instant,
};

mod error;
mod headway;
mod parts;
mod prepare;
mod scrub;
mod space;
mod spawn;

use self::{
    error::{CheckpointTaskError, GONE, NoneUsable, is_foreign, is_transient, text},
    headway::Headway,
    parts::ForkParts,
    prepare::{Prefix, Preparation},
    scrub::Scrubbing,
};
use super::background::Pace;
use crate::{
    base::{clock, memory::Memory, stored_tree},
    data_dir::{STAGING, inventory::DirWatch, volume},
    driver::{
        group::{jobs::written, staging},
        log_fetch::Served,
    },
    limits::CHECKPOINT_JOBS,
    mailbox::request::CheckpointChoices,
    model::{
        checkpoints::{
            Activity, CheckpointFailure, CheckpointHandle, Checkpoints, Naming, StartedFrom,
        },
        meter::CheckpointMeter,
    },
    platform::unstable::unblock,
};

/// How long the task waits for its predecessor to unlock a vault, and how often it polls.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(30);
const UNLOCK_POLL: Duration = Duration::from_millis(20);

/// The driver's end of a checkpoint task.
#[derive(Debug)]
pub(in crate::driver) struct CheckpointTask {
    jobs: mpsc::Sender<(u64, Job)>,
    prefixes: mpsc::Sender<Prefix>,
    /// Counts the restores that have begun or ended.
    restores: AtomicU64,
    /// Incremented to cancel all earlier jobs.
    generation: Arc<AtomicU64>,
    pace: Arc<Pace>,
    headway: Arc<Headway>,
    task: JoinHandle<()>,
}

/// The application's settings for a checkpoint task.
#[derive(Clone, Debug)]
pub(in crate::driver) struct CheckpointOptions {
    /// When checkpoints are due. The core enforces the policy; the task only shows it.
    pub(in crate::driver) policy: CheckpointPolicy,
    pub(in crate::driver) choices: CheckpointChoices,
    /// How the machine's opaque state is read, if it has one.
    pub(in crate::driver) opaque: Option<OpaqueKind>,
    pub(in crate::driver) memory: Arc<Memory>,
    pub(in crate::driver) watch: Arc<DirWatch>,
}

/// A request to the task.
#[derive(Debug)]
enum Job {
    /// Load the latest checkpoint of a history. One should exist if the log is compacted.
    Load { genesis: GenesisId, pruned: bool },
    /// Write a checkpoint. A `required` write is retried until it succeeds.
    Write { state: Counted, required: bool },
}

/// A state at one cursor, with the number of commands that led to it.
#[derive(Clone, Debug)]
pub(in crate::driver) struct Counted {
    pub(in crate::driver) fork: Fork,
    /// The number of commands in the log up to the fork, if it is known.
    pub(in crate::driver) commands: Option<u64>,
}

/// An [`Outcome`] and its group.
pub(in crate::driver) type GroupOutcome = (GroupId, Outcome);

/// The result of background work.
#[derive(Debug)]
pub(in crate::driver) enum Outcome {
    /// A load has ended.
    Found {
        genesis: GenesisId,
        state: Option<Counted>,
        /// The index of the newest checkpoint, usable or not. Zero if there is none.
        newest: Index,
        /// The staging files of an interrupted catch-up.
        staged: Vec<(PathBuf, Assembly)>,
    },
    /// A write has ended. `kept` is true if the checkpoint is durable.
    Written { anchor: Cursor, kept: bool },
    /// A checkpoint under the default policy has written this many bytes. `Written` follows.
    Cost { bytes: u64 },
    /// The checkpoint of an installed snapshot does not fit beside the snapshot's staged chunks.
    NeedsSpace,
    /// The stored checkpoints were verified.
    Scrub(Scrub),
    /// A blocking job has finished. Jobs share the queue of the checkpoint task.
    Ran(BlockingJob),
    /// A burst of writes has ended.
    Quiet,
    /// Evicted entries were read for the state.
    Read(Box<MemoryInput>),
    /// Evicted entries were read for another peer.
    Served(Box<Served>),
}

impl CheckpointTask {
    /// Starts the task of a group. `machine` is the name of its state machine.
    pub(in crate::driver) fn start(
        directory: &Path,
        group: GroupId,
        machine: &str,
        options: CheckpointOptions,
        meter: CheckpointMeter,
        told: mpsc::Sender<GroupOutcome>,
    ) -> (Self, CheckpointHandle) {
        let (jobs, asked) = mpsc::channel(CHECKPOINT_JOBS);
        let (names, to_name) = mpsc::channel(CHECKPOINT_JOBS);
        let (prefixes, to_prepare) = mpsc::channel(CHECKPOINT_JOBS);
        let (scrubs, to_scrub) = mpsc::channel(1);
        let (shown, status) = watch::channel(Checkpoints::of(options.policy));
        let generation = Arc::new(AtomicU64::new(0));
        let pace = Arc::new(Pace::new(Arc::clone(&options.memory)));
        let headway = Arc::new(Headway::new(group, told.clone()));
        let work = CheckpointWorker {
            group,
            directory: directory.to_owned(),
            machine: machine.to_owned(),
            generation: Generation {
                now: Arc::clone(&generation),
                job: 0,
                watch: Arc::clone(&options.watch),
            },
            options,
            pace: Arc::clone(&pace),
            headway: Arc::clone(&headway),
            vault: None,
            history: None,
            duplicated: None,
            scrubbing: Scrubbing::default(),
            preparation: Preparation::default(),
            meter,
            shown,
            told,
        };
        let task = tokio::spawn(work.run(asked, to_name, to_prepare, to_scrub));
        let checkpoint_task = Self {
            jobs,
            prefixes,
            restores: AtomicU64::new(0),
            generation,
            pace,
            headway,
            task,
        };
        let checkpoint_handle = CheckpointHandle {
            shown: status,
            names,
            scrubs,
        };
        (checkpoint_task, checkpoint_handle)
    }

    /// Requests the latest checkpoint of a history. Returns false if the task has ended or is full.
    pub(in crate::driver) fn load(&self, genesis: GenesisId, pruned: bool) -> bool {
        self.ask(Job::Load { genesis, pruned })
    }

    /// Requests a checkpoint. Returns false if the task has ended or its queue is full.
    pub(in crate::driver) fn write(&self, state: Counted, required: bool) -> bool {
        self.ask(Job::Write { state, required })
    }

    fn ask(&self, job: Job) -> bool {
        let generation = self.generation.load(Ordering::Acquire);
        self.jobs.try_send((generation, job)).is_ok()
    }

    /// Records that a batch was applied, which throttles background checkpoints.
    pub(in crate::driver) fn note_writes(&self) {
        self.pace.note_writes();
    }

    /// Asks for one [`Scrub::Advanced`], at the task's next progress.
    pub(in crate::driver) fn report_headway(&self) {
        self.headway.want();
    }

    /// Cancels the running job and all queued ones.
    pub(in crate::driver) fn cancel(&self) {
        self.generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Stops the task and returns its join handle.
    pub(in crate::driver) fn close(self) -> JoinHandle<()> {
        self.cancel();
        self.task
    }
}

/// The state of the running task.
struct CheckpointWorker {
    group: GroupId,
    /// The directory that holds one vault per history.
    directory: PathBuf,
    /// The name of the state machine.
    machine: String,
    generation: Generation,
    options: CheckpointOptions,
    pace: Arc<Pace>,
    headway: Arc<Headway>,
    /// The vault of the history, once there is one.
    vault: Option<Checkpointer>,
    history: Option<GenesisId>,
    /// The cursor of the checkpoint that was last duplicated for lack of space.
    duplicated: Option<Cursor>,
    scrubbing: Scrubbing,
    preparation: Preparation,
    meter: CheckpointMeter,
    shown: watch::Sender<Checkpoints>,
    told: mpsc::Sender<GroupOutcome>,
}

impl CheckpointWorker {
    async fn run(
        mut self,
        mut asked: mpsc::Receiver<(u64, Job)>,
        mut to_name: mpsc::Receiver<Naming>,
        mut to_prepare: mpsc::Receiver<Prefix>,
        mut to_scrub: mpsc::Receiver<()>,
    ) {
        loop {
            let (generation, job) = tokio::select! {
                biased;
                job = asked.recv() => match job {
                    Some(job) => job,
                    None => return,
                },
                Some(naming) = to_name.recv() => {
                    self.name(naming).await;
                    continue;
                }
                Some(prefix) = to_prepare.recv() => {
                    self = self.prepare(prefix).await;
                    continue;
                }
                Some(()) = to_scrub.recv() => {
                    self.scrub_on_request().await;
                    continue;
                }
                () = self.scrubbing.changed.notified() => {
                    self.scrub_after_change().await;
                    continue;
                }
            };
            self.generation.job = generation;
            let outcome = match job {
                Job::Load { genesis, pruned } => {
                    let Some(state) = self.begin(genesis).await else {
                        continue;
                    };
                    if pruned && state.is_none() && self.shown.borrow().failure.is_none() {
                        let path = self.path(genesis);
                        self.failed(format!("{} {GONE}", path.display()));
                    }
                    let listed = self.vault.as_ref().and_then(|vault| vault.list().last());
                    let newest = listed.map_or(Index(0), |newest| newest.about.cursor.index);
                    Outcome::Found {
                        genesis,
                        state,
                        newest,
                        staged: self.staged(genesis).await,
                    }
                }
                Job::Write { state, required } => {
                    let anchor = state.fork.anchor;
                    if to_scrub.try_recv().is_ok() {
                        self.scrub_on_request().await;
                    }
                    let kept;
                    (self, kept) = self.spawn_write(state, required).await;
                    Outcome::Written { anchor, kept }
                }
            };
            // The send fails only if the driver has stopped.
            if self.told.send((self.group, outcome)).await.is_err() {
                return;
            }
        }
    }

    /// Names a checkpoint and replies with the result.
    async fn name(&mut self, naming: Naming) {
        let Naming {
            id,
            identifier,
            told,
        } = naming;
        let named = match &mut self.vault {
            Some(vault) => vault.name(id, &identifier).await,
            None => Err(ChangeError::Unknown { id }),
        };
        self.show_list();
        // The requester may have gone.
        told.send(named).unwrap_or(());
    }

    /// Switches to the history `genesis` and loads its latest usable checkpoint.
    ///
    /// Returns `Some(None)` if the group must start without a checkpoint. Returns `None` if the
    /// checkpoint belongs to another machine or format and may not be skipped.
    async fn begin(&mut self, genesis: GenesisId) -> Option<Option<Counted>> {
        self.vault = None;
        self.history = Some(genesis);
        self.duplicated = None;
        self.scrubbing = Scrubbing::default();
        self.preparation.end();
        self.shown
            .send_modify(|shown| *shown = Checkpoints::of(shown.policy));
        self.meter.show(&[]);
        let path = self.path(genesis);
        // A path that cannot be checked is assumed to exist.
        let checked = path.clone();
        if matches!(unblock(move || checked.try_exists()).await, Ok(false)) {
            return Some(None);
        }
        let until = Instant::now() + UNLOCK_TIMEOUT;
        let found = loop {
            match self.find(&path, genesis).await {
                // Starting without a state is expensive, so transient errors are retried.
                Err(error)
                    if is_transient(&error)
                        && Instant::now() < until
                        && !self.generation.is_cancelled() =>
                {
                    self.failed(text(&*error));
                    tokio::time::sleep(CHECKPOINT_RETRY).await;
                }
                found => break found,
            }
        };
        match found {
            Ok(found) => Some(found),
            Err(error) => {
                self.failed(text(&*error));
                (!is_foreign(&error)).then_some(None)
            }
        }
    }

    async fn find(
        &mut self,
        path: &Path,
        genesis: GenesisId,
    ) -> Result<Option<Counted>, CheckpointTaskError> {
        let began = Instant::now();
        let vault = self.open(path).await?.vault().clone();
        self.scrubbing.distrusted = self.newest();
        let fingerprints = stored_tree::fingerprints(&self.machine);
        let wanted = Wanted {
            fingerprint: &fingerprints[0],
            accept_older: self.options.choices.accept_older,
            not_before: Index(0),
        };
        let latest = vault
            .latest_accepting(wanted, &fingerprints, |checkpoint, parts| {
                let digest = Digest(checkpoint.about.digest);
                load(
                    genesis,
                    digest,
                    parts,
                    self.options.opaque,
                    &self.generation,
                )
            })
            .await?;
        let skipped: Vec<String> = latest.skipped.iter().map(with_causes).collect();
        for why in &skipped {
            let path = path.display();
            tracing::warn!(target: "quorate::disk", %path, %why, "skipping a damaged checkpoint");
        }
        let Some((checkpoint, tree)) = latest.loaded else {
            return match skipped.is_empty() {
                true => Ok(None),
                false => Err(NoneUsable(latest.skipped).into()),
            };
        };
        // The core already replaces a skipped checkpoint, once the state has reached its cursor.
        if skipped.is_empty() {
            self.scrubbing.distrusted = None;
        }
        let from = StartedFrom {
            cursor: checkpoint.about.cursor,
            bytes: checkpoint.bytes,
            took: began.elapsed(),
            skipped,
        };
        tracing::info!(
            target: "quorate::disk",
            cursor = %from.cursor,
            items = checkpoint.about.items,
            bytes = from.bytes,
            took_ms = from.took.as_millis() as u64,
            "loaded a checkpoint"
        );
        let anchor = from.cursor;
        self.shown
            .send_modify(|shown| shown.started_from = Some(from));
        Ok(Some(Counted {
            fork: Fork { anchor, tree },
            commands: checkpoint.about.commands,
        }))
    }

    /// Returns the history's vault, and opens it first if necessary.
    async fn open(&mut self, path: &Path) -> Result<&mut Checkpointer, CheckpointTaskError> {
        if self.vault.is_none() {
            let until = Instant::now() + UNLOCK_TIMEOUT;
            let (mut vault, opened) = loop {
                match Checkpointer::open_local(path).await {
                    // The directory is this peer's. Only the task of a network that was dropped in
                    // this process can hold the lock, and that task is about to end.
                    Err(VaultError::Locked { .. }) if Instant::now() < until => {
                        tokio::time::sleep(UNLOCK_POLL).await;
                    }
                    opened => break opened?,
                }
            };
            for damaged in opened.damaged_catalogs {
                self.failed(format!(
                    "{damaged}; the catalog is restored, and all on it are pinned: `quorate \
                     checkpoint unpin` releases the ones that you do not need"
                ));
            }
            tracing::debug!(
                target: "quorate::disk", removed = opened.leftovers, stay = opened.failed_deletes,
                why = opened.unswept, "deleted unreferenced checkpoint files"
            );
            vault.set_loadable(stored_tree::fingerprints(&self.machine).into());
            observe(vault.vault(), Arc::<Headway>::clone(&self.headway));
            self.vault = Some(vault);
            self.scrubbing.changed = self.options.watch.watch_vault(path);
            self.show_list();
            let bytes = opened.bytes_in_use;
            self.shown.send_modify(|shown| shown.bytes = bytes);
        }
        self.vault
            .as_mut()
            .ok_or_else(|| "the checkpoint directory is not open".into())
    }

    async fn staged(&self, genesis: GenesisId) -> Vec<(PathBuf, Assembly)> {
        let directory = self.directory.with_file_name(STAGING);
        let load = move || staging::load(&directory, genesis);
        // Without staged chunks, a catch-up only starts over.
        tokio::task::spawn_blocking(load).await.unwrap_or_default()
    }

    fn path(&self, genesis: GenesisId) -> PathBuf {
        self.directory.join(genesis.to_string())
    }

    /// Writes a checkpoint, and returns true if it is durable. Further attempts use `spare`.
    async fn write_with_retries(
        &mut self,
        state: Counted,
        spare: Option<&Counted>,
        required: bool,
    ) -> bool {
        let anchor = state.fork.anchor;
        let mut first = Some(state);
        let since = clock::today();
        let mut may_use_ballast = true;
        if required {
            self.preparation.end();
        }
        while let Some(state) = first.take().or_else(|| spare.cloned()) {
            self.show(Activity::InProgress {
                since: clock::today(),
                done: 0,
                of: 0,
            });
            match self.write(state).await {
                Ok(()) => {
                    // The collection must not take a damaged checkpoint for an intact one.
                    self.scrub_if_reported().await;
                    self.show(Activity::Idle);
                    self.collect().await;
                    return true;
                }
                Err(_) if self.generation.is_cancelled() => {
                    tracing::debug!(target: "quorate::disk", "cancelled a checkpoint");
                    self.show(Activity::Idle);
                    return false;
                }
                Err(error) => {
                    let full = is_out_of_space(&*error);
                    let has_room =
                        full && std::mem::take(&mut may_use_ballast) && self.delete_ballast().await;
                    if has_room && spare.is_some() {
                        continue;
                    }
                    if full && required {
                        // The send fails only if the driver has stopped.
                        (self.told.send((self.group, Outcome::NeedsSpace)).await).unwrap_or(());
                    }
                    if full && !required && self.make_room(anchor).await {
                        self.show(Activity::Idle);
                        return true;
                    }
                    // Old checkpoints that were never collected may be using the space.
                    self.collect().await;
                    let reason = text(&*error);
                    self.failed(reason.clone());
                    self.show(Activity::Delayed { since, reason });
                    if !required {
                        return false;
                    }
                    tokio::time::sleep(CHECKPOINT_RETRY).await;
                }
            }
        }
        false
    }

    async fn write(&mut self, state: Counted) -> Result<(), CheckpointTaskError> {
        let began = Instant::now();
        let genesis = self.history.ok_or("the group is not bootstrapped yet")?;
        let anchor = state.fork.anchor;
        let tree = written(&state.fork.tree).await?;
        free(state.fork.tree).await;
        if self.generation.is_cancelled() {
            return Err(CreateError::Abandoned.into());
        }
        let about = About {
            identifier: None,
            fingerprint: stored_tree::fingerprint(&self.machine, &tree),
            cursor: anchor,
            commands: state.commands,
            items: tree.len(),
            state_bytes: tree.bytes(),
            digest: [0; 32],
            created: clock::today(),
        };
        let own_files = space::needs_own_files(self, anchor, tree.bytes()).await;
        let parts = ForkParts::new(tree, own_files, Arc::clone(&self.pace));
        let of = parts.total();
        let (path, generation) = (self.path(genesis), self.generation.clone());
        let shown = self.shown.clone();
        let headway = Arc::clone(&self.headway);
        let vault = self.open(&path).await?;
        let mut written = 0;
        let report = |progress: Progress| {
            written = progress.bytes_written;
            // A reused part touches no file.
            headway.advanced();
            shown.send_modify(|shown| shown.activity.advance(progress.parts_done, of));
            match generation.is_cancelled() {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        };
        let checkpoint = vault
            .create_then_digest(about, parts, report, ForkParts::digest)
            .await?;
        self.meter.written(written, began.elapsed());
        if self.options.choices.is_default_policy {
            let cost = (self.group, Outcome::Cost { bytes: written });
            // The send fails only if the driver has stopped.
            self.told.send(cost).await.unwrap_or(());
        }
        tracing::debug!(
            target: "quorate::disk",
            id = %checkpoint.id, cursor = %anchor, bytes = checkpoint.bytes, "wrote a checkpoint"
        );
        Ok(())
    }

    /// Deletes obsolete checkpoints and publishes the list of the remaining ones.
    async fn collect(&mut self) {
        let Some(vault) = &mut self.vault else { return };
        self.preparation.has_parts = false;
        let collected = vault.gc(&[]).await;
        let directory = self.directory.clone();
        if unblock(move || volume::is_exhausted(&directory)).await {
            // The record that shortens the log needs a block too.
            vault.release_spare_space().await;
        }
        self.show_list();
        if let Err(error) = collected {
            // Obsolete checkpoints only take space, and the next collection retries. But an
            // unreadable pinned checkpoint blocks every collection, so the failure is reported.
            self.failed(format!("cannot delete old checkpoints: {}", text(&error)));
        }
    }

    /// Publishes the list of checkpoints.
    fn show_list(&self) {
        if let Some(vault) = &self.vault {
            let list: Arc<[ListedCheckpoint]> = vault.list().into();
            self.meter.show(&list);
            self.shown.send_modify(|shown| shown.kept = list);
        }
    }

    fn show(&self, activity: Activity) {
        self.shown.send_modify(|shown| shown.activity = activity);
    }

    fn failed(&self, text: String) {
        self.meter.failed();
        tracing::warn!(target: "quorate::disk", error = text, "a checkpoint operation failed");
        let at = clock::today();
        let failure = Some(CheckpointFailure { at, text });
        self.shown.send_modify(|shown| shown.failure = failure);
    }
}

/// The current generation and that of a job. The job is cancelled once they differ, or once the
/// data directory is lost.
#[derive(Clone)]
struct Generation {
    now: Arc<AtomicU64>,
    job: u64,
    watch: Arc<DirWatch>,
}

impl Generation {
    fn is_cancelled(&self) -> bool {
        self.now.load(Ordering::Acquire) > self.job || self.watch.is_lost()
    }
}

/// Frees a state in slices.
async fn free(tree: Tree) {
    let mut drop_queue = DropQueue::default();
    drop_queue.defer_drop(tree);
    while drop_queue.sweep(SWEEP_SLICE) {
        tokio::task::yield_now().await;
    }
}

/// Rebuilds a state from a checkpoint's parts.
async fn load(
    genesis: GenesisId,
    digest: Digest,
    parts: Parts,
    opaque: Option<OpaqueKind>,
    generation: &Generation,
) -> Result<Tree, Unusable> {
    let is_cancelled = || generation.is_cancelled();
    let tree = stored_tree::load_checkpoint(genesis, digest, parts, is_cancelled).await?;
    let Some(kind) = opaque else {
        return Ok(tree);
    };
    let awake = tokio::task::spawn_blocking(move || kind.wake(&tree)).await;
    awake.map_err(Unusable::content)?.map_err(Unusable::content)
}

#[cfg(test)]
mod tests;
