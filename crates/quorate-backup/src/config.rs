//! The location of a backup and the options for opening it.

#[cfg(feature = "cloud")]
mod cloud;

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::{Arc, Once},
};

use object_store::{ObjectStore, local::LocalFileSystem};
use quorate_env::unstable as env;
use url::Url;

use crate::{
    Time,
    directory::Directory,
    error::{Result, StoreError},
    key::BackupKey,
    limits,
};

#[derive(Clone)]
enum Backend {
    Directory(PathBuf),
    Cloud(Url),
    Custom(Arc<dyn ObjectStore>),
}

/// The location of a backup, its key, and the options for reading it.
///
/// ```
/// use quorate_backup::{BackupKey, StoreConfig};
///
/// let config = StoreConfig::parse("backups/shop")?.key(BackupKey::generate()?);
/// assert!(config.is_encrypted() && !config.is_remote());
/// # Ok::<(), quorate_backup::StoreError>(())
/// ```
#[derive(Clone)]
pub struct StoreConfig {
    backend: Backend,
    location: String,
    options: Vec<(String, String)>,
    plaintext: bool,
    pub(crate) key: Option<BackupKey>,
    pub(crate) cache_dir: Option<PathBuf>,
    downloads: usize,
    pub(crate) retries: usize,
    pub(crate) clock: Clock,
    #[cfg_attr(not(feature = "cloud"), allow(dead_code))]
    notice: Arc<Notice>,
}

/// The announcement of a metadata service, which the clones of a configuration make only once.
#[cfg_attr(not(feature = "cloud"), allow(dead_code))]
struct Notice {
    once: Once,
    show: Box<dyn Fn(&str) + Send + Sync>,
}

impl Notice {
    fn new(show: impl Fn(&str) + Send + Sync + 'static) -> Arc<Self> {
        let (once, show) = (Once::new(), Box::new(show));
        Arc::new(Self { once, show })
    }
}

/// A source of wall-clock time.
#[derive(Clone)]
pub(crate) struct Clock(pub(crate) Arc<dyn Fn() -> Time + Send + Sync>);

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Clock")
    }
}

impl StoreConfig {
    /// Parses a directory path, or a `file://`, `s3://`, `gs://` or `az://` URL.
    ///
    /// A cloud store takes its credentials and endpoint from the `AWS_*`, `GOOGLE_*` or `AZURE_*`
    /// environment variables, and from [`StoreConfig::option`]. S3 also reads the profile in
    /// `~/.aws`. Without credentials, the cloud's metadata service is asked; see
    /// [`StoreConfig::on_notice`].
    ///
    /// # Errors
    /// The text is empty, or is a URL of another kind or with credentials in it.
    pub fn parse(text: &str) -> Result<Self> {
        let text = text.trim();
        let Some((scheme, rest)) = text.split_once("://") else {
            let scheme = text.split_once(':').map(|it| it.0.to_ascii_lowercase());
            return match scheme.as_deref() {
                _ if text.is_empty() => Err(invalid("\"\"", "it is empty")),
                Some("s3" | "gs" | "az" | "file") => Err(invalid(text, "expected :// in a URL")),
                _ => Ok(Self::directory(text)),
            };
        };
        if rest
            .split('/')
            .next()
            .is_some_and(|host| host.contains('@'))
            || rest.contains('?')
        {
            let reason = "pass credentials and options in environment variables, not in the URL";
            return Err(invalid(&format!("{scheme}://..."), reason));
        }
        let url = Url::parse(text).map_err(|error| invalid(text, error))?;
        match url.scheme() {
            _ if url.fragment().is_some() => Err(invalid(text, "write # as %23 in a URL")),
            "file" => url
                .to_file_path()
                .map(Self::directory)
                .map_err(|()| invalid(text, "expected file:// and an absolute path")),
            "s3" | "gs" | "az" if url.host_str().is_none_or(str::is_empty) => {
                Err(invalid(text, "it names no bucket"))
            }
            "s3" | "gs" | "az" => {
                let location = url.as_str().trim_end_matches('/').to_owned();
                Ok(Self::new(Backend::Cloud(url), location))
            }
            other => Err(invalid(text, format!("unknown scheme `{other}`"))),
        }
    }

    /// Uses a directory. A writer creates the directory if it does not exist.
    pub fn directory(path: impl Into<PathBuf>) -> Self {
        let path: PathBuf = path.into().components().collect();
        let location = path.display().to_string();
        Self::new(Backend::Directory(path), location)
    }

    /// Uses any object store that supports `PutMode::Create`. Messages and the cache know it as
    /// `name`.
    pub fn custom(store: Arc<dyn ObjectStore>, name: &str) -> Self {
        Self::new(Backend::Custom(store), name.to_owned())
    }

    fn new(backend: Backend, location: String) -> Self {
        Self {
            backend,
            location,
            options: Vec::new(),
            plaintext: false,
            key: None,
            cache_dir: None,
            downloads: limits::DOWNLOADS,
            retries: limits::RETRIES,
            clock: Clock(Arc::new(|| env::wall_time().into())),
            notice: Notice::new(|text| tracing::warn!(target: "quorate::backup", "{text}")),
        }
    }

    /// Encrypts the backup with `key`.
    #[must_use]
    pub fn key(mut self, key: BackupKey) -> Self {
        self.key = Some(key);
        self
    }

    /// Allows writing to a remote store without a key.
    #[must_use]
    pub fn plaintext(mut self) -> Self {
        self.plaintext = true;
        self
    }

    /// Caches the backup's metadata below `directory`, encrypted like the backup. The cache also
    /// reveals a store that has lost data since it was last opened.
    #[must_use]
    pub fn cache_dir(mut self, directory: impl Into<PathBuf>) -> Self {
        self.cache_dir = Some(directory.into());
        self
    }

    /// Sets the number of concurrent downloads, between 1 and [`limits::MAX_DOWNLOADS`].
    #[must_use]
    pub fn concurrent_downloads(mut self, downloads: usize) -> Self {
        self.downloads = downloads.clamp(1, limits::MAX_DOWNLOADS);
        self
    }

    /// Sets how often a failed request is retried. The default is [`limits::RETRIES`].
    #[must_use]
    pub fn retries(mut self, retries: usize) -> Self {
        self.retries = retries;
        self
    }

    /// Sets an `object_store` option of a cloud store, such as `aws_endpoint`. It overrides the
    /// environment.
    #[must_use]
    pub fn option(mut self, name: &str, value: &str) -> Self {
        let name = name.to_ascii_lowercase();
        self.options.push((name, value.to_owned()));
        self
    }

    /// Passes notices for the user to `show`, instead of logging them as `tracing` warnings.
    ///
    /// A notice precedes the first request for credentials to a cloud's metadata service.
    #[must_use]
    pub fn on_notice(mut self, show: impl Fn(&str) + Send + Sync + 'static) -> Self {
        self.notice = Notice::new(show);
        self
    }

    /// Replaces the system's wall clock, which dates the backup's points and is compared with
    /// stored times by a plan and by a prune.
    #[must_use]
    pub fn clock(mut self, now: impl Fn() -> Time + Send + Sync + 'static) -> Self {
        self.clock = Clock(Arc::new(now));
        self
    }

    /// Reads the wall clock; see [`StoreConfig::clock`].
    pub fn now(&self) -> Time {
        (self.clock.0)()
    }

    /// Returns the location, for messages.
    pub fn location(&self) -> &str {
        &self.location
    }

    /// Returns true for an `s3://`, `gs://` or `az://` location.
    pub fn is_remote(&self) -> bool {
        matches!(self.backend, Backend::Cloud(_))
    }

    /// Returns true if a key was given.
    pub fn is_encrypted(&self) -> bool {
        self.key.is_some()
    }

    /// Returns the number of concurrent downloads.
    pub fn downloads(&self) -> usize {
        self.downloads
    }

    /// Checks, without any request, that a writer may use this configuration.
    ///
    /// # Errors
    /// The store is remote, and neither a key nor plaintext was chosen.
    pub fn check_writable(&self) -> Result<()> {
        if self.is_remote() && self.key.is_none() && !self.plaintext {
            return Err(StoreError::EncryptionUndecided(self.location.clone()));
        }
        Ok(())
    }

    /// Returns a name for the location that does not depend on the working directory.
    pub(crate) fn absolute_location(&self) -> String {
        match &self.backend {
            Backend::Directory(path) => std::path::absolute(path)
                .map_or_else(|_| self.location.clone(), |it| it.display().to_string()),
            _ => self.location.clone(),
        }
    }

    /// Builds the client. Blocks. A missing directory is created only if `create` is set.
    pub(crate) fn connect(&self, create: bool) -> Result<Arc<dyn ObjectStore>> {
        match &self.backend {
            Backend::Directory(path) => self.connect_directory(path, create),
            #[cfg(feature = "cloud")]
            Backend::Cloud(url) => {
                cloud::connect(url, self).map_err(|reason| invalid(&self.location, reason))
            }
            #[cfg(not(feature = "cloud"))]
            Backend::Cloud(_) => Err(invalid(&self.location, crate::diagnosis::NO_FEATURE)),
            Backend::Custom(store) => Ok(Arc::clone(store)),
        }
    }

    /// Returns the writing half of a directory store. Blocks.
    pub(crate) fn local(&self) -> Option<Directory> {
        let Backend::Directory(path) = &self.backend else {
            return None;
        };
        Some(Directory {
            root: path.canonicalize().unwrap_or_else(|_| path.clone()),
            is_plaintext: !self.is_encrypted(),
        })
    }

    /// Returns true if a version id in a reply means that the store keeps deleted objects. Google
    /// sends one for every bucket.
    pub(crate) fn reports_versioning(&self) -> bool {
        matches!(&self.backend, Backend::Cloud(url) if url.scheme() != "gs")
    }

    fn connect_directory(&self, path: &Path, create: bool) -> Result<Arc<dyn ObjectStore>> {
        let failed = |action, source| StoreError::Io {
            path: path.to_owned(),
            action,
            source,
        };
        if create
            && let Err(quorate_vault::VaultError::Io { source, .. }) =
                quorate_vault::make_directory(path)
        {
            return Err(failed("create the backup directory", source));
        }
        match std::fs::read_dir(path) {
            Ok(_) => {}
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Err(StoreError::NoBackup(self.location.clone()));
            }
            Err(error) => return Err(failed("open the backup directory", error)),
        }
        let store = LocalFileSystem::new_with_prefix(path);
        let store = store.map_err(|error| invalid(&self.location, error))?;
        Ok(Arc::new(store))
    }
}

impl fmt::Debug for StoreConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The options may hold credentials.
        f.debug_struct("StoreConfig")
            .field("location", &self.location)
            .field("encrypted", &self.is_encrypted())
            .finish_non_exhaustive()
    }
}

fn invalid(location: &str, reason: impl fmt::Display) -> StoreError {
    StoreError::Location {
        location: location.to_owned(),
        reason: reason.to_string(),
    }
}
