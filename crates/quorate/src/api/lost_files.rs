//! The check for lost files before a stop, which cannot wait for the periodic one.

use std::path::PathBuf;

use quorate_vault::{CheckpointId, Depth, Vault, VaultError};

use super::group::{Group, request};
use crate::{mailbox::request::Request, platform::unstable::unblock};

/// The files that a restart would miss.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_enums, reason = "unstable")]
pub enum LostFiles {
    /// A file of the log or the identity. The group is poisoned, or is about to be.
    Log,
    /// A file of the latest checkpoint. [`Group::checkpoint`] writes it again.
    Checkpoint,
}

/// Looks for the group's files by their names. Waits for as long as the disk hangs. Cancel-safe.
pub async fn find_lost_files<M>(group: &Group<M>) -> Option<LostFiles> {
    let vaults = group.shared.disk.as_ref()?;
    if request(&group.shared, Request::CheckFiles).await? {
        return Some(LostFiles::Log);
    }
    let latest = group.checkpoints()?.kept.last()?.id;
    let path = vaults.join(group.status().genesis?.to_string());
    let is_complete = has_checkpoint_since(path, latest).await.unwrap_or(false);
    (!is_complete).then_some(LostFiles::Checkpoint)
}

/// Returns true if the vault's latest checkpoint has all its files, and is `id` or a later one.
async fn has_checkpoint_since(path: PathBuf, id: CheckpointId) -> Result<bool, VaultError> {
    let vault = unblock(move || Vault::local(&path)).await?;
    let listing = vault.list().await?;
    let Some(latest) = listing.checkpoints.last().filter(|latest| latest.id >= id) else {
        return Ok(false);
    };
    let problems = vault.verify(Depth::Shallow).await?;
    Ok(problems
        .iter()
        .all(|problem| !problem.hurts.contains(&latest.id)))
}
