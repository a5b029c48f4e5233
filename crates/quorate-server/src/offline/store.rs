//! The options that all commands with a backup share.

use std::path::PathBuf;

use clap::{Args, builder::RangedU64ValueParser};
use quorate::{
    GenesisId,
    backup::store::{BackupKey, Catalog, Reader, StoreConfig, StoreError, limits},
    with_causes,
};
use quorate_api::escape;

use crate::{
    base::{
        outcome::{Code, Failure},
        output,
    },
    platform::directories::user_cache,
};

/// The options for opening a backup, without its location.
#[derive(Clone, Debug, Args)]
pub struct StoreFlags {
    /// The file with the backup's encryption key; `quorate backup keygen` creates one.
    #[arg(long, value_name = "FILE")]
    pub(crate) backup_key_file: Option<PathBuf>,
    /// Allow an unencrypted backup in a remote store.
    #[arg(long, conflicts_with = "backup_key_file")]
    pub(crate) backup_plaintext: bool,
    /// The number of objects to download from the backup at once.
    #[arg(
        long,
        value_name = "N",
        default_value_t = limits::DOWNLOADS,
        value_parser = RangedU64ValueParser::<usize>::new().range(1..=limits::MAX_DOWNLOADS as u64),
    )]
    pub concurrent_downloads: usize,
}

impl StoreFlags {
    /// Returns the configuration of the backup at `url`, and reads the key file.
    pub fn config(&self, url: &str) -> Result<StoreConfig, Failure> {
        let mut config = parse(url)?.concurrent_downloads(self.concurrent_downloads);
        if let Some(path) = &self.backup_key_file {
            config = config.key(BackupKey::read(path).map_err(failure)?);
        }
        if self.backup_plaintext {
            config = config.plaintext();
        }
        Ok(config)
    }
}

/// A backup to read, with its options.
#[derive(Clone, Debug, Args)]
pub struct StoreArgs {
    /// The backup: a directory, or an s3://, gs:// or az:// URL.
    #[arg(value_name = "URL")]
    pub url: String,
    #[command(flatten)]
    pub flags: StoreFlags,
    /// The directory that caches the backup's metadata [default: quorate/backup in the user's cache
    /// directory].
    #[arg(long, value_name = "DIR")]
    cache_dir: Option<PathBuf>,
    /// Do not read or write the metadata cache.
    #[arg(long, conflicts_with = "cache_dir")]
    no_cache: bool,
}

impl StoreArgs {
    /// Returns the backup's configuration, with the cache.
    pub fn config(&self) -> Result<StoreConfig, Failure> {
        let config = self.flags.config(&self.url)?;
        let cache = self.cache_dir.clone().or_else(|| user_cache("backup"));
        Ok(match cache.filter(|_| !self.no_cache) {
            Some(directory) => config.cache_dir(directory),
            None => config,
        })
    }

    /// Opens the backup for reading.
    pub async fn open(&self) -> Result<Reader, Failure> {
        Reader::open(&self.config()?).await.map_err(failure)
    }
}

/// The choice of one of a backup's histories.
#[derive(Clone, Debug, Args)]
pub struct HistoryArg {
    /// The history's id, or its first digits [default: the newest history].
    #[arg(long, value_name = "ID")]
    history: Option<String>,
}

impl HistoryArg {
    /// Returns the chosen history, or `None` if the option was not given.
    pub fn resolve(&self, catalog: &Catalog) -> Result<Option<GenesisId>, Failure> {
        Self::find(self.history.as_deref(), catalog)
    }

    /// Returns the history whose id starts with `typed`, if that is given.
    pub fn find(typed: Option<&str>, catalog: &Catalog) -> Result<Option<GenesisId>, Failure> {
        let Some(typed) = typed else {
            return Ok(None);
        };
        let prefix = typed.trim().to_ascii_lowercase();
        let ids = catalog.histories().iter().map(|history| history.info.id);
        let matching = ids.clone().filter(|id| id.to_string().starts_with(&prefix));
        let (code, problem) = match matching.collect::<Vec<_>>()[..] {
            [id] => return Ok(Some(id)),
            [] => (Code::NotFound, "no history"),
            _ => (Code::Usage, "several histories"),
        };
        let typed = escape::quoted(typed.as_bytes());
        let all: Vec<String> = ids.map(|id| id.short()).collect();
        Err(Failure::new(
            code,
            format!("the backup has {problem} with an id that starts with {typed}"),
            format!("choose one of: {}", all.join(", ")),
        ))
    }
}

/// Parses a backup's location. The store's notices go to stderr.
pub fn parse(url: &str) -> Result<StoreConfig, Failure> {
    let show = |text: &str| output::say(format_args!("note: {}", escape::inert(text)));
    Ok(StoreConfig::parse(url).map_err(failure)?.on_notice(show))
}

/// Returns the message, hint and exit code for an error of a backup store.
pub fn failure(error: StoreError) -> Failure {
    let code = match &error {
        _ if error.is_damage() => Code::Damaged,
        StoreError::Format { .. } | StoreError::OtherGroup { .. } => Code::Damaged,
        StoreError::Location { .. } | StoreError::Key(_) | StoreError::EncryptionUndecided(_) => {
            Code::Usage
        }
        StoreError::Unknown(_) => Code::NotFound,
        _ => Code::Failed,
    };
    Failure::new(code, escape::inert(&with_causes(&error)), error.hint())
}
