//! Error messages of `quorate checkpoint`.

use std::path::Path;

use quorate::{
    checkpoints::{ChangeError, Unusable, VaultError, is_denied},
    data_dir::DataDirError,
    with_causes,
};

use crate::base::{
    data_dir,
    outcome::{Code, Failure},
};

/// The hint for checkpoints that a running peer has locked.
const IN_USE: &str = "stop the peer first: checkpoints cannot be changed while it is running";

/// The hint for a permission error.
const GIVE_RIGHT: &str = "give this user read and write access to the directory and its contents, \
    or run the command as the peer's user";

/// Says why a data directory cannot be used.
pub(super) fn of_directory(error: &DataDirError) -> Failure {
    match error {
        DataDirError::Locked { .. } => Failure::new(Code::Locked, with_causes(error), IN_USE),
        _ => data_dir::failure_of_named(error),
    }
}

/// Says why the checkpoints in `directory` cannot be read or changed.
pub(super) fn of_vault(error: &VaultError, directory: &Path) -> Failure {
    let disk = "check the disk, then try again";
    let (code, hint) = match error {
        _ if is_denied(error) => (Code::Failed, GIVE_RIGHT.to_owned()),
        VaultError::Locked { .. } => (Code::Locked, IN_USE.to_owned()),
        VaultError::CatalogLost { .. } => (Code::Damaged, rebuild(directory)),
        VaultError::Unusable(Unusable::Format { .. }) => {
            let hint = "use the version of quorate that wrote it, or a newer one";
            (Code::Damaged, hint.to_owned())
        }
        VaultError::Unusable(Unusable::Unread { .. }) => {
            let hint = format!("{disk}; if the error persists, {}", rebuild(directory));
            (Code::Failed, hint)
        }
        VaultError::Io { .. } => (Code::Failed, disk.to_owned()),
        VaultError::Unusable(_) => (Code::Damaged, verify(directory)),
        _ => (Code::Failed, disk.to_owned()),
    };
    Failure::new(code, with_causes(error), hint)
}

/// Says why the catalog of the checkpoints in `directory` was not changed.
pub(super) fn of_change(error: &ChangeError, directory: &Path) -> Failure {
    let place = directory.display();
    let (code, hint) = match error {
        ChangeError::Vault(error) => return of_vault(error, directory),
        _ if is_denied(error) => (Code::Failed, GIVE_RIGHT.to_owned()),
        ChangeError::Unknown { .. } => (
            Code::NotFound,
            format!("list the checkpoints with `quorate checkpoint list {place}`"),
        ),
        ChangeError::Pinned { id, .. } => (
            Code::Failed,
            format!("run `quorate checkpoint unpin {place} {id}`"),
        ),
        ChangeError::TooLong => (Code::Usage, "use a shorter text".to_owned()),
        ChangeError::Unreadable { .. } => (Code::Damaged, verify(directory)),
        _ => (Code::Failed, "try again".to_owned()),
    };
    Failure::new(code, with_causes(error), hint)
}

/// Returns the hint for a lost catalog in `directory`.
pub(super) fn rebuild(directory: &Path) -> String {
    let directory = directory.display();
    format!(
        "stop the peer, run `quorate checkpoint rebuild-catalog {directory}`, and start it again"
    )
}

fn verify(directory: &Path) -> String {
    let directory = directory.display();
    format!("run `quorate checkpoint verify {directory} --deep` for details")
}
