//! A state's tree as the parts of a checkpoint or of a backup's snapshot: the fingerprint that
//! names their format, and loading them on all cores.

use std::{num::NonZero, pin::pin, sync::LazyLock, thread};

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use quorate_core::{Digest, GenesisId};
use quorate_env::unstable as env;
use quorate_state::{
    Collections, Machine as _,
    collections::TREE_2_VERSION,
    replica::salt,
    space,
    tree::{
        Rebuild, Tree,
        section::{DecodedPart, FORMAT, FORMAT_2, NotTheTree},
    },
};
use quorate_vault::{Parts, Unusable};
use tokio::task::{JoinError, spawn_blocking};

use crate::limits::RESTORE_WORKERS;

/// Returns how many chunks or parts are decoded at once: one per core.
pub(crate) fn workers() -> NonZero<usize> {
    // Asking reads the cgroup's files each time.
    static CORES: LazyLock<NonZero<usize>> =
        LazyLock::new(|| thread::available_parallelism().unwrap_or(NonZero::<usize>::MIN));
    if env::is_simulated() {
        return RESTORE_WORKERS;
    }
    RESTORE_WORKERS.min(*CORES)
}

/// Returns the version from which the machine with this name has the second tree format.
pub(crate) fn tree_2_version(machine: &str) -> Option<u32> {
    (machine == Collections.name()).then_some(TREE_2_VERSION)
}

/// Returns the fingerprint of a state. It names the oldest format that can hold the state, so that
/// an earlier release opens the checkpoints of a group that has not upgraded.
pub(crate) fn fingerprint(machine: &str, tree: &Tree) -> String {
    let is_2 = tree_2_version(machine).is_some_and(|first| space::machine_version(tree) >= first);
    format!("{machine}, {}", if is_2 { FORMAT_2 } else { FORMAT })
}

/// Returns the fingerprints that a machine can load, oldest first.
pub(crate) fn fingerprints(machine: &str) -> [String; 2] {
    [FORMAT, FORMAT_2].map(|format| format!("{machine}, {format}"))
}

/// The reason why a tree was not loaded.
#[derive(Debug)]
pub(crate) enum LoadError<E> {
    /// A part could not be read.
    Part(E),
    Invalid(NotTheTree),
    /// The runtime is shutting down.
    Stopped(JoinError),
}

/// Rebuilds a tree from its parts, and verifies it against its digest. The blocking threads do all
/// work that depends on the size of the state.
pub(crate) async fn load<E>(
    genesis: GenesisId,
    digest: Digest,
    parts: impl Stream<Item = Result<Bytes, E>>,
) -> Result<Tree, LoadError<E>> {
    let decode = |part: Result<Bytes, E>| async move {
        let part = part.map_err(LoadError::Part)?;
        let decoded = spawn_blocking(move || DecodedPart::new(part)).await;
        decoded.map_err(LoadError::Stopped)
    };
    let mut decoded = pin!(parts.map(decode).buffered(workers().get() + 1));
    let mut rebuild = Rebuild::new(salt(genesis));
    while let Some(part) = decoded.next().await.transpose()? {
        rebuild = blocking(move || rebuild.push_decoded(part).map(|()| rebuild)).await?;
    }
    blocking(move || rebuild.finish(digest)).await
}

/// Like [`load`], from the parts of a checkpoint. Fails as soon as `is_cancelled` returns true.
pub(crate) async fn load_checkpoint(
    genesis: GenesisId,
    digest: Digest,
    parts: Parts,
    is_cancelled: impl Fn() -> bool + Send + Sync,
) -> Result<Tree, Unusable> {
    let is_cancelled = &is_cancelled;
    let parts = stream::try_unfold(parts, |mut parts| async move {
        if is_cancelled() {
            return Err(Unusable::content("the load was cancelled"));
        }
        Ok(parts.next().await?.map(|part| (part, parts)))
    });
    let loaded = load(genesis, digest, parts.boxed()).await;
    loaded.map_err(|error| match error {
        LoadError::Part(error) => error,
        LoadError::Invalid(error) => Unusable::content(error),
        LoadError::Stopped(error) => Unusable::content(error),
    })
}

async fn blocking<T: Send + 'static, E>(
    work: impl FnOnce() -> Result<T, NotTheTree> + Send + 'static,
) -> Result<T, LoadError<E>> {
    let done = spawn_blocking(work).await.map_err(LoadError::Stopped)?;
    done.map_err(LoadError::Invalid)
}
