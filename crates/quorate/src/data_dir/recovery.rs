//! [`Recovery`]: continues a group from one surviving data directory, after its quorum was lost.

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use quorate_core::{
    Body, Configuration, Cursor, Digest, GenesisId, GroupId, GroupKey, Index, PeerId,
    RecoveredGroup,
};
use quorate_net::with_causes;
use quorate_state::{
    Collections, Fork, Machine, StateMachine, Typed, View, collections::Command,
    new_history::replay_log, space,
};
use quorate_store::{Damage, LogGap};
use quorate_vault::{LatestError, Vault, Wanted};
use tokio::runtime::Handle;

use super::{
    Bootstrapped, CHECKPOINTS, DataDir, DataDirError, HistoryError, LOG, NewHistory, gaps,
    history_error::run_blocking, inspection::read_directory, is_in_use,
};
use crate::base::stored_tree;

/// Turns the state of a stopped peer into a new history, in which that peer is the only voter.
///
/// **This can lose acknowledged writes**: those that only the lost voters had. Use it only if a
/// majority of the voters is gone for good, and only on one survivor.
///
/// ```no_run
/// # async fn example() -> Result<(), quorate::data_dir::HistoryError> {
/// let recovery = quorate::data_dir::Recovery::new("/var/lib/shop");
/// let survivor = recovery.inspect().await?;
/// println!("all writes after {} will be lost", survivor.last);
/// recovery.accept_data_loss().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use = "a builder does nothing until `inspect` or `accept_data_loss` is called"]
pub struct Recovery {
    path: PathBuf,
    group: Option<GroupId>,
    machine: Arc<dyn Machine>,
    epoch_above: u64,
    on_state: Arc<dyn Fn(&Fork) + Send + Sync>,
}

/// The contents of a survivor's data directory, as [`Recovery`] would keep them.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Survivor {
    /// The network's name, escaped if it is not one line of text.
    pub network: String,
    /// The peer's id.
    pub peer: PeerId,
    /// The group.
    pub group: GroupId,
    /// The id of the old history.
    pub genesis: GenesisId,
    /// The epoch of the old history.
    pub epoch: u64,
    /// The last entry that the state includes. Among survivors of one history, the one with the
    /// highest cursor loses the least.
    pub last: Cursor,
    /// The members as of `last`.
    pub configuration: Configuration,
    /// The state machine version as of `last`.
    pub version: u32,
    /// The number of the state machine's items, such as the keys of all maps.
    pub items: u64,
    /// The size of the state in bytes, without an opaque state.
    pub bytes: u64,
    /// The state's digest as of `last`, or `None` if the machine has an opaque state.
    pub digest: Option<Digest>,
    /// The cursor of the checkpoint that the log is replayed from, if there is one.
    pub checkpoint: Option<Cursor>,
    /// The reason for each newer checkpoint that could not be loaded.
    pub skipped_checkpoints: Vec<String>,
    /// The damaged places in the directory's log.
    pub damage: Vec<Damage>,
    /// Whether damage has removed entries that this peer once had after `last`.
    pub log_cut_short: bool,
}

/// As [`Recovery::machine`], but leaves the choice of the group as it is.
pub fn recover_with(mut recovery: Recovery, machine: impl StateMachine) -> Recovery {
    recovery.machine = Arc::new(Typed(Arc::new(machine)));
    recovery
}

impl Recovery {
    /// Prepares to recover the only group in the data directory at `path`, which runs the built-in
    /// collections.
    pub fn new(path: impl Into<PathBuf>) -> Self {
        Self {
            path: path.into(),
            group: None,
            machine: Arc::new(Collections),
            epoch_above: 0,
            on_state: Arc::new(|_| {}),
        }
    }

    /// Selects one group of collections in a directory that has several groups.
    pub fn group(mut self, group: GroupId) -> Self {
        self.group = Some(group);
        self
    }

    /// Selects the group that has this key and runs the application's own state machine.
    pub fn machine(mut self, key: &GroupKey, machine: impl StateMachine) -> Self {
        self.machine = Arc::new(Typed(Arc::new(machine)));
        self.group = Some(key.group_id(self.machine.name()));
        self
    }

    /// Makes the new epoch higher than `epoch`; see [`NewHistory::epoch_above`].
    pub fn epoch_above(mut self, epoch: u64) -> Self {
        self.epoch_above = self.epoch_above.max(epoch);
        self
    }

    /// Calls `observe` with the rebuilt state before anything is written, such as for
    /// [`crate::access::records`].
    pub fn on_state(mut self, observe: impl Fn(&Fork) + Send + Sync + 'static) -> Self {
        self.on_state = Arc::new(observe);
        self
    }

    /// Rebuilds the state in memory and describes it. Writes nothing. Cancel-safe.
    ///
    /// # Errors
    /// See [`HistoryError`]. The directory of a running peer is refused.
    pub async fn inspect(&self) -> Result<Survivor, HistoryError> {
        let recovery = self.clone();
        run_blocking(&self.path, move |path, runtime| {
            if is_in_use(path) {
                let (path, holder) = (path.to_owned(), None);
                return Err(DataDirError::Locked { path, holder }.into());
            }
            Ok(recovery.load(runtime)?.0)
        })
        .await
    }

    /// Makes the state a new history, and keeps the old files in `retired/`.
    ///
    /// The state includes the whole log, because any entry may have been acknowledged. Cost, crash
    /// safety and cancellation are those of [`NewHistory::create`].
    ///
    /// # Errors
    /// See [`HistoryError`].
    pub async fn accept_data_loss(&self) -> Result<(Survivor, Bootstrapped), HistoryError> {
        let recovery = self.clone();
        run_blocking(&self.path, move |path, runtime| {
            super::offline_log::check_owner(path)?;
            let directory = DataDir::open_existing(path)?;
            let (survivor, state) = recovery.load(runtime)?;
            let machine = recovery.machine.name();
            let history = NewHistory::new(&survivor.network, survivor.group, machine, state);
            let history = history.epoch_above(recovery.epoch_above);
            Ok((survivor, history.write(directory, runtime)?))
        })
        .await
    }

    fn load(&self, runtime: &Handle) -> Result<(Survivor, Fork), HistoryError> {
        let path = &self.path;
        let mut find = |gap: &LogGap<'_>| runtime.block_on(gaps::find_checkpoint(path, gap));
        let (found, groups) = read_directory(path, &mut find)?;
        if found.log.is_forgotten() {
            let (path, what) = (path.join(LOG), "both copies of the superblock are corrupt");
            return Err(DataDirError::Damaged { path, what }.into());
        }
        let (log, genesis) = select(path, &groups, self.group)?;
        let (checkpoint, skipped_checkpoints) = runtime.block_on(self.checkpoint(log, genesis))?;
        let from = checkpoint.as_ref().map(|checkpoint| checkpoint.anchor);
        if from.is_none() && self.machine.name() == Collections.name() && !has_collections(log) {
            return Err(self.other_machine());
        }
        let state = replay_log(Arc::clone(&self.machine), checkpoint, log);
        let state = state.map_err(|source| HistoryError::Replay {
            path: path.clone(),
            source,
        })?;
        (self.on_state)(&state);
        let configuration = space::configuration(&state.tree).unwrap_or_default();
        let survivor = Survivor {
            network: found.network,
            peer: found.peer,
            group: log.group,
            genesis,
            epoch: space::epoch(&state.tree),
            last: state.anchor,
            configuration: configuration.without_holds(),
            version: space::machine_version(&state.tree),
            items: View::new(&state.tree).count(&[]),
            bytes: state.tree.bytes(),
            digest: self.machine.opaque().is_none().then(|| state.tree.digest()),
            checkpoint: from,
            skipped_checkpoints,
            damage: found.log.damage,
            log_cut_short: log.floor.is_some_and(|floor| floor > state.anchor),
        };
        Ok((survivor, state))
    }

    /// Loads the latest intact checkpoint, and returns it with the faults of newer ones.
    async fn checkpoint(
        &self,
        log: &RecoveredGroup,
        genesis: GenesisId,
    ) -> Result<(Option<Fork>, Vec<String>), HistoryError> {
        let path = self.path.join(CHECKPOINTS).join(genesis.to_string());
        if matches!(path.try_exists(), Ok(false)) {
            return Ok((None, Vec::new()));
        }
        let vault = Vault::local(&path).map_err(|error| HistoryError::checkpoint(&path, error))?;
        let fingerprints = stored_tree::fingerprints(self.machine.name());
        let wanted = Wanted {
            fingerprint: &fingerprints[0],
            accept_older: false,
            not_before: log.base.index,
        };
        let latest = vault.latest_accepting(wanted, &fingerprints, |checkpoint, parts| {
            stored_tree::load_checkpoint(genesis, Digest(checkpoint.about.digest), parts, || false)
        });
        let latest = match latest.await {
            Ok(latest) => latest,
            Err(LatestError::OtherFingerprint { .. }) => return Err(self.other_machine()),
            // The log alone gives the same state.
            Err(error) if log.base.index == Index(0) => {
                return Ok((None, vec![with_causes(&error)]));
            }
            Err(error) => return Err(HistoryError::checkpoint(&path, error)),
        };
        let loaded = latest.loaded.map(|(checkpoint, tree)| Fork {
            anchor: checkpoint.about.cursor,
            tree,
        });
        Ok((loaded, latest.skipped.iter().map(with_causes).collect()))
    }

    fn other_machine(&self) -> HistoryError {
        HistoryError::OtherMachine {
            path: self.path.clone(),
            machine: self.machine.name().to_owned(),
        }
    }
}

impl fmt::Debug for Recovery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recovery")
            .field("path", &self.path)
            .field("group", &self.group)
            .field("machine", &self.machine.name())
            .finish()
    }
}

/// Returns the log and the history of `wanted`, or of the only group that has a history.
pub(super) fn select<'a>(
    path: &Path,
    groups: &'a [RecoveredGroup],
    wanted: Option<GroupId>,
) -> Result<(&'a RecoveredGroup, GenesisId), HistoryError> {
    let matching = groups
        .iter()
        .filter(|it| wanted.is_none_or(|id| id == it.group));
    let found = Vec::from_iter(matching.filter_map(|it| Some((it, it.genesis?))));
    let path = path.to_owned();
    match found[..] {
        [only] => Ok(only),
        [] => Err(HistoryError::NoHistory {
            path,
            group: wanted,
        }),
        _ => Err(HistoryError::SeveralGroups {
            path,
            groups: found.iter().map(|(log, _)| log.group).collect(),
        }),
    }
}

/// Returns true if every command in the log is one of the built-in collections.
///
/// A log does not name its state machine. Replaying another machine's commands would silently give
/// an empty state.
fn has_collections(log: &RecoveredGroup) -> bool {
    log.entries.iter().all(|entry| match &entry.body {
        Body::Command(bytes) => Command::decode(bytes).is_ok(),
        Body::Named(named) => {
            named.client == quorate_core::access::SYSTEM || Command::decode(&named.bytes).is_ok()
        }
        _ => true,
    })
}
