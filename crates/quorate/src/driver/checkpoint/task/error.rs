//! Errors of the checkpoint task: which are transient, and their text with a next step.

use std::{error::Error, path::Path};

use quorate_net::with_causes;
use quorate_vault::{LatestError, Skipped, Unusable, VaultError, is_denied};

/// Any failure of the checkpoint task.
pub(super) type CheckpointTaskError = Box<dyn Error + Send + Sync>;

/// The message for a compacted log without any checkpoint, not even a damaged one.
pub(super) const GONE: &str = "has no checkpoint any more, and the log is compacted: this peer \
                               needs a snapshot from another member; if there is no other member, \
                               restore the checkpoints from a backup";

/// Alternatives to running the program that wrote a checkpoint or the catalog.
const OR_AWAY: &str = ", or move its checkpoints away so that the state is rebuilt from the log or \
                       from other peers";
const OR_OLDER: &str = ", or start this one with --accept-older, which uses an older checkpoint, \
                        the log or other peers";

/// The next step after a permission error.
const GRANT_ACCESS: &str = "give the user that this peer runs as read and write access to it, and \
                            restart the peer";

/// No checkpoint could be loaded.
#[derive(Debug, thiserror::Error)]
#[error("no checkpoint is usable: {}", listed(.0))]
pub(super) struct NoneUsable(pub(super) Vec<Skipped>);

impl NoneUsable {
    fn is_denied(&self) -> bool {
        self.0.iter().any(|one| is_denied(&one.why))
    }

    fn is_transient(&self) -> bool {
        !self.is_denied() && self.0.iter().any(|one| is_unread(&one.why))
    }
}

fn listed(skipped: &[Skipped]) -> String {
    let all: Vec<String> = skipped.iter().map(with_causes).collect();
    all.join("; ")
}

/// Returns true if reading an object failed, so that the object itself may be intact.
fn is_unread(why: &Unusable) -> bool {
    matches!(why, Unusable::Unread { .. })
}

/// Returns true if a retry may succeed without an operator's help.
pub(super) fn is_transient(error: &CheckpointTaskError) -> bool {
    if let Some(none) = error.downcast_ref::<NoneUsable>() {
        return none.is_transient();
    }
    match of_vault(&**error) {
        _ if is_denied(&**error) => false,
        Some(VaultError::Io { .. } | VaultError::Unwritten { .. }) => true,
        Some(VaultError::Unusable(why)) => is_unread(why),
        _ => false,
    }
}

/// Returns true if another machine or a newer format wrote the checkpoints. Only the application
/// may decide to fall back to an older state then.
pub(super) fn is_foreign(error: &CheckpointTaskError) -> bool {
    let refused = error.downcast_ref::<LatestError>();
    is_newer(&**error) || matches!(refused, Some(LatestError::OtherFingerprint { .. }))
}

/// Returns true if the data is unreadable because a newer release wrote it, which is not damage.
fn is_newer(error: &(dyn Error + 'static)) -> bool {
    let vault = of_vault(error);
    matches!(vault, Some(VaultError::Unusable(Unusable::Format { .. })))
}

fn of_vault<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a VaultError> {
    match error.downcast_ref::<LatestError>() {
        Some(LatestError::Vault(error)) => Some(error),
        _ => error.downcast_ref::<VaultError>(),
    }
}

/// Formats an error and its causes as one line. Adds a next step if a running peer cannot recover
/// by itself.
pub(super) fn text(error: &(dyn Error + 'static)) -> String {
    let line = with_causes(error);
    let none = error.downcast_ref::<NoneUsable>();
    if is_denied(error) || none.is_some_and(NoneUsable::is_denied) {
        return format!("{line}; {GRANT_ACCESS}");
    }
    match of_vault(error) {
        Some(VaultError::CatalogLost { place }) => {
            // DIR/checkpoints/GENESIS
            let directory = Path::new(place).ancestors().nth(2);
            let directory = directory.unwrap_or(Path::new("DIR")).display();
            format!(
                "the catalog of the checkpoints in {place} is lost, and no checkpoint is written \
                 until it is rebuilt: stop the peer, run `quorate checkpoint rebuild-catalog \
                 {directory}`, and start it again"
            )
        }
        Some(VaultError::Unusable(Unusable::Unread { .. })) => format!(
            "{line}; if the error persists, stop the peer, run `quorate checkpoint \
             rebuild-catalog` with its data directory, and start it again"
        ),
        // `--accept-older` cannot skip a catalog, so the operator must move it away.
        _ if is_newer(error) && error.is::<VaultError>() => line + OR_AWAY,
        _ if is_newer(error) => line + OR_OLDER,
        _ => line,
    }
}
