//! The states from which a replay can start, and how each is loaded.

use std::{cmp::Reverse, path::PathBuf, sync::Arc};

use futures::{StreamExt as _, stream};
use quorate_backup::{Reader, Snapshot as StoredSnapshot};
use quorate_core::{Cursor, Digest, Index};
use quorate_net::with_causes;
use quorate_state::{Fork, tree::Tree};
use quorate_vault::ListedCheckpoint;

use super::{
    error::RecoveryError,
    limits::SNAPSHOT_PARTS,
    retry::{Task, ask_backup},
    sources::Sources,
};
use crate::{
    base::stored_tree::{self, LoadError},
    driver::group::{change_log::load_checkpoint, jobs::written},
    model::replay::Replayer,
    model::snapshot::Snapshot,
};

/// A state of the group.
pub(super) enum BaseState {
    /// The state of this peer.
    Live(Snapshot),
    /// A checkpoint in this peer's vault.
    Checkpoint(PathBuf, Box<ListedCheckpoint>),
    Stored(Reader, Box<StoredSnapshot>),
    /// The state before the first entry.
    Empty,
}

impl BaseState {
    /// Returns the states at or before `at`: the newest first, and among equals the cheapest.
    pub(super) fn list(sources: &Sources, live: Option<Snapshot>, at: Index) -> Vec<Self> {
        let options = &sources.options;
        let mut states: Vec<Self> = live.into_iter().map(Self::Live).collect();
        if let Some(peers) = &options.peers
            && let Some((vaults, checkpoints)) =
                (peers.group.shared.disk.as_ref()).zip(peers.group.checkpoints())
        {
            let vault = vaults.join(sources.genesis.to_string());
            let fingerprints = stored_tree::fingerprints(options.machine.name());
            let kept = checkpoints.kept.iter();
            let usable = kept.filter(|it| fingerprints.contains(&it.about.fingerprint));
            states.extend(usable.map(|it| Self::Checkpoint(vault.clone(), Box::new(it.clone()))));
        }
        if let Some(reader) = &options.backup {
            let stored = sources
                .stored(|history| history.snapshots.clone())
                .into_iter();
            states.extend(stored.map(|it| Self::Stored(reader.clone(), Box::new(it))));
        }
        states.push(Self::Empty);
        states.retain(|state| state.cursor().index <= at);
        states.sort_by_key(|state| Reverse(state.cursor().index));
        states
    }

    pub(super) fn cursor(&self) -> Cursor {
        match self {
            Self::Live(snapshot) => snapshot.cursor(),
            Self::Checkpoint(_, checkpoint) => checkpoint.about.cursor,
            Self::Stored(_, snapshot) => snapshot.about.cursor,
            Self::Empty => Cursor::ZERO,
        }
    }

    /// Loads the state into a new replica. A stored state is verified against its digest.
    pub(super) async fn load(self, sources: &Arc<Sources>) -> Result<Box<Replayer>, RecoveryError> {
        let (anchor, genesis) = (self.cursor(), sources.genesis);
        let machine = Arc::clone(&sources.options.machine);
        let tree = match self {
            Self::Empty => None,
            Self::Live(snapshot) => {
                let tree = written(snapshot.tree()).await;
                Some(tree.map_err(|error| unusable(anchor, &error))?)
            }
            Self::Stored(reader, snapshot) => Some(download(sources, &reader, &snapshot).await?),
            Self::Checkpoint(vault, checkpoint) => {
                let loaded = load_checkpoint(machine, &vault, genesis, &checkpoint).await;
                return loaded
                    .map(Box::new)
                    .map_err(|error| unusable(anchor, &*error));
            }
        };
        let state = tree.map(|tree| Fork { anchor, tree });
        let beginning =
            Task::blocking(move || Replayer::new(machine, genesis, state).map(Box::new));
        beginning
            .join()
            .await?
            .ok_or_else(|| RecoveryError::Mismatch {
                index: anchor.index,
                reason: "the snapshot does not hold a state of this machine".to_owned(),
            })
    }
}

async fn download(
    sources: &Arc<Sources>,
    reader: &Reader,
    snapshot: &StoredSnapshot,
) -> Result<Tree, RecoveryError> {
    let (retry, anchor) = (&sources.options.retry, snapshot.about.cursor);
    let parts = retry.run(|limit| ask_backup(reader, limit, reader.part_list(snapshot)));
    let downloads = stream::iter(parts.await?).map(|part| {
        let (retry, reader) = (retry.clone(), reader.clone());
        let download = async move {
            let attempt = |limit| ask_backup(&reader, limit, reader.read_part(&part));
            retry.run(attempt).await
        };
        Task::spawn(download).join()
    });
    let window = SNAPSHOT_PARTS.min(sources.options.prefetch);
    let parts = downloads.buffered(window).map(|joined| joined?).boxed();
    let digest = Digest(snapshot.about.digest);
    let loaded = stored_tree::load(sources.genesis, digest, parts).await;
    loaded.map_err(|error| match error {
        LoadError::Part(error) => error,
        LoadError::Invalid(error) => unusable(anchor, &error),
        LoadError::Stopped(error) => unusable(anchor, &error),
    })
}

fn unusable(anchor: Cursor, error: &(dyn std::error::Error + 'static)) -> RecoveryError {
    RecoveryError::Mismatch {
        index: anchor.index,
        reason: format!("the snapshot cannot be loaded: {}", with_causes(error)),
    }
}
