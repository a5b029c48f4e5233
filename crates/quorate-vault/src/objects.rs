//! The objects in a store: their names, and how they are read and written.
//!
//! ```text
//! catalog/<generation, 20 digits>      the list of checkpoints
//! manifest/<hash of its bytes>         what one checkpoint is made of
//! chunk/<hash of its bytes>            one part
//! ```
//!
//! Objects with any other name are never read, counted or deleted.
//!
//! Manifests and chunks never change, but are written with `Overwrite`. The name is the hash, so an
//! existing object either has the same bytes or is damaged. Creating it exclusively and comparing
//! an existing one would add a case, and would be less safe: a killed process may have left the
//! file unsynced, so a power loss could still remove it.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    fs::{self, File},
    io::Write as _,
    sync::{Arc, Mutex, OnceLock, PoisonError},
};

use bytes::Bytes;
use futures::{StreamExt, future::BoxFuture};
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, path::Path};
use quorate_env::unstable as env;
use serde::{Deserialize, de::DeserializeOwned};

use crate::{
    error::Unusable, fallback, hash::Digest, limits, local::LocalDir, platform, unstable::Observer,
};

/// The directories of a vault.
pub(crate) const CATALOG: &str = "catalog";
pub(crate) const MANIFEST: &str = "manifest";
pub(crate) const CHUNK: &str = "chunk";

/// The name of a vault object.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Name {
    Catalog(u64),
    Manifest(Digest),
    Chunk(Digest),
}

impl Name {
    /// Parses a file name in one of the vault's directories. Returns `None` for a foreign file.
    pub(crate) fn parse(directory: &str, file: &str) -> Option<Self> {
        match directory {
            CATALOG => {
                let digits = file.len() == 20 && file.bytes().all(|byte| byte.is_ascii_digit());
                let generation = file.parse().ok().filter(|it| *it < limits::NUMBERS);
                generation.filter(|_| digits).map(Self::Catalog)
            }
            MANIFEST => file.parse().ok().map(Self::Manifest),
            CHUNK => file.parse().ok().map(Self::Chunk),
            _ => None,
        }
    }

    fn path(self) -> Path {
        Path::from(self.to_string())
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Catalog(generation) => write!(f, "{CATALOG}/{generation:020}"),
            Self::Manifest(hash) => write!(f, "{MANIFEST}/{hash}"),
            Self::Chunk(hash) => write!(f, "{CHUNK}/{hash}"),
        }
    }
}

/// The objects of one vault.
#[derive(Clone, Debug)]
pub(crate) struct Objects {
    store: Arc<dyn ObjectStore>,
    /// The store's name in messages.
    place: Arc<str>,
    /// The directory of a local store, for the fallbacks.
    pub(crate) directory: Option<Arc<LocalDir>>,
    /// The objects that a reader has found bad. The writer does not reuse them.
    ///
    /// The set holds bad chunks, and the manifests of checkpoints that failed to load. A reader
    /// stops at the first bad chunk, so that checkpoint's later chunks may be bad too.
    suspects: Arc<Mutex<BTreeSet<Digest>>>,
    pub(crate) observer: SharedObserver,
}

/// The observer of all handles to one vault, once it is set.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedObserver(Arc<OnceLock<Arc<dyn Observer>>>);

impl SharedObserver {
    pub(crate) fn set(&self, observer: Arc<dyn Observer>) {
        self.0.get_or_init(|| observer);
    }

    /// Reports `result` if it is a success. A retry that fails for ever is no progress.
    fn note<T, E>(&self, result: Result<T, E>) -> Result<T, E> {
        if let (Ok(_), Some(observer)) = (&result, self.0.get()) {
            observer.advanced();
        }
        result
    }
}

impl Objects {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, place: &str) -> Self {
        Self {
            store,
            place: Arc::from(place),
            directory: None,
            suspects: Arc::default(),
            observer: SharedObserver::default(),
        }
    }

    /// Records that the store is this local directory.
    pub(crate) fn in_directory(mut self, directory: &std::path::Path) -> Self {
        self.directory = Some(Arc::new(LocalDir::new(directory)));
        self
    }

    pub(crate) fn place(&self) -> String {
        self.place.as_ref().to_owned()
    }

    /// Returns an object's name for messages.
    pub(crate) fn label(&self, name: Name) -> String {
        format!("{}/{name}", self.place)
    }

    pub(crate) fn damaged(&self, name: Name, what: &'static str) -> Unusable {
        let object = self.label(name);
        Unusable::Damaged { object, what }
    }

    /// Lists the vault objects in one directory, with their lengths.
    pub(crate) async fn list(
        &self,
        directory: &'static str,
    ) -> Result<BTreeMap<Name, u64>, Unusable> {
        // `list` would also recurse into foreign subdirectories.
        let path = Path::from(directory);
        let listed = self.store.list_with_delimiter(Some(&path)).await;
        if listed.is_err()
            && let Some(vault) = &self.directory
            && let Ok(objects) = vault.run(move |path| fallback::list(path, directory)).await
        {
            return Ok(objects);
        }
        let listed = listed.map_err(|source| Unusable::Unread {
            object: format!("{}/{directory}", self.place),
            source,
        })?;
        let ours = listed.objects.into_iter().filter_map(|object| {
            let name = Name::parse(directory, object.location.filename()?)?;
            Some((name, object.size))
        });
        Ok(ours.collect())
    }

    /// Lists the manifests, and then the chunks, with their lengths.
    pub(crate) async fn list_content(&self) -> Result<BTreeMap<Name, u64>, Unusable> {
        let mut content = self.list(MANIFEST).await?;
        content.append(&mut self.list(CHUNK).await?);
        Ok(content)
    }

    /// Reads an object that has at most `limit` bytes.
    pub(crate) async fn read(&self, name: Name, limit: u64) -> Result<Bytes, Unusable> {
        let object = || self.label(name);
        let failed = |source| match source {
            Error::NotFound { .. } => Unusable::Missing { object: object() },
            source => Unusable::Unread {
                object: object(),
                source,
            },
        };
        let found = self.store.get(&name.path()).await.map_err(failed)?;
        if found.meta.size > limit {
            return Err(self.damaged(name, "it is too long"));
        }
        self.observer.note(found.bytes().await).map_err(failed)
    }

    /// Reads a content-addressed object, and verifies its hash.
    pub(crate) async fn read_hashed(&self, name: Name, limit: u64) -> Result<Bytes, Unusable> {
        let bytes = self.read(name, limit).await?;
        let (Name::Manifest(hash) | Name::Chunk(hash)) = name else {
            return Ok(bytes);
        };
        if Digest::of(&bytes) == hash {
            Ok(bytes)
        } else {
            Err(self.damaged(name, "its content does not match its hash"))
        }
    }

    /// Reads a part, and updates whether it is suspect.
    pub(crate) async fn read_chunk(&self, hash: Digest) -> Result<Bytes, Unusable> {
        let limit = limits::PART_BYTES as u64;
        let read = self.read_hashed(Name::Chunk(hash), limit).await;
        self.with_suspects(|suspects| match read {
            Ok(_) => suspects.remove(&hash),
            Err(_) => suspects.insert(hash),
        });
        read
    }

    /// Marks a manifest as suspect, because its checkpoint failed to load.
    pub(crate) fn suspect(&self, manifest: Digest) {
        self.with_suspects(|suspects| suspects.insert(manifest));
    }

    /// Returns true if an object was found bad, and has not been found intact since.
    pub(crate) fn is_suspect(&self, hash: Digest) -> bool {
        self.with_suspects(|suspects| suspects.contains(&hash))
    }

    /// Clears the suspicion on an object that was rewritten or loaded successfully.
    pub(crate) fn trust(&self, hash: Digest) {
        self.with_suspects(|suspects| suspects.remove(&hash));
    }

    fn with_suspects<T>(&self, look: impl FnOnce(&mut BTreeSet<Digest>) -> T) -> T {
        let suspects = self.suspects.lock();
        look(&mut suspects.unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns true if an object exists with exactly these bytes.
    pub(crate) async fn holds(&self, name: Name, bytes: &Bytes) -> bool {
        let found = self.read(name, bytes.len() as u64).await;
        found.is_ok_and(|found| found == *bytes)
    }

    /// Writes an object. The future does not borrow `self`.
    ///
    /// In a directory, the name of a part is durable only once the next manifest is written.
    pub(crate) fn put(
        &self,
        name: Name,
        bytes: Bytes,
        mode: PutMode,
    ) -> BoxFuture<'static, object_store::Result<()>> {
        let store = Arc::clone(&self.store);
        let directory = self.directory.clone();
        // A catalog is the commit point, so the names of other objects must be durable before it,
        // and no sooner.
        let syncs = !platform::BACKEND_SYNCS_DIRECTORIES && matches!(name, Name::Catalog(_));
        let put = async move {
            env::check_disk().map_err(|error| Error::Generic {
                store: "simulated disk",
                source: error.into(),
            })?;
            match (name, &directory) {
                (Name::Chunk(_), Some(vault)) => {
                    let bytes = bytes.clone();
                    if vault
                        .run(move |path| write_part(path, name, &bytes))
                        .await?
                    {
                        return Ok(());
                    }
                }
                (Name::Manifest(_), Some(vault)) => {
                    vault
                        .run(|path| fallback::sync_names(path, &[CHUNK]))
                        .await?;
                }
                _ => {}
            }
            let synced = directory.as_ref().filter(|_| syncs);
            if let Some(vault) = synced {
                vault
                    .run(|path| fallback::sync_names(path, &[CHUNK, MANIFEST]))
                    .await?;
            }
            let retry = match mode {
                PutMode::Create => fallback::create,
                _ => fallback::overwrite,
            };
            let path = name.path();
            let put = store.put_opts(&path, bytes.clone().into(), mode.into());
            match (put.await, &directory) {
                (Err(error), Some(vault)) => {
                    vault
                        .run(move |path| retry(path, name, &bytes, error))
                        .await
                }
                (put, _) => put.map(|_| ()),
            }?;
            if let Some(vault) = synced {
                vault
                    .run(|path| fallback::sync_names(path, &[CATALOG]))
                    .await?;
            }
            Ok(())
        };
        let observer = self.observer.clone();
        Box::pin(async move { observer.note(put.await) })
    }

    /// Deletes an object. A missing object counts as deleted. The future does not borrow `self`.
    pub(crate) fn delete(&self, name: Name) -> BoxFuture<'static, object_store::Result<()>> {
        let store = Arc::clone(&self.store);
        let observer = self.observer.clone();
        Box::pin(async move {
            match observer.note(store.delete(&name.path()).await) {
                Err(Error::NotFound { .. }) => Ok(()),
                deleted => deleted,
            }
        })
    }

    /// Parses a JSON object whose format version is at most `known`.
    pub(crate) fn parse<T: DeserializeOwned>(
        &self,
        name: Name,
        bytes: &[u8],
        known: u32,
    ) -> Result<T, Unusable> {
        #[derive(Deserialize)]
        struct Versioned {
            format: u32,
        }
        // Read the version first, because a newer format may differ in everything else.
        let versioned = serde_json::from_slice::<Versioned>(bytes);
        match versioned.map(|versioned| versioned.format) {
            Ok(found) if found > known => Err(Unusable::Format {
                object: self.label(name),
                found,
                known,
            }),
            Ok(1..) => serde_json::from_slice(bytes)
                .map_err(|_| self.damaged(name, "its content is malformed")),
            _ => Err(self.damaged(name, "it has no format version")),
        }
    }
}

/// Writes and syncs a part, but not its directory, which the backend would sync for each part.
///
/// Returns false if the file cannot be created. The backend then creates the directory, or names
/// the cause.
fn write_part(vault: &std::path::Path, name: Name, bytes: &[u8]) -> object_store::Result<bool> {
    // The next opening sweeps this name like the backend's temporary files.
    let temporary = vault.join(format!("{name}#0"));
    let Ok(mut file) = File::create_new(&temporary) else {
        return Ok(false);
    };
    let synced = file
        .write_all(bytes)
        .and_then(|()| platform::sync_all(&file));
    drop(file);
    let renamed = synced.and_then(|()| fs::rename(&temporary, vault.join(name.to_string())));
    renamed.map(|()| true).map_err(|error| {
        fs::remove_file(&temporary).unwrap_or_default();
        Error::Generic {
            store: "directory",
            source: error.into(),
        }
    })
}

/// Runs reads with bounded concurrency, and returns their results in order.
pub(crate) async fn read_all<T, F: Future<Output = T>>(
    reads: impl IntoIterator<Item = F>,
) -> Vec<T> {
    let reads = futures::stream::iter(reads);
    reads.buffered(limits::READ_AHEAD).collect().await
}
