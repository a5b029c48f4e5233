//! Rebuilds a group's state from a backup, in a private replica on blocking threads.

use std::sync::Arc;

use bytes::Bytes;
use futures::{Stream, StreamExt as _};
use quorate_backup::{HistoryInfo, Reader, Snapshot};
use quorate_core::{Body, Cursor, Digest, Entry, GenesisId, Index};
use quorate_state::{Fork, Machine, Replica};
use tokio::task::spawn_blocking;

use super::error::RestoreError;
use crate::{
    base::stored_tree::{self, LoadError},
    model::replay::{ReplayError, Replayer},
};

/// Runs `work` on a blocking thread.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, RestoreError> + Send + 'static,
) -> Result<T, RestoreError> {
    match spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Err(RestoreError::Cancelled),
    }
}

/// Checks that `machine` is the one that wrote a history.
pub(crate) fn check_machine(info: &HistoryInfo, machine: &dyn Machine) -> Result<(), RestoreError> {
    if info.machine == machine.name() {
        return Ok(());
    }
    Err(RestoreError::OtherMachine {
        stored: info.machine.clone(),
        given: machine.name().to_owned(),
    })
}

/// Returns a replica with the state of `snapshot`, checked against its digest, or with the empty
/// state if `snapshot` is `None`.
pub(crate) async fn load_snapshot(
    reader: &Reader,
    genesis: GenesisId,
    snapshot: Option<&Snapshot>,
    machine: Arc<dyn Machine>,
) -> Result<Replica, RestoreError> {
    let Some(snapshot) = snapshot else {
        let mut replica = Replica::new(machine);
        replica.begin_from(genesis, None, Index(0));
        return Ok(replica);
    };
    let parts = reader.parts(snapshot).map(|part| Ok(part?));
    load_parts(parts, genesis, snapshot, machine).await
}

/// Like [`load_snapshot`], with the snapshot's parts from any source.
pub(super) async fn load_parts(
    parts: impl Stream<Item = Result<Bytes, RestoreError>>,
    genesis: GenesisId,
    snapshot: &Snapshot,
    machine: Arc<dyn Machine>,
) -> Result<Replica, RestoreError> {
    let (anchor, digest) = (snapshot.about.cursor, Digest(snapshot.about.digest));
    let (index, version) = (anchor.index, snapshot.machine_version);
    if version > *machine.versions().end() {
        return Err(RestoreError::MachineVersion { index, version });
    }
    let unusable = move |reason: &str| RestoreError::Snapshot {
        index,
        reason: reason.to_owned(),
    };
    let loaded = stored_tree::load(genesis, digest, parts).await;
    let tree = loaded.map_err(|error| match error {
        LoadError::Part(error) => error,
        LoadError::Invalid(_) => unusable("its parts do not have its digest"),
        LoadError::Stopped(_) => RestoreError::Cancelled,
    })?;
    blocking(move || {
        let replayer = Replayer::new(machine, genesis, Some(Fork { anchor, tree }));
        let replayer = replayer.ok_or_else(|| unusable("the state machine cannot read it"))?;
        Ok(replayer.replica)
    })
    .await
}

/// Applies those of `entries`, which start at `first`, that the replica lacks up to `last`.
pub(super) async fn apply(
    replica: Replica,
    first: Index,
    mut entries: Vec<Entry>,
    last: Index,
) -> Result<Replica, RestoreError> {
    blocking(move || {
        let after = replica.applied().index;
        let failed = |reason: String| RestoreError::Replay { after, reason };
        if first > after.next() {
            return Err(failed(format!("the next stored entry is {}", first.0)));
        }
        let count = |upto: Index| usize::try_from(upto.next().since(first)).unwrap_or(usize::MAX);
        entries.truncate(count(last));
        entries.drain(..count(after).min(entries.len()));
        check_terms(replica.applied(), &entries)?;
        let mut replayer = Replayer { replica };
        match replayer.apply(entries.into(), false) {
            Ok(_) => Ok(replayer.replica),
            Err(ReplayError::Version { index, version }) => {
                Err(RestoreError::MachineVersion { index, version })
            }
            Err(ReplayError::Panicked(text)) => {
                Err(failed(format!("the state machine panicked: {text}")))
            }
        }
    })
    .await
}

/// Checks that a replica has reached `last` at the end of a replay.
pub(super) fn check_reached(replica: &Replica, last: Index) -> Result<(), RestoreError> {
    let after = replica.applied().index;
    if after == last {
        return Ok(());
    }
    let reason = format!("the entries up to index {} are missing", last.0);
    Err(RestoreError::Replay { after, reason })
}

/// Checks that the entries can follow `last` in one log: each term starts with its leader's no-op.
fn check_terms(mut last: Cursor, entries: &[Entry]) -> Result<(), RestoreError> {
    for entry in entries {
        let starts_term = entry.body == Body::Noop || last.index == Index(0);
        if entry.term < last.term || (entry.term > last.term && !starts_term) {
            let reason = "the backup mixes two logs there, as after the group was put back from a \
                          copy";
            return Err(RestoreError::Replay {
                after: last.index,
                reason: reason.to_owned(),
            });
        }
        last = Cursor::new(entry.term, last.index.next());
    }
    Ok(())
}
