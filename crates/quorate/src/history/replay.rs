//! Applies a history to a private replica, to find each command's outcome and changes.

use std::sync::Arc;

use quorate_core::{Applied, Body, Cursor, Entries, Index, StateDone, StateOp};
use quorate_state::{Collections, Machine as _, Replica, tree::Tree};
use tokio::runtime::Handle;

use super::{
    base_state::BaseState,
    change::{Change, Command},
    error::RecoveryError,
    prefetch::Prefetch,
    retry::Task,
    sources::{Options, Sources},
};
use crate::{limits::SLICE_DIFFERENCES, model::snapshot::Snapshot};

/// A replica, and the entries that it applies next. No method is cancel-safe.
pub(super) struct Replay {
    sources: Arc<Sources>,
    /// Absent while a blocking thread has the replica.
    replica: Option<Box<Replica>>,
    applied: Cursor,
    /// Fetched entries that are not applied yet.
    pending: Entries,
    prefetch: Prefetch,
}

impl Replay {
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
                Ok(replica) => {
                    let opened = Self::advance(sources, replica, at, end).await;
                    return opened.map_err(|error| first_error.unwrap_or(error));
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
        replica: Box<Replica>,
        at: Index,
        end: Index,
    ) -> Result<Self, RecoveryError> {
        let applied = replica.applied();
        check_version(&sources.options, applied.index, replica.version())?;
        let mut replay = Self {
            sources: Arc::clone(sources),
            replica: Some(replica),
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
        let replica = self.replica.as_mut().ok_or(RecoveryError::Closed)?;
        Ok(replica.tree().clone())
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
        let mut replica = self.replica.take().ok_or(RecoveryError::Closed)?;
        let options = Arc::clone(&self.sources.options);
        let applying =
            Task::blocking(move || (apply(&mut replica, &options, &entries, collect), replica));
        let (commands, replica) = applying.join().await?;
        self.applied = replica.applied();
        self.replica = Some(replica);
        commands
    }
}

impl Drop for Replay {
    fn drop(&mut self) {
        // Freeing a state is O(state size), which is too long for an async task.
        if let (Some(replica), Ok(runtime)) = (self.replica.take(), Handle::try_current()) {
            drop(runtime.spawn_blocking(move || drop(replica)));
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

fn check_version(options: &Options, index: Index, version: u32) -> Result<(), RecoveryError> {
    match version <= *options.machine.versions().end() {
        true => Ok(()),
        false => Err(RecoveryError::MachineVersion { index, version }),
    }
}

fn apply(
    replica: &mut Replica,
    options: &Options,
    entries: &Entries,
    collect: bool,
) -> Result<Vec<Command>, RecoveryError> {
    let after = replica.applied().index;
    let indexes = || (after.0 + 1..).map(Index);
    let mut version = replica.version();
    for (index, entry) in indexes().zip(entries) {
        version = entry.body.version_after(version);
        let is_retired = version < *options.machine.versions().start();
        if is_retired && entry.body.is_command() {
            return Err(RecoveryError::MachineVersion { index, version });
        }
        check_version(options, index, version)?;
    }
    replica.watch(collect);
    replica.report_every_removal(true);
    let term = entries.first().map(|entry| entry.term).unwrap_or_default();
    let done = replica.execute(StateOp::Apply {
        first: Cursor::new(term, after.next()),
        entries: entries.clone(),
        outcomes: collect,
    });
    let Some(StateDone::Applied { outcomes, .. }) = done else {
        return Err(RecoveryError::MachinePanic { after });
    };
    let mut all_changes = replica.take_changes().into_iter().peekable();
    let mut commands = Vec::new();
    for ((index, entry), outcome) in indexes().zip(entries).zip(outcomes) {
        let (bytes, outcome) = match (&entry.body, outcome) {
            (Body::Command(bytes), Applied::Outcome(outcome)) => (bytes, outcome),
            (Body::Named(named), Applied::Outcome(outcome)) => (&named.bytes, outcome),
            _ => continue,
        };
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
