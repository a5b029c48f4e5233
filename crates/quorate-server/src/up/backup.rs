//! The backup of `quorate up`: its options, its start and its end.

mod log;

use std::{
    fs,
    io::ErrorKind,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use clap::Args;
use quorate::{
    Group, GroupId, Network,
    backup::{
        Backup, BackupError, BackupOptions,
        store::{BackupKey, StoreConfig},
    },
    health::{Problem, ProblemKind},
    unstable::problems::problem,
    with_causes,
};
use quorate_api::escape;

use super::UpArgs;
use crate::{
    base::{
        limits::STOP_TIME,
        names,
        outcome::{Code, Failure},
        words::parse::duration,
    },
    offline::{restore::origin::Origin, store},
};

/// The backup options of `quorate up`.
#[derive(Debug, Args)]
#[command(next_help_heading = "Backup")]
pub(crate) struct BackupFlags {
    /// Back up the group continuously to a directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or
    /// az://CONTAINER/PREFIX.
    ///
    /// Give several members the same target: one writes, and another takes over if it fails.
    /// Credentials come from the AWS_*, GOOGLE_* or AZURE_* variables, from the profile in ~/.aws
    /// or gcloud's default credentials, or else from the cloud's metadata service.
    #[arg(long, value_name = "URL")]
    backup: Option<String>,
    /// Encrypt the backup with the key in this file; see `quorate backup keygen`.
    #[arg(long, value_name = "FILE", requires = "backup")]
    backup_key_file: Option<PathBuf>,
    /// Allow a backup to a remote store without encryption.
    #[arg(long, requires = "backup", conflicts_with = "backup_key_file")]
    backup_plaintext: bool,
    /// End the backup's log segments at multiples of N entries.
    ///
    /// [default: 100000]
    #[arg(long, value_name = "N", requires = "backup", value_parser = entries)]
    backup_segment: Option<u64>,
    /// Take snapshots at multiples of N entries. N must be a multiple of --backup-segment.
    ///
    /// [default: 1000000, but only after the log has grown by half of the state's size]
    #[arg(long, value_name = "N", requires = "backup", value_parser = entries)]
    backup_snapshot_interval: Option<u64>,
    /// Upload a partial segment once its oldest entry has waited this long.
    ///
    /// [default: 1s]
    #[arg(long, value_name = "DURATION", requires = "backup", value_parser = duration)]
    backup_max_lag: Option<Duration>,
    /// Confirm that this peer no longer backs up the group.
    ///
    /// A peer that once ran with --backup warns at every start without it, until this is given.
    #[arg(long, conflicts_with_all = [
        "backup", "backup_key_file", "backup_plaintext", "backup_segment",
        "backup_snapshot_interval", "backup_max_lag",
    ])]
    no_backup: bool,
}

/// The subdirectory of a data directory that remembers the store's metadata. With it, a restarted
/// peer reports an emptied or unmounted store instead of starting a new backup there. Its
/// presence also shows that the peer has had a backup.
const CACHE: &str = "backup-cache";

/// The file in that subdirectory with the last location, which only a warning uses.
const LOCATION: &str = "location";

/// A checked backup target.
pub(super) struct Target {
    store: StoreConfig,
    /// The owner of the store that the data directory was restored from.
    original: Option<GroupId>,
}

/// Checks the backup options, and takes the names of a restored data directory as defaults.
pub(super) fn prepare(args: &mut UpArgs) -> Result<Option<Target>, Failure> {
    let store = args.backup.store()?;
    let mut original = None;
    if let Some(dir) = &args.data_dir
        && let Some(origin) = Origin::read(dir)?
    {
        origin.admit(dir)?;
        original = origin.store_group();
        if args.peer.is_empty() {
            args.network.get_or_insert(origin.network);
        }
        if args.group == names::GROUP {
            args.group = origin.group;
        }
    }
    Ok(store.map(|store| Target { store, original }))
}

/// Starts the backup, if there is one. An encrypted backup includes the network's secret.
pub(super) async fn start(
    target: Option<Target>,
    args: &UpArgs,
    network: &Network,
    group: &Group<()>,
    secret: &[u8; 32],
) -> Result<Option<Arc<Backup>>, Failure> {
    let Some(mut target) = target else {
        return Ok(None);
    };
    if let Some(found) = network.recovery() {
        target.store = target.store.cache_dir(found.path.join(CACHE));
    }
    let location = target.store.location().to_owned();
    let mut options = args.backup.options(target.store).secret(*secret);
    if let Some(original) = target.original {
        options = options.successor_of(original);
    }
    let started = Backup::start(group, options).await;
    let backup = started.map_err(failure)?;
    if let Some(found) = network.recovery() {
        let cache = found.path.join(CACHE);
        // A full volume must not keep the peer from starting.
        drop(fs::create_dir_all(&cache).and_then(|()| fs::write(cache.join(LOCATION), location)));
    }
    tokio::spawn(log::run(backup.watch()));
    Ok(Some(Arc::new(backup)))
}

/// Returns a warning if the peer has had a backup and was started without one. `--no-backup` ends
/// the warning.
pub(super) fn check_omitted(args: &UpArgs, network: &Network) -> Result<Option<Problem>, Failure> {
    let dir = network.recovery().filter(|_| args.backup.backup.is_none());
    let Some(cache) = dir.map(|found| found.path.join(CACHE)) else {
        return Ok(None);
    };
    if !args.backup.no_backup {
        return Ok(cache.is_dir().then(|| omission_warning(&cache)));
    }
    match fs::remove_dir_all(&cache) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(Failure::new(
            Code::Failed,
            format!("cannot remove {}: {error}", cache.display()),
            "check the directory's owner and permissions",
        )),
        _ => Ok(None),
    }
}

fn omission_warning(cache: &Path) -> Problem {
    let location = fs::read(cache.join(LOCATION)).unwrap_or_default();
    let former = match location.is_empty() {
        true => "with --backup".to_owned(),
        false => format!("with --backup {}", escape::line(&location)),
    };
    problem(
        ProblemKind::BackupOff,
        format!("OFF, although this peer has run {former}"),
        "pass the backup options at every start, or --no-backup once to end this warning",
    )
}

/// Uploads the remaining entries, and lets a standby take over.
pub(super) async fn stop(backup: Option<&Backup>) {
    if let Some(backup) = backup {
        backup.close(STOP_TIME * 2 / 5).await;
    }
}

impl BackupFlags {
    fn store(&self) -> Result<Option<StoreConfig>, Failure> {
        let Some(url) = &self.backup else {
            return Ok(None);
        };
        let mut store = store::parse(url)?;
        if let Some(path) = &self.backup_key_file {
            store = store.key(BackupKey::read(path).map_err(store::failure)?);
        }
        if self.backup_plaintext {
            store = store.plaintext();
        }
        self.options(store.clone()).check().map_err(failure)?;
        Ok(Some(store))
    }

    fn options(&self, store: StoreConfig) -> BackupOptions {
        let mut options = BackupOptions::new(store);
        if let Some(entries) = self.backup_segment {
            options = options.segment(entries);
        }
        if let Some(entries) = self.backup_snapshot_interval {
            options = options.snapshot_interval(entries);
        }
        if let Some(lag) = self.backup_max_lag {
            options = options.max_lag(lag);
        }
        options
    }
}

fn failure(error: BackupError) -> Failure {
    let (code, hint) = match error {
        BackupError::Store(error) => return store::failure(error),
        BackupError::Misaligned { segment, interval } => {
            let fitting = interval.checked_next_multiple_of(segment);
            let fitting = fitting.unwrap_or(segment);
            (
                Code::Usage,
                format!("use --backup-snapshot-interval {fitting}"),
            )
        }
        BackupError::OtherGroup { .. } => (
            Code::Damaged,
            "give each group its own directory or prefix; to continue the stored group, use its \
             secret or `quorate restore`"
                .to_owned(),
        ),
        _ => (Code::Failed, "try again".to_owned()),
    };
    Failure::new(code, with_causes(&error), hint)
}

fn entries(text: &str) -> Result<u64, String> {
    match text.trim().replace(['_', ','], "").parse() {
        Ok(0) | Err(_) => Err("expected a number of entries, at least 1".to_owned()),
        Ok(entries) => Ok(entries),
    }
}
