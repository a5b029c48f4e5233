//! [`step_aside`]: makes a stopped peer give up its history after a split brain.
//!
//! The peer also ends its incarnation. It may have been a voter of the history that it joins next,
//! and must not vote there again without the log that it once acknowledged. One write of the
//! superblock records both facts.

use std::path::{Path, PathBuf};

use quorate_core::{GenesisId, GroupId, PeerId, RecoveredGroup};
use quorate_store::recover_with;

use super::{
    DataDir, HistoryError, LOG, history_error::run_blocking, inspection::read_directory,
    offline_log::store_options, recovery::select, retired, unusable,
};

/// The result of [`step_aside`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct SteppedAside {
    /// The peer's id, which has not changed.
    pub peer: PeerId,
    /// The group.
    pub group: GroupId,
    /// The history that the peer has given up.
    pub genesis: GenesisId,
    /// A copy of the data directory from before.
    pub retired: PathBuf,
}

/// Makes the stopped peer of a data directory give up its history of a group. `group` may be
/// `None` if the directory has only one.
///
/// The files are kept in `retired/`. At its next start the peer joins any other history of the
/// group as a new member. It does not return to the old history, and never bootstraps the group.
/// It also rejoins its other groups as a new member.
///
/// After a crash the peer has either stepped aside or is unchanged. Dropping the future does not
/// stop the work, which runs on a blocking thread.
///
/// # Errors
/// See [`HistoryError`].
pub async fn step_aside(path: &Path, group: Option<GroupId>) -> Result<SteppedAside, HistoryError> {
    run_blocking(path, move |path, runtime| {
        super::offline_log::check_owner(path)?;
        let directory = DataDir::open_existing(path)?;
        let (found, groups) = read_directory(path, &mut |_| None)?;
        let (log, genesis) = select(path, &groups, group)?;
        let (peer, group) = (found.peer, log.group);
        let mut others = groups.iter().filter(|it| it.group != group);
        if let Some(other) = others.find(|it| depends_on(it, peer)) {
            let (path, group) = (path.to_owned(), other.group);
            return Err(HistoryError::NeededElsewhere { path, group });
        }
        drop(groups);
        let retired = retired::retire(path, genesis)?;
        let mut log = directory.recover(store_options(), runtime)?;
        log.write_now(path, |store, effects| {
            store.step_aside(group, genesis, effects)
        })?;
        // The next start would do this too, but would report the directory as a stale copy.
        let files = &mut log.files;
        let begun = recover_with(store_options(), |request| files.execute(request));
        begun.map_err(|source| unusable(path.join(LOG), source, files))?;
        retired::remove_vaults_except(path, &[]);
        Ok(SteppedAside {
            peer,
            group,
            genesis,
            retired,
        })
    })
    .await
}

/// Returns true if the group's latest configuration has no quorum without `peer`.
fn depends_on(log: &RecoveredGroup, peer: PeerId) -> bool {
    let latest = log.latest_configuration();
    !latest.voters.is_empty() && !latest.quorum(|voter| voter.peer != peer)
}
