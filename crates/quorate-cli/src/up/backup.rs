//! The backup of `quorate up`: its options, its start and its end.

mod log;

use std::{path::PathBuf, sync::Arc, time::Duration};

use clap::Args;
use quorate::{
    Group,
    backup::{
        Backup, BackupError, BackupOptions,
        store::{BackupKey, StoreConfig},
    },
    with_causes,
};

use super::UpArgs;
use crate::{
    backup,
    limits::STOP_TIME,
    names,
    outcome::{Code, Failure},
    restore::origin::Origin,
    words::parse::duration,
};

/// The backup options of `quorate up`.
#[derive(Debug, Args)]
#[command(next_help_heading = "Backup")]
pub(crate) struct BackupFlags {
    /// Back up the group continuously to a directory, s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or
    /// az://CONTAINER/PREFIX.
    ///
    /// Give several members the same target: one writes, and another takes over if it fails.
    /// Credentials come from the provider's usual environment variables.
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
    /// [default: 1000000]
    #[arg(long, value_name = "N", requires = "backup", value_parser = entries)]
    backup_snapshot_interval: Option<u64>,
    /// Upload a partial segment once its oldest entry has waited this long.
    ///
    /// [default: 1s]
    #[arg(long, value_name = "DURATION", requires = "backup", value_parser = duration)]
    backup_max_lag: Option<Duration>,
}

/// Checks the backup options, and takes the names of a restored data directory as defaults.
pub(super) fn prepare(args: &mut UpArgs) -> Result<Option<BackupOptions>, Failure> {
    let options = args.backup.options()?;
    let Some(dir) = &args.data_dir else {
        return Ok(options);
    };
    let Some(origin) = Origin::read(dir)? else {
        return Ok(options);
    };
    origin.admit(dir)?;
    if args.peer.is_empty() {
        args.network.get_or_insert_with(|| origin.network.clone());
    }
    if args.group == names::GROUP {
        args.group.clone_from(&origin.group);
    }
    Ok(options.map(|options| match origin.store_group() {
        Some(original) => options.successor_of(original),
        None => options,
    }))
}

/// Starts the backup, if there is one. An encrypted backup includes the network's secret.
pub(super) async fn start(
    options: Option<BackupOptions>,
    group: &Group,
    secret: &[u8; 32],
) -> Result<Option<Arc<Backup>>, Failure> {
    let Some(options) = options else {
        return Ok(None);
    };
    let started = Backup::start(group, options.secret(*secret)).await;
    let backup = started.map_err(failure)?;
    tokio::spawn(log::run(backup.watch()));
    Ok(Some(Arc::new(backup)))
}

/// Uploads the remaining entries, and lets a standby take over.
pub(super) async fn stop(backup: Option<&Backup>) {
    if let Some(backup) = backup {
        backup.close(STOP_TIME * 2 / 5).await;
    }
}

impl BackupFlags {
    fn options(&self) -> Result<Option<BackupOptions>, Failure> {
        let Some(url) = &self.backup else {
            return Ok(None);
        };
        let mut store = StoreConfig::parse(url).map_err(backup::failure)?;
        if let Some(path) = &self.backup_key_file {
            store = store.key(BackupKey::read(path).map_err(backup::failure)?);
        }
        if self.backup_plaintext {
            store = store.plaintext();
        }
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
        options.check().map_err(failure)?;
        Ok(Some(options))
    }
}

fn failure(error: BackupError) -> Failure {
    let (code, hint) = match error {
        BackupError::Store(error) => return backup::failure(error),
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
