//! The error of the operations that replace or give up the history in a data directory.

use std::{
    error::Error,
    io,
    path::{Path, PathBuf},
};

use quorate_core::GroupId;
use quorate_state::new_history::ReplayError;

use super::DataDirError;

/// The history in a data directory could not be replaced or given up. No data was deleted.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HistoryError {
    /// The directory cannot be used, for example because its peer is running.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The directory has no history of the group.
    #[error("{} holds no history{}", path.display(), of_group(*group))]
    NoHistory {
        /// The directory.
        path: PathBuf,
        /// The requested group, if one was named.
        group: Option<GroupId>,
    },
    /// The directory has several groups, and none was selected.
    #[error("{} holds {} groups: select one of {}", path.display(), groups.len(), list(groups))]
    SeveralGroups {
        /// The directory.
        path: PathBuf,
        /// The groups that have a history there.
        groups: Vec<GroupId>,
    },
    /// Stepping aside would also end this peer's membership in a group that cannot do without it.
    #[error("the quorum of another group, {group}, depends on the peer of {}", path.display())]
    NeededElsewhere {
        /// The directory.
        path: PathBuf,
        /// The other group.
        group: GroupId,
    },
    /// The group runs a different state machine than the given one.
    #[error("the group in {} does not run the state machine {machine:?}", path.display())]
    OtherMachine {
        /// The directory.
        path: PathBuf,
        /// The name of the given machine.
        machine: String,
    },
    /// The state cannot be rebuilt from the checkpoints and the log.
    #[error("cannot rebuild the state in {}", path.display())]
    Replay {
        /// The directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: ReplayError,
    },
    /// A checkpoint could not be listed, serialized or written.
    #[error("cannot use the checkpoints in {}", path.display())]
    Checkpoint {
        /// The checkpoint directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: Box<dyn Error + Send + Sync>,
    },
    /// The caller is root and the directory is another user's, who could not read the new files.
    #[error("{} belongs to the user with id {owner}, not to root", path.display())]
    OtherOwner {
        /// The directory.
        path: PathBuf,
        /// The user id of its identity file.
        owner: u32,
    },
    /// The volume is full.
    #[error("no space is left on the volume of {}", path.display())]
    NoSpace {
        /// The directory.
        path: PathBuf,
    },
}

impl HistoryError {
    pub(super) fn checkpoint(path: &Path, source: impl Error + Send + Sync + 'static) -> Self {
        Self::Checkpoint {
            path: path.to_owned(),
            source: Box::new(source),
        }
    }
}

/// Runs `work` on a blocking thread, and reports a full volume as such whichever file met it.
pub(super) async fn run_blocking<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce(&Path, &tokio::runtime::Handle) -> Result<T, HistoryError> + Send + 'static,
) -> Result<T, HistoryError> {
    let owned = path.to_owned();
    match crate::base::blocking::spawn(move |runtime| work(&owned, runtime)).await {
        Ok(Err(error)) if quorate_vault::is_out_of_space(&error) => Err(HistoryError::NoSpace {
            path: path.to_owned(),
        }),
        Ok(result) => result,
        Err(error) => Err(DataDirError::io(path, "process", io::Error::other(error)).into()),
    }
}

fn of_group(group: Option<GroupId>) -> String {
    group.map_or_else(String::new, |group| format!(" of group {group}"))
}

fn list(groups: &[GroupId]) -> String {
    Vec::from_iter(groups.iter().map(GroupId::to_string)).join(", ")
}
