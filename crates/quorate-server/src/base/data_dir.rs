//! Error messages for data directories that cannot be used.

use std::{io::ErrorKind, path::Path};

use quorate::data_dir::DataDirError;
use quorate::with_causes;

use crate::{
    base::outcome::{Code, Failure},
    platform::permissions::{self, Access},
};

/// Returns the next step for root in another user's directory.
pub(crate) fn as_owner(path: &Path) -> String {
    match dynamic_state_directory(path) {
        Some(name) => format!(
            "this is the state of a systemd unit with DynamicUser=yes, which its owner cannot \
             reach: put `systemd-run --pipe --wait -p DynamicUser=yes -p StateDirectory={name} -p \
             StateDirectoryMode=0700` before the command, and give the directory's full path"
        ),
        None => "run the command as that user, for example with `sudo -u`, so that the peer can \
                 read the new files"
            .to_owned(),
    }
}

/// Returns NAME for a path in `private/NAME`, where systemd hides the state of a dynamic user from
/// all but root.
fn dynamic_state_directory(path: &Path) -> Option<String> {
    let is_hidden = |parent: &Path| {
        let is_closed = |it| permissions::access(parent, &it) == Access::Nobody;
        let metadata = parent.metadata().ok().filter(permissions::is_own);
        parent.ends_with("private") && metadata.is_some_and(is_closed)
    };
    let path = path.canonicalize().ok()?;
    let mut above = path.ancestors();
    let state = above.find(|it| it.parent().is_some_and(is_hidden))?;
    Some(state.file_name()?.to_str()?.to_owned())
}

/// Returns the message, hint and exit code for a data directory that cannot be used.
pub fn failure(error: &DataDirError) -> Failure {
    let (code, hint) = match error {
        DataDirError::Locked { .. } => (
            Code::Locked,
            "stop that process, or choose another directory with --data-dir DIR",
        ),
        DataDirError::OtherNetwork { .. } => (
            Code::Damaged,
            "pass the directory's network with --network, or choose another directory with \
             --data-dir",
        ),
        DataDirError::OtherPeer { .. } => (
            Code::Damaged,
            "omit the peer key: the directory contains its own",
        ),
        DataDirError::Foreign { .. } => (
            Code::Damaged,
            "pass an existing data directory, an empty directory or a new path to --data-dir",
        ),
        DataDirError::Unfinished { .. } => (
            Code::Damaged,
            "run the same `quorate restore` command again to finish it",
        ),
        DataDirError::Format { .. } => (
            Code::Damaged,
            "use the version of quorate that wrote it, or a newer one",
        ),
        DataDirError::Damaged { .. } => (
            Code::Damaged,
            "move the directory away and restart: the peer joins as a new member and fetches the \
             state from the others. Keep the old directory: without other members, it is the only \
             copy of the data",
        ),
        DataDirError::OtherOwner { path, .. } => {
            return Failure::new(Code::Failed, with_causes(error), as_owner(path));
        }
        DataDirError::Log { source, .. } => of_log(source),
        DataDirError::Io { source, .. } => (Code::Failed, of_io(source.kind())),
        _ => (Code::Failed, "try again"),
    };
    Failure::new(code, with_causes(error), hint)
}

/// Like [`failure`], for commands that inspect or change a directory. Such a directory must exist,
/// and is a positional argument, so the hints do not mention `--data-dir`.
pub fn failure_of_named(error: &DataDirError) -> Failure {
    let (code, hint) = match error {
        DataDirError::Foreign { .. } => (
            Code::NotFound,
            "pass a peer's data directory, which its server prints as `data`",
        ),
        DataDirError::Io { source, .. } => match source.kind() {
            ErrorKind::NotFound => (Code::NotFound, "check the path of the directory"),
            ErrorKind::NotADirectory => (Code::NotFound, "the path is a file: pass a directory"),
            ErrorKind::PermissionDenied => {
                (Code::Failed, "give this user read and write access to it")
            }
            kind => (Code::Failed, of_io(kind)),
        },
        _ => return failure(error),
    };
    Failure::new(code, with_causes(error), hint)
}

/// Warns a peer that runs as root in another user's data directory. A refusal would stop
/// containers that run as root on a volume of that user.
pub(crate) fn warn_of_other_owner(path: &Path) {
    if let Some(owner) = permissions::other_owner_for_root(&path.join("identity-a")) {
        crate::base::output::say(format_args!(
            "warning: {0} belongs to the user with id {owner}, who cannot use the files that root \
             adds\nhint: before that user starts this peer again, run `chown -R {owner} {0}`",
            path.display()
        ));
    }
}

/// Says that a directory holds another group's log.
pub(crate) fn other_group(path: &Path, group: &str) -> Failure {
    Failure::new(
        Code::Damaged,
        format!(
            "{} does not belong to group {group:?}: its log is from another group, or from a \
             network with the same name and a different secret",
            path.display()
        ),
        "pass the matching --group and --key-file, or choose another directory with --data-dir",
    )
}

/// Returns the failure of a peer that has stopped because its data directory is a stale copy.
pub fn stale() -> Failure {
    Failure::new(
        Code::Damaged,
        "this data directory is stale: the other peers have seen a later start of it, so it was \
         copied or restored from a backup and may lack votes and writes that it acknowledged",
        "restart the peer: it joins as a new member and fetches the state from the others",
    )
}

fn of_log(error: &quorate::data_dir::RecoveryError) -> (Code, &'static str) {
    match error {
        quorate::data_dir::RecoveryError::Format(_) => (
            Code::Damaged,
            "use the version of quorate that wrote it, or a newer one",
        ),
        _ => (
            Code::Failed,
            "nothing was changed; check the disk, then restart the peer",
        ),
    }
}

fn of_io(kind: ErrorKind) -> &'static str {
    match kind {
        ErrorKind::NotFound => "check the path of the directory",
        ErrorKind::PermissionDenied => {
            "give this user read and write access, or choose another directory with --data-dir DIR"
        }
        ErrorKind::NotADirectory | ErrorKind::AlreadyExists => {
            "the path is a file: pass a directory to --data-dir"
        }
        ErrorKind::ReadOnlyFilesystem => {
            "mount the file system writable, or pass a directory on a writable volume to --data-dir"
        }
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => "free some disk space",
        _ => {
            "nothing was changed; check the disk, then restart the peer. If only this file keeps \
             failing, move it away: the peer fetches its contents from the other members, and \
             loses them if there are none"
        }
    }
}
