//! The keeper of a group's checkpoints: a task beside the driver.
//!
//! Checkpoints are files, and to hash and encode a large state takes seconds. So the driver forks
//! the state, which is O(1), goes on, and is told later. The keeper writes one checkpoint at a
//! time, in the background (see `background`), in slices between which other tasks have their turn.
//!
//! Two answers are waited for: where a state begins, and that a restored snapshot is kept. The
//! second one must come true, whatever it takes: until then nothing that rests on the snapshot is
//! acknowledged, so the keeper tries again until there is space. What is under way for another
//! reason is abandoned then.
//!
//! ```text
//! DIR/checkpoints/GENESIS/    the vault of one history: see `quorate_vault`
//! ```
//!
//! A checkpoint that cannot be read costs no start: the one before it is taken, or none, and the
//! log and the other peers have the rest. What is wrong is said, and nothing is deleted. A state of
//! another kind is no damage: then the history has no state here until the application says that an
//! older one will do.

use std::{
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use quorate_core::{CheckpointPolicy, Cursor, Digest, GenesisId, GroupId, Index};
use quorate_net::with_causes;
use quorate_state::{
    BlockingJob, Fork,
    limits::{CHECKPOINT_RETRY, HASH_SLICE, SWEEP_SLICE},
    replica::salt,
    tree::{Assembly, DropQueue, OpaqueKind, Rebuild, Tree, section},
};
use quorate_vault::{
    About, ChangeError, Checkpointer, CreateError, ListedCheckpoint, Part, Parts, Progress,
    Unusable, VaultError, Wanted, is_out_of_space,
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
    time::Instant,
};

mod error;
mod space;
mod spawn;

use self::error::{CheckpointTaskError, GONE, NoneGood, is_foreign, may_pass, text};
use crate::{
    base::clock,
    data_dir::{STAGING, volume},
    driver::group::{jobs::written, staging},
    limits::CHECKPOINT_JOBS,
    model::{
        checkpoints::{
            Activity, CheckpointFailure, CheckpointHandle, Checkpoints, Naming, StartedFrom,
        },
        meter::CheckpointMeter,
    },
};

/// How long a keeper waits for the one before it to let go of a vault, and how often it looks.
const LET_GO: Duration = Duration::from_secs(30);
const LOOK: Duration = Duration::from_millis(20);

/// The way to a keeper.
#[derive(Debug)]
pub(in crate::driver) struct CheckpointTask {
    jobs: mpsc::Sender<(u64, Job)>,
    /// Rises when what was asked before is to be abandoned.
    era: Arc<AtomicU64>,
    /// Rises with what is applied.
    writes: Arc<AtomicU64>,
    task: JoinHandle<()>,
}

/// What the application wants of a keeper.
#[derive(Clone, Copy, Debug)]
pub(in crate::driver) struct CheckpointOptions {
    /// When the state is kept: the core sees to that, and people are told.
    pub(in crate::driver) policy: CheckpointPolicy,
    /// Whether a checkpoint of another kind may be stepped over.
    pub(in crate::driver) accept_older: bool,
    /// How the machine's opaque state is read, if it has one.
    pub(in crate::driver) opaque: Option<OpaqueKind>,
}

/// What a keeper is asked for.
#[derive(Debug)]
enum Job {
    /// To find the latest checkpoint of a history; there should be one if its log is pruned.
    Begin { genesis: GenesisId, pruned: bool },
    /// To keep a state; one that `must` be kept, until it is.
    Keep { state: Counted, must: bool },
}

/// A state at one cursor, and how much led to it.
#[derive(Clone, Debug)]
pub(in crate::driver) struct Counted {
    pub(in crate::driver) fork: Fork,
    /// How many of the log's entries up to there are commands; nothing if that is not known.
    pub(in crate::driver) commands: Option<u64>,
}

/// What a keeper has done, for which group.
pub(in crate::driver) type Kept = (GroupId, Outcome);

/// What a keeper has done.
#[derive(Debug)]
pub(in crate::driver) enum Outcome {
    /// It has looked for a checkpoint of a history.
    Found {
        genesis: GenesisId,
        state: Option<Counted>,
        /// Where the newest was cut, whether it could be taken or not; zero if there is none.
        newest: Index,
        /// What an earlier life has left of a catch-up.
        staged: Vec<(PathBuf, Assembly)>,
    },
    /// It has kept a state, or not.
    Written { anchor: Cursor, kept: bool },
    /// None of a keeper's: an errand of the state was run.
    Ran(BlockingJob),
}

impl CheckpointTask {
    /// Starts the keeper of a group whose machine has this name.
    pub(in crate::driver) fn start(
        directory: &Path,
        (group, machine): (GroupId, &str),
        options: CheckpointOptions,
        (meter, told): (CheckpointMeter, mpsc::Sender<Kept>),
    ) -> (Self, CheckpointHandle) {
        let (jobs, asked) = mpsc::channel(CHECKPOINT_JOBS);
        let (names, to_name) = mpsc::channel(CHECKPOINT_JOBS);
        let (shown, status) = watch::channel(Checkpoints::of(options.policy));
        let era = Arc::new(AtomicU64::new(0));
        let writes = Arc::new(AtomicU64::new(0));
        let work = Work {
            group,
            directory: directory.to_owned(),
            fingerprint: format!("{machine}, {}", section::FORMAT),
            era: Era {
                now: Arc::clone(&era),
                job: 0,
            },
            options,
            vault: None,
            history: None,
            duplicated: None,
            meter,
            shown,
            told,
        };
        let task = tokio::spawn(work.run((asked, to_name), Arc::clone(&writes)));
        let checkpoint_task = Self {
            jobs,
            era,
            writes,
            task,
        };
        let checkpoint_handle = CheckpointHandle {
            shown: status,
            names,
        };
        (checkpoint_task, checkpoint_handle)
    }

    /// Asks for the latest checkpoint of a history; what is under way is of another one.
    pub(in crate::driver) fn begin(&self, genesis: GenesisId, pruned: bool) -> bool {
        self.ask(Job::Begin { genesis, pruned })
    }

    /// Has a state kept; false if the keeper is gone.
    pub(in crate::driver) fn keep(&self, state: Counted, must: bool) -> bool {
        self.ask(Job::Keep { state, must })
    }

    fn ask(&self, job: Job) -> bool {
        let era = self.era.load(Ordering::Acquire);
        self.jobs.try_send((era, job)).is_ok()
    }

    /// Takes note that something was applied: whoever wrote it is not to wait for checkpoints.
    pub(in crate::driver) fn note_writes(&self) {
        self.writes.fetch_add(1, Ordering::Relaxed);
    }

    /// Abandons what is being written, and what waits for that.
    pub(in crate::driver) fn abandon(&self) {
        self.era.fetch_add(1, Ordering::AcqRel);
    }

    /// Ends the keeper, and returns what ends with it.
    pub(in crate::driver) fn close(self) -> JoinHandle<()> {
        self.abandon();
        self.task
    }
}

/// A keeper at work.
struct Work {
    group: GroupId,
    /// Where the vaults of all histories are.
    directory: PathBuf,
    /// What kind of state it keeps.
    fingerprint: String,
    era: Era,
    options: CheckpointOptions,
    /// The vault of the history, once there is one.
    vault: Option<Checkpointer>,
    history: Option<GenesisId>,
    /// The cursor of the checkpoint that was last duplicated for lack of space.
    duplicated: Option<Cursor>,
    meter: CheckpointMeter,
    shown: watch::Sender<Checkpoints>,
    told: mpsc::Sender<Kept>,
}

impl Work {
    async fn run(
        mut self,
        (mut asked, mut to_name): (mpsc::Receiver<(u64, Job)>, mpsc::Receiver<Naming>),
        writes: Arc<AtomicU64>,
    ) {
        loop {
            let (era, job) = tokio::select! {
                biased;
                job = asked.recv() => match job {
                    Some(job) => job,
                    None => return,
                },
                Some(naming) = to_name.recv() => {
                    self.name(naming).await;
                    continue;
                }
            };
            self.era.job = era;
            let outcome = match job {
                Job::Begin { genesis, pruned } => {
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
                Job::Keep { state, must } => {
                    let anchor = state.fork.anchor;
                    let kept;
                    (self, kept) = self.keep_apart(state, must, &writes).await;
                    Outcome::Written { anchor, kept }
                }
            };
            // A driver that is gone does not want to know.
            if self.told.send((self.group, outcome)).await.is_err() {
                return;
            }
        }
    }

    /// Gives a checkpoint a name, and says whether it has it now.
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
        // Who asked may have gone.
        told.send(named).unwrap_or(());
    }

    /// Goes over to a history and returns what the latest checkpoint of it holds; nothing if that
    /// is not to be stepped over, and cannot be taken.
    async fn begin(&mut self, genesis: GenesisId) -> Option<Option<Counted>> {
        self.vault = None;
        self.history = Some(genesis);
        self.duplicated = None;
        self.shown
            .send_modify(|shown| *shown = Checkpoints::of(shown.policy));
        self.meter.show(&[]);
        let path = self.path(genesis);
        // One that cannot be looked at is there.
        if matches!(path.try_exists(), Ok(false)) {
            return Some(None);
        }
        let until = Instant::now() + LET_GO;
        let found = loop {
            match self.find(&path, genesis).await {
                // To go on without a state is dear: what may pass is waited for.
                Err(error) if may_pass(&error) && Instant::now() < until && !self.era.is_over() => {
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
        let wanted = Wanted {
            fingerprint: &self.fingerprint,
            accept_older: self.options.accept_older,
            not_before: Index(0),
        };
        let latest = vault
            .latest(wanted, |checkpoint, parts| {
                let digest = Digest(checkpoint.about.digest);
                load((genesis, digest), parts, self.options.opaque, &self.era)
            })
            .await?;
        let skipped: Vec<String> = latest.skipped.iter().map(with_causes).collect();
        for why in &skipped {
            let path = path.display();
            tracing::warn!(target: "quorate::disk", %path, %why, "a checkpoint is bad");
        }
        let Some((checkpoint, tree)) = latest.loaded else {
            return match skipped.is_empty() {
                true => Ok(None),
                false => Err(NoneGood(latest.skipped).into()),
            };
        };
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
            "the state goes on from a checkpoint"
        );
        let anchor = from.cursor;
        self.shown
            .send_modify(|shown| shown.started_from = Some(from));
        Ok(Some(Counted {
            fork: Fork { anchor, tree },
            commands: checkpoint.about.commands,
        }))
    }

    /// Opens the vault of the history, or finds it open.
    async fn open(&mut self, path: &Path) -> Result<&mut Checkpointer, CheckpointTaskError> {
        if self.vault.is_none() {
            let until = Instant::now() + LET_GO;
            let (vault, opened) = loop {
                match Checkpointer::open_local(path).await {
                    // The directory is this peer's. Whoever has the vault still is the keeper of
                    // one that was dropped in this process, and is about to let go of it.
                    Err(VaultError::Locked { .. }) if Instant::now() < until => {
                        tokio::time::sleep(LOOK).await;
                    }
                    opened => break opened?,
                }
            };
            for damaged in opened.damaged_catalogs {
                self.failed(format!(
                    "{damaged}; the list is restored, and all on it are pinned: `quorate \
                     checkpoint unpin` lets those go that are not needed"
                ));
            }
            tracing::debug!(
                target: "quorate::disk", removed = opened.leftovers, stay = opened.failed_deletes,
                why = opened.unswept, "leftovers are swept"
            );
            self.vault = Some(vault);
            self.show_list();
            let bytes = opened.bytes_in_use;
            self.shown.send_modify(|shown| shown.bytes = bytes);
        }
        self.vault
            .as_mut()
            .ok_or_else(|| "there is no vault".into())
    }

    async fn staged(&self, genesis: GenesisId) -> Vec<(PathBuf, Assembly)> {
        let directory = self.directory.with_file_name(STAGING);
        let load = move || staging::load(&directory, genesis);
        // Without it a catch-up begins anew.
        tokio::task::spawn_blocking(load).await.unwrap_or_default()
    }

    fn path(&self, genesis: GenesisId) -> PathBuf {
        self.directory.join(genesis.to_string())
    }

    /// Keeps a state; tells whether it is kept.
    async fn keep(&mut self, state: &Counted, must: bool) -> bool {
        let since = clock::today();
        let mut may_use_ballast = true;
        loop {
            self.show(Activity::InProgress {
                since: clock::today(),
                done: 0,
                of: 0,
            });
            match self.write(state).await {
                Ok(()) => {
                    self.show(Activity::Idle);
                    self.collect().await;
                    return true;
                }
                Err(_) if self.era.is_over() => {
                    tracing::debug!(target: "quorate::disk", "a checkpoint is abandoned");
                    self.show(Activity::Idle);
                    return false;
                }
                Err(error) => {
                    let full = is_out_of_space(&*error);
                    if full && std::mem::take(&mut may_use_ballast) && self.delete_ballast() {
                        continue;
                    }
                    if full && !must && self.make_room(state.fork.anchor).await {
                        self.show(Activity::Idle);
                        return true;
                    }
                    // There may be old ones whose turn to go never came: they take the space.
                    self.collect().await;
                    let reason = text(&*error);
                    self.failed(reason.clone());
                    self.show(Activity::Delayed { since, reason });
                    if !must {
                        return false;
                    }
                    tokio::time::sleep(CHECKPOINT_RETRY).await;
                }
            }
        }
    }

    async fn write(&mut self, state: &Counted) -> Result<(), CheckpointTaskError> {
        let began = Instant::now();
        let genesis = self.history.ok_or("there is no history")?;
        let Fork { anchor, tree } = &state.fork;
        let tree = &written(tree).await?;
        let about = About {
            identifier: None,
            fingerprint: self.fingerprint.clone(),
            cursor: *anchor,
            commands: state.commands,
            items: tree.len(),
            state_bytes: tree.bytes(),
            digest: digest_of(tree, &self.era).await?.0,
            created: clock::today(),
        };
        let own_files = space::needs_own_files(self, *anchor, tree.bytes());
        let of = tree.sections().count() as u64 * if own_files { 2 } else { 1 };
        let (path, era) = (self.path(genesis), self.era.clone());
        let shown = self.shown.clone();
        let vault = self.open(&path).await?;
        let sections = tree.sections();
        let parts: Box<dyn Iterator<Item = Part<'_>> + Send> = if own_files {
            Box::new(sections.flat_map(|section| space::halves(section.encode())))
        } else {
            Box::new(sections.map(|part| Part::new(part.key(), move || part.encode())))
        };
        let mut written = 0;
        let report = |progress: Progress| {
            written = progress.bytes_written;
            shown.send_modify(|shown| shown.activity.advance(progress.parts_done, of));
            match era.is_over() {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        };
        let checkpoint = vault.create(about, parts, report).await?;
        self.meter.written(written, began.elapsed());
        tracing::debug!(
            target: "quorate::disk",
            id = %checkpoint.id, cursor = %anchor, bytes = checkpoint.bytes, "a checkpoint is kept"
        );
        Ok(())
    }

    /// Lets go of checkpoints that newer ones have made needless, and shows those that stay.
    async fn collect(&mut self) {
        let Some(vault) = &mut self.vault else { return };
        let collected = vault.gc(&[]).await;
        if volume::is_exhausted(&self.directory) {
            // The record that shortens the log needs a block too.
            vault.release_spare_space().await;
        }
        self.show_list();
        if let Err(error) = collected {
            // They only take space, and the next one tries again. But if one of those that are
            // pinned cannot be read, none ever goes, and somebody has to know.
            self.failed(format!("old checkpoints stay: {}", text(&error)));
        }
    }

    /// Shows which checkpoints there are.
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
        tracing::warn!(target: "quorate::disk", error = text, "checkpoints are in trouble");
        let at = clock::today();
        let failure = Some(CheckpointFailure { at, text });
        self.shown.send_modify(|shown| shown.failure = failure);
    }
}

/// The present era, and that of a job, which is abandoned once they differ.
#[derive(Clone)]
struct Era {
    now: Arc<AtomicU64>,
    job: u64,
}

impl Era {
    fn is_over(&self) -> bool {
        self.now.load(Ordering::Acquire) > self.job
    }
}

/// Hashes a state in slices.
async fn digest_of(tree: &Tree, era: &Era) -> Result<Digest, CheckpointTaskError> {
    let mut digesting = tree.digesting();
    loop {
        if era.is_over() {
            return Err(CreateError::Abandoned.into());
        }
        if let Some(digest) = digesting.advance(HASH_SLICE) {
            return Ok(digest);
        }
        tokio::task::yield_now().await;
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

/// Puts a state together from a checkpoint's parts.
async fn load(
    (genesis, digest): (GenesisId, Digest),
    mut parts: Parts,
    opaque: Option<OpaqueKind>,
    era: &Era,
) -> Result<Tree, Unusable> {
    let mut rebuild = Rebuild::new(salt(genesis));
    while let Some(part) = parts.next().await? {
        if era.is_over() {
            return Err(Unusable::content("nobody waits for it any more"));
        }
        rebuild.push(&part).map_err(Unusable::content)?;
    }
    let finished = tokio::task::spawn_blocking(move || {
        let tree = rebuild.finish(digest).map_err(Unusable::content)?;
        let awake = opaque.map(|kind| kind.wake(&tree).map_err(Unusable::content));
        awake.unwrap_or(Ok(tree))
    });
    finished.await.map_err(Unusable::content)?
}

#[cfg(test)]
mod tests;
