//! The runtime's access to a vault's files, mostly for scrubbing. This module has no stable API.
//!
//! Only the writer can repair damage, but a reader in another process may be the one that finds it.
//! Such a reader leaves an empty file in the directory, which needs no address and no credentials.

use std::{
    fmt::Debug,
    fs::{self, File},
    path::Path,
    pin::Pin,
    sync::Arc,
    time::SystemTime,
};

use crate::{
    catalog::Catalog,
    checkpointer::Checkpointer,
    error::VaultError,
    local::{self, DirLock, LOCK},
    objects::{CATALOG, CHUNK, MANIFEST},
    platform::is_locked,
    vault::Vault,
    verify::{Depth, Problem},
};

const DAMAGE_FOUND: &str = "damage-found";

/// The modification times of a vault's directories, which change when a file comes or goes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Modified([Option<SystemTime>; 4]);

impl Modified {
    /// Reads the times of the vault at `path`. Blocks.
    pub fn read(path: &Path) -> Self {
        let time = |below| path.join(below).metadata().ok()?.modified().ok();
        Self(["", CATALOG, MANIFEST, CHUNK].map(time))
    }
}

/// Watches the progress of all work on a vault.
pub trait Observer: Debug + Send + Sync {
    /// Called after an object was read, written or deleted. Must not block.
    fn advanced(&self);
}

/// Sets the observer of `vault` and of its clones, unless they have one.
pub fn observe(vault: &Vault, observer: Arc<dyn Observer>) {
    vault.objects.observer.set(observer);
}

/// Asks the writer of a local vault for a deep scrub, if there is a writer.
pub async fn report_damage(vault: &Vault) {
    let report = |path: &Path| {
        if is_locked(&path.join(LOCK)) {
            // The file may exist already, and a reader need not have the right to write.
            drop(File::create_new(path.join(DAMAGE_FOUND)));
        }
    };
    if let Some(directory) = &vault.objects.directory {
        directory.run(report).await;
    }
}

/// Returns true if a reader has reported damage since the last call.
pub async fn take_damage_report(vault: &Vault) -> bool {
    let take = |path: &Path| fs::remove_file(path.join(DAMAGE_FOUND)).is_ok();
    match &vault.objects.directory {
        Some(directory) => directory.run(take).await,
        None => false,
    }
}

/// The part of a [`scrub`] that reads the checkpoints. It does not keep the directory locked.
pub type Verification = Pin<Box<dyn Future<Output = Result<Vec<Problem>, VaultError>> + Send>>;

/// Replaces a lost lock file or catalog, and returns the problems of the writer's checkpoints. The
/// next checkpoint reuses no object with a problem.
///
/// `schedule` may move the verification to another thread.
///
/// # Errors
/// The directory cannot be listed or written.
pub async fn scrub(
    writer: &mut Checkpointer,
    depth: Depth,
    schedule: impl FnOnce(Verification) -> Verification,
) -> Result<Vec<Problem>, VaultError> {
    let vault = writer.vault.clone();
    if let Some(directory) = &vault.objects.directory
        && let Some(lock) = directory.run(replace_missing_lock).await?
    {
        writer.hold(lock);
    }
    writer.settle().await?;
    let (reader, listed) = (vault.clone(), writer.list().to_vec());
    let verification = async move { reader.verify_listed(&listed, depth).await };
    let problems = schedule(Box::pin(verification)).await?;
    if let Err(why) = Catalog::read(&vault.objects, writer.catalog.generation).await {
        tracing::warn!(target: "quorate::vault", %why, "writing the checkpoint catalog again");
        writer.commit(writer.catalog.clone()).await?;
    }
    writer.replace_bad_catalogs().await?;
    Ok(problems)
}

/// Returns the object that holds the prepared part with this key, relative to the vault.
pub fn prepared_object(writer: &Checkpointer, key: [u8; 32]) -> Option<String> {
    writer.prepared_object(key)
}

fn replace_missing_lock(path: &Path) -> Result<Option<DirLock>, VaultError> {
    if !matches!(path.join(LOCK).try_exists(), Ok(false)) {
        return Ok(None);
    }
    local::make_directory(path)?;
    local::lock(path).map(Some)
}
