//! [`NewHistory`]: bootstraps a new history in a data directory from an existing state.
//!
//! The steps are ordered so that a crash leaves either the old history or the new one:
//!
//! 1. The old files are copied to `DIR/retired/`.
//! 2. The new state is written as a checkpoint, in a vault that nothing refers to yet.
//! 3. One log record replaces the group's log. This is the commit point.
//! 4. The old vault is removed.
//!
//! A new directory has no old history to fall back to, and its peer would bootstrap an empty group.
//! The file `DIR/unfinished` keeps peers out of it until step 3 is done.
//!
//! The peer keeps its incarnation, so its other groups are not affected. That is safe because it
//! ignores all messages of the old history from then on, and can only return to that history by
//! stepping aside, as a new member.
//!
//! A checkpoint and a base record are existing formats, so a recovery or a restore needs no format
//! of its own.

use std::{
    fs,
    future::ready,
    ops::ControlFlow,
    path::{Path, PathBuf},
};

use quorate_core::{Cursor, DiskId, DiskOp, GenesisId, GroupId, Member, PeerId};
use quorate_state::{
    Fork,
    new_history::{FirstState, Origin},
};
use quorate_vault::{About, Checkpointer, Part};
use tokio::runtime::Handle;

use super::{
    CHECKPOINTS, DataDir, DataDirError, HistoryError, UNFINISHED, has_no_log,
    history_error::run_blocking,
    inspect, io,
    offline_log::{entropy, random, store_options},
    refuse_foreign, retired, wait_for_lock,
};
use crate::base::clock;
use crate::platform::sync_directory;

/// Bootstraps a new history from a state, with the peer of a data directory as its only voter.
///
/// The new history has the state's data and state machine version, no registered clients, and a
/// higher epoch. Other peers join it with empty data directories, as they join any group.
///
/// To continue from the state in a stopped peer's own directory, use [`super::Recovery`].
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `create` is called"]
pub struct NewHistory {
    network: String,
    group: GroupId,
    machine: String,
    state: Fork,
    least_epoch: u64,
}

/// A history that [`NewHistory`] or [`super::Recovery`] has created.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Bootstrapped {
    /// The only voter.
    pub peer: PeerId,
    /// The id of the history.
    pub genesis: GenesisId,
    /// The cursor of the first state. Its term and index are above the old state's.
    pub cursor: Cursor,
    /// The epoch; see [`crate::GroupStatus::epoch`].
    pub epoch: u64,
    /// The number of items in the state.
    pub items: u64,
    /// A copy of the data directory from before, if it held a history of the group.
    pub retired: Option<PathBuf>,
}

impl NewHistory {
    /// Describes a history of `group` in the network called `network`. `machine` is the name of
    /// the state machine that produced `state`. A [`crate::Snapshot`] converts into a state.
    pub fn new(network: &str, group: GroupId, machine: &str, state: Fork) -> Self {
        Self {
            network: network.to_owned(),
            group,
            machine: machine.to_owned(),
            state,
            least_epoch: 0,
        }
    }

    /// Makes the epoch higher than `epoch`, such as that of a later history of the group.
    ///
    /// The epoch is always above the state's own, and at least the current Unix time in
    /// milliseconds.
    pub fn epoch_above(mut self, epoch: u64) -> Self {
        self.least_epoch = self.least_epoch.max(epoch.saturating_add(1));
        self
    }

    /// Writes the history to the data directory at `path`, which is created if it is missing.
    ///
    /// An existing history of the group is replaced, and its files are kept in `retired/`. Other
    /// groups there are not affected. Cost: O(state size) in time, memory and disk space.
    ///
    /// After a crash the directory has the old history or the new one, and the call can be
    /// repeated. Dropping the future does not stop the work, which runs on a blocking thread.
    ///
    /// # Errors
    /// The directory is in use or belongs to another network, or a write fails.
    pub async fn create(self, path: &Path) -> Result<Bootstrapped, HistoryError> {
        run_blocking(path, move |path, runtime| {
            mark_if_new(path)?;
            let open = wait_for_lock(|| ready(DataDir::try_open(path, &self.network, entropy())));
            let directory = runtime.block_on(open)?;
            self.write(directory, runtime)
        })
        .await
    }

    /// Writes the history to a locked directory. Blocks.
    pub(super) fn write(
        self,
        directory: DataDir,
        runtime: &Handle,
    ) -> Result<Bootstrapped, HistoryError> {
        let (path, peer) = (directory.path.clone(), directory.identity.peer());
        let before = inspect(&path)?.log;
        let old = before.groups.iter().find(|it| it.group == self.group);
        let retired = old.and_then(|old| old.genesis);
        let retired = retired.map(|old| retired::retire(&path, old)).transpose()?;
        let mut log = directory.recover(store_options(), runtime)?;
        let incarnation = log.opened.recovered.incarnation;
        let now = u64::try_from(clock::today().timestamp_millis()).unwrap_or(0);
        let voter = Member { peer, incarnation };
        let origin = Origin::new(self.group, voter, random(), now.max(self.least_epoch));
        let first = FirstState::new(self.state, origin);
        let first = first.map_err(|error| HistoryError::checkpoint(&path, error))?;

        let vault = path.join(CHECKPOINTS).join(first.genesis.to_string());
        if let Err(error) = runtime.block_on(write_checkpoint(&vault, &self.machine, &first.state))
        {
            retired::discard(&vault);
            // Opening a damaged log has rewritten it, so the copy is then the only original.
            if let Some(copy) = retired.filter(|_| !before.is_damaged()) {
                retired::discard(&copy);
            }
            return Err(error);
        }
        let op = DiskOp {
            id: DiskId(1),
            group: self.group,
            write: first.log_write(),
        };
        log.write_now(&path, |store, effects| store.submit(op, effects))?;

        if retired.is_some() || is_unfinished(&path) {
            let others = before.groups.iter().filter(|it| it.group != self.group);
            let live = others.filter_map(|it| it.genesis).chain([first.genesis]);
            retired::remove_vaults_except(&path, &Vec::from_iter(live));
        }
        unmark(&path)?;
        Ok(Bootstrapped {
            peer,
            genesis: first.genesis,
            cursor: first.state.anchor,
            epoch: first.epoch,
            items: first.state.tree.len(),
            retired,
        })
    }
}

/// Returns true if [`NewHistory::create`] has begun to fill a new directory and has not finished.
pub fn is_unfinished(path: &Path) -> bool {
    path.join(UNFINISHED).exists()
}

fn mark_if_new(path: &Path) -> Result<(), DataDirError> {
    refuse_foreign(path)?;
    if !has_no_log(path)? || super::Identity::read(path)?.is_some() {
        return Ok(());
    }
    super::refuse_nameless(path)?;
    let marked = io::make_directory(path).and_then(|()| io::write_whole(path, UNFINISHED, &[]));
    marked.map_err(|error| DataDirError::io(path, "create", error))
}

fn unmark(path: &Path) -> Result<(), DataDirError> {
    if !is_unfinished(path) {
        return Ok(());
    }
    let marker = path.join(UNFINISHED);
    let removed = fs::remove_file(&marker).and_then(|()| sync_directory(path));
    removed.map_err(|error| DataDirError::io(&marker, "remove", error))
}

async fn write_checkpoint(vault: &Path, machine: &str, state: &Fork) -> Result<(), HistoryError> {
    let Fork { anchor, tree } = state;
    let about = About {
        identifier: None,
        fingerprint: crate::base::stored_tree::fingerprint(machine, tree),
        cursor: *anchor,
        commands: None,
        items: tree.len(),
        state_bytes: tree.bytes(),
        digest: tree.digest().0,
        created: clock::today(),
    };
    let opened = Checkpointer::open_local(vault).await;
    let (mut writer, _) = opened.map_err(|error| HistoryError::checkpoint(vault, error))?;
    let parts = tree.sections();
    let parts = parts.map(|part| Part::new(part.key(), move || part.encode()));
    let created = writer.create(about, parts, |_| ControlFlow::Continue(()));
    let created = created.await;
    created.map_err(|error| HistoryError::checkpoint(vault, error))?;
    Ok(())
}
