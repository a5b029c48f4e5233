//! Applies a history to a private replica, to find each command's outcome and changes.

use std::sync::Arc;

use quorate_core::{Applied, Body, Cursor, Entries, Index};
use quorate_state::unstable::{guard::Guard, has_guards};
use quorate_state::{Collections, Machine as _, tree::Tree};
use tokio::runtime::Handle;

use super::{
    base_state::BaseState,
    change::{Change, Command},
    error::RecoveryError,
    prefetch::Prefetch,
    retry::Task,
    sources::{Options, Sources},
};
use crate::{
    limits::SLICE_DIFFERENCES,
    model::{
        replay::{ReplayError, Replayer},
        snapshot::Snapshot,
    },
};

/// A replica, and the entries that it applies next. No method is cancel-safe.
pub(super) struct ReplayingReplica {
    sources: Arc<Sources>,
    /// Absent while a blocking thread has the replica.
    replayer: Option<Box<Replayer>>,
    applied: Cursor,
    /// Fetched entries that are not applied yet.
    pending: Entries,
    prefetch: Prefetch,
}

impl ReplayingReplica {
    /// Reproduces the state at `at` from the newest earlier state that loads, and prepares to
    /// continue to `end`.
    pub(super) async fn open(
        sources: &Arc<Sources>,
        live: Option<Snapshot>,
        at: Index,
        end: Index,
    ) -> Result<Self, RecoveryError> {
        let mut first_error = None;
        for state in BaseState::list(sources, live, at) {
            let base = state.cursor().index;
            if sources.options.peers.is_none()
                && let Err(missing) = sources.check_stored(base, end)
            {
                return Err(first_error.unwrap_or(missing));
            }
            match Box::pin(state.load(sources)).await {
                Ok(replayer) => {
                    let opened = Self::advance(sources, replayer, at, end).await;
                    return opened.map_err(|error| first_error.unwrap_or(explain(error, at)));
                }
                Err(error @ (RecoveryError::Backup(_) | RecoveryError::Mismatch { .. })) => {
                    tracing::warn!(
                        target: "quorate::history", index = base.0, %error,
                        "cannot replay from this snapshot, so an older one is tried"
                    );
                    first_error.get_or_insert(error);
                }
                Err(error) => return Err(error),
            }
        }
        Err(first_error.unwrap_or(RecoveryError::Closed))
    }

    async fn advance(
        sources: &Arc<Sources>,
        replayer: Box<Replayer>,
        at: Index,
        end: Index,
    ) -> Result<Self, RecoveryError> {
        let applied = replayer.applied();
        check_version(&sources.options, applied.index, replayer.replica.version())?;
        let mut replay = Self {
            sources: Arc::clone(sources),
            replayer: Some(replayer),
            applied,
            pending: Entries::default(),
            prefetch: Prefetch::start(sources, applied.index, end).await?,
        };
        while replay.applied.index < at && replay.refill().await? {
            replay.apply(at.since(replay.applied.index), false).await?;
        }
        // A start that no source can continue must fail before the caller saves it.
        replay.refill().await?;
        Ok(replay)
    }

    pub(super) fn applied(&self) -> Cursor {
        self.applied
    }

    /// Fails unless the replay stands at `cursor`, and not only at its index.
    pub(super) fn check_position(&self, cursor: Cursor) -> Result<(), RecoveryError> {
        if self.applied == cursor {
            return Ok(());
        }
        Err(RecoveryError::Mismatch {
            index: cursor.index,
            reason: format!("the position is {cursor}, but the log has {}", self.applied),
        })
    }

    /// Returns the state at [`Self::applied`] in O(1).
    pub(super) fn state(&mut self) -> Result<Tree, RecoveryError> {
        let replayer = self.replayer.as_mut().ok_or(RecoveryError::Closed)?;
        Ok(replayer.replica.tree().clone())
    }

    /// Continues to a later end, after [`Self::next`] has returned `None`.
    pub(super) async fn extend(&mut self, end: Index) -> Result<(), RecoveryError> {
        self.prefetch = Prefetch::start(&self.sources, self.applied.index, end).await?;
        Ok(())
    }

    /// Applies more entries and returns their commands within the scope, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Command>>, RecoveryError> {
        match self.refill().await? {
            true => self.apply(u64::MAX, true).await.map(Some),
            false => Ok(None),
        }
    }

    /// Returns true once entries are pending, or false at the end.
    async fn refill(&mut self) -> Result<bool, RecoveryError> {
        if !self.pending.is_empty() {
            return Ok(true);
        }
        let Some(batch) = self.prefetch.next().await? else {
            return Ok(false);
        };
        // Raft's log matching property: two logs with the same term at an index agree up to there.
        let terms = batch.entries.iter().map(|entry| entry.term);
        let is_sorted = [self.applied.term].into_iter().chain(terms).is_sorted();
        if !is_sorted || batch.previous.is_some_and(|it| it != self.applied.term) {
            return Err(RecoveryError::Mismatch {
                index: self.applied.index.next(),
                reason: format!("the entries do not continue the log at {}", self.applied),
            });
        }
        self.pending = batch.entries;
        Ok(true)
    }

    async fn apply(&mut self, most: u64, collect: bool) -> Result<Vec<Command>, RecoveryError> {
        let all = self.pending.len();
        let count = all.min(most.min(SLICE_DIFFERENCES as u64) as usize);
        let entries = self.pending.slice(0..count);
        self.pending = self.pending.slice(count..all);
        let mut replayer = self.replayer.take().ok_or(RecoveryError::Closed)?;
        let options = Arc::clone(&self.sources.options);
        let applying =
            Task::blocking(move || (apply(&mut replayer, &options, &entries, collect), replayer));
        let (commands, replayer) = applying.join().await?;
        self.applied = replayer.applied();
        self.replayer = Some(replayer);
        commands
    }
}

impl Drop for ReplayingReplica {
    fn drop(&mut self) {
        // Freeing a state is O(state size), which is too long for an async task.
        if let (Some(replayer), Ok(runtime)) = (self.replayer.take(), Handle::try_current()) {
            drop(runtime.spawn_blocking(move || drop(replayer)));
        }
    }
}

impl Options {
    pub(super) fn in_collections(&self) -> bool {
        self.machine.name() == Collections.name()
    }

    /// Returns the changes of one entry that are within the scope.
    pub(super) fn changes(&self, reported: &[quorate_state::Change]) -> Vec<Change> {
        Change::of_entry(reported, &self.scope, self.in_collections())
    }

    fn includes(&self, command: &[u8]) -> bool {
        match self.in_collections() {
            true => self.scope.includes(command),
            false => self.scope.includes_custom(),
        }
    }
}

/// Explains why entries up to the position `at` are needed, although the handler gets none of them.
fn explain(mut error: RecoveryError, at: Index) -> RecoveryError {
    if let RecoveryError::Missing { last, sources, .. } = &mut error
        && *last <= at
    {
        sources.push_str(&format!(
            "; a replay needs an earlier snapshot to rebuild the state at index {}, and only a \
             data directory or a backup keeps snapshots",
            at.0
        ));
    }
    error
}

fn check_version(options: &Options, index: Index, version: u32) -> Result<(), RecoveryError> {
    match version <= *options.machine.versions().end() {
        true => Ok(()),
        false => Err(RecoveryError::MachineVersion { index, version }),
    }
}

fn apply(
    replayer: &mut Replayer,
    options: &Options,
    entries: &Entries,
    collect: bool,
) -> Result<Vec<Command>, RecoveryError> {
    let after = replayer.applied().index;
    let indexes = || (after.0 + 1..).map(Index);
    // A handler reads the state too, so a version that is too new fails even without a command.
    let mut version = replayer.replica.version();
    for (index, entry) in indexes().zip(entries) {
        version = entry.body.version_after(version);
        check_version(options, index, version)?;
    }
    replayer.replica.watch(collect);
    replayer.replica.report_every_removal(true);
    let outcomes = replayer
        .apply(entries.clone(), collect)
        .map_err(|error| match error {
            ReplayError::Version { index, version } => {
                RecoveryError::MachineVersion { index, version }
            }
            ReplayError::Panicked(_) => RecoveryError::MachinePanic { after },
        })?;
    let mut all_changes = replayer.replica.take_changes().into_iter().peekable();
    let mut commands = Vec::new();
    for ((index, entry), outcome) in indexes().zip(entries).zip(outcomes) {
        let (bytes, outcome) = match (&entry.body, outcome) {
            (Body::Command(bytes), Applied::Outcome(outcome)) => (bytes, outcome),
            (Body::Named(named), _) if quorate_state::access::is_edit(named) => continue,
            (Body::Named(named), Applied::Outcome(outcome)) => (&named.bytes, outcome),
            _ => continue,
        };
        // A handler sees the machine's own command and outcome, without a guard.
        let (guard, inner) = match has_guards(&replayer.replica) {
            true => Guard::split(bytes),
            false => (Guard::default(), &bytes[..]),
        };
        let outcome = guard.accept(outcome).unwrap_or_default();
        let bytes = &bytes.slice_ref(inner);
        let own = std::iter::from_fn(|| all_changes.next_if(|it| it.cursor.index <= index));
        let changes = options.changes(&Vec::from_iter(own));
        if !changes.is_empty() || options.includes(bytes) {
            commands.push(Command {
                cursor: Cursor::new(entry.term, index),
                bytes: bytes.clone(),
                outcome,
                changes,
            });
        }
    }
    Ok(commands)
}
