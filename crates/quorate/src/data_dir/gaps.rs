//! Finds the checkpoint that closes a gap in a damaged log (see [`quorate_store::LogGap`]).
//!
//! Recovery drops the log before the checkpoint that is returned here. The checkpoint is therefore
//! loaded completely and compared with its digest first. This runs only for a damaged log.

use std::path::Path;

use quorate_core::{Configuration, Digest, GenesisId, LogBase};
use quorate_net::with_causes;
use quorate_state::space;
use quorate_store::LogGap;
use quorate_vault::{ListedCheckpoint, Unusable, Vault};

use super::CHECKPOINTS;
use crate::base::stored_tree::load_checkpoint;

/// Returns the oldest intact checkpoint in a data directory that closes `gap`. Cost: O(state size)
/// for each checkpoint that is tried.
pub(super) async fn find_checkpoint(directory: &Path, gap: &LogGap<'_>) -> Option<LogBase> {
    let genesis = gap.genesis;
    let vault = Vault::local(&directory.join(CHECKPOINTS).join(genesis.to_string())).ok()?;
    for checkpoint in vault.list().await.ok()?.checkpoints {
        let cursor = checkpoint.about.cursor;
        if !gap.is_closed_by(cursor) {
            continue;
        }
        match verify(&vault, &checkpoint, genesis).await {
            Ok(configuration) => {
                return Some(LogBase {
                    cursor,
                    configuration,
                    genesis,
                });
            }
            Err(error) => tracing::warn!(
                target: "quorate::disk", id = %checkpoint.id, error = with_causes(&error),
                "a checkpoint cannot replace the damaged part of the log"
            ),
        }
    }
    None
}

/// Loads a checkpoint and returns the configuration at its cursor.
async fn verify(
    vault: &Vault,
    checkpoint: &ListedCheckpoint,
    genesis: GenesisId,
) -> Result<Configuration, Unusable> {
    let (digest, parts) = (checkpoint.about.digest, vault.parts(checkpoint).await?);
    let tree = load_checkpoint(genesis, Digest(digest), parts, || false).await?;
    let configuration = space::configuration(&tree);
    configuration.ok_or_else(|| Unusable::content("it has no configuration"))
}
