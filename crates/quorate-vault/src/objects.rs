//! Objects on a store: what they are called, and how they are read and written.
//!
//! ```text
//! catalog/<generation, 20 digits>      the list of checkpoints
//! manifest/<hash of its bytes>         what one checkpoint is made of
//! chunk/<hash of its bytes>            one part
//! ```
//!
//! Whatever is called otherwise is not ours: it is never read, counted or deleted.
//!
//! Manifests and chunks are written with `Overwrite`, though they never change: the name is the
//! hash, so what is there already is the same bytes, or damaged. To create them, and to compare if
//! they exist, would be one more case, and a weaker one: a file that a killed process has left may
//! never have been synced, and counting on it would promise what a power loss can take back.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use bytes::Bytes;
use futures::{StreamExt, future::BoxFuture};
use object_store::{Error, ObjectStore, ObjectStoreExt, PutMode, path::Path};
use serde::{Deserialize, de::DeserializeOwned};

use crate::{error::Unusable, fallback, hash::Digest, limits};

/// The directories of a vault.
pub(crate) const CATALOG: &str = "catalog";
pub(crate) const MANIFEST: &str = "manifest";
pub(crate) const CHUNK: &str = "chunk";

/// The name of an object of ours.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Name {
    Catalog(u64),
    Manifest(Digest),
    Chunk(Digest),
}

impl Name {
    /// Reads the name of a file in one of our directories; nothing if it is not ours.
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
    /// What people call the store.
    place: Arc<str>,
    /// The directory of a local store, for the fallbacks.
    directory: Option<Arc<std::path::Path>>,
    /// What a reader found to be bad, for the writer: it shares that no more.
    ///
    /// Chunks by themselves, and manifests of which nothing could be made: whoever reads stops at
    /// the first bad chunk, so what follows may be as bad.
    suspects: Arc<Mutex<BTreeSet<Digest>>>,
}

impl Objects {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, place: &str) -> Self {
        Self {
            store,
            place: Arc::from(place),
            directory: None,
            suspects: Arc::default(),
        }
    }

    /// Records that the store is this local directory.
    pub(crate) fn in_directory(mut self, directory: &std::path::Path) -> Self {
        let absolute = std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
        self.directory = Some(absolute.into());
        self
    }

    pub(crate) fn place(&self) -> String {
        self.place.as_ref().to_owned()
    }

    /// Names an object for people.
    pub(crate) fn label(&self, name: Name) -> String {
        format!("{}/{name}", self.place)
    }

    pub(crate) fn damaged(&self, name: Name, what: &'static str) -> Unusable {
        let object = self.label(name);
        Unusable::Damaged { object, what }
    }

    /// Lists our objects in one of our directories, with their lengths.
    pub(crate) async fn list(&self, directory: &str) -> Result<BTreeMap<Name, u64>, Unusable> {
        // Not `list`, which would also look into directories that somebody has put there.
        let path = Path::from(directory);
        let listed = self.store.list_with_delimiter(Some(&path)).await;
        if listed.is_err()
            && let Some(vault) = &self.directory
            && let Ok(objects) = fallback::list(vault, directory)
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
        found.bytes().await.map_err(failed)
    }

    /// Reads an object whose name is the hash of its bytes, and compares.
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

    /// Reads a part; one that is bad is remembered.
    pub(crate) async fn read_chunk(&self, hash: Digest) -> Result<Bytes, Unusable> {
        let limit = limits::PART_BYTES as u64;
        let read = self.read_hashed(Name::Chunk(hash), limit).await;
        self.with_suspects(|suspects| match read {
            Ok(_) => suspects.remove(&hash),
            Err(_) => suspects.insert(hash),
        });
        read
    }

    /// Remembers that no state came of a manifest.
    pub(crate) fn suspect(&self, manifest: Digest) {
        self.with_suspects(|suspects| suspects.insert(manifest));
    }

    /// Tells whether an object was found to be bad, and nothing has shown that it is good since.
    pub(crate) fn is_suspect(&self, hash: Digest) -> bool {
        self.with_suspects(|suspects| suspects.contains(&hash))
    }

    /// Remembers that an object is good: it was written anew, or a state came of it.
    pub(crate) fn trust(&self, hash: Digest) {
        self.with_suspects(|suspects| suspects.remove(&hash));
    }

    fn with_suspects<T>(&self, look: impl FnOnce(&mut BTreeSet<Digest>) -> T) -> T {
        let suspects = self.suspects.lock();
        look(&mut suspects.unwrap_or_else(PoisonError::into_inner))
    }

    /// Tells whether an object is there with exactly these bytes.
    pub(crate) async fn holds(&self, name: Name, bytes: &Bytes) -> bool {
        let found = self.read(name, bytes.len() as u64).await;
        found.is_ok_and(|found| found == *bytes)
    }

    /// Writes an object. The future holds all it needs.
    pub(crate) fn put(
        &self,
        name: Name,
        bytes: Bytes,
        mode: PutMode,
    ) -> BoxFuture<'static, object_store::Result<()>> {
        let store = Arc::clone(&self.store);
        let linked_in = self.directory.clone().filter(|_| mode == PutMode::Create);
        Box::pin(async move {
            let path = name.path();
            let put = store.put_opts(&path, bytes.clone().into(), mode.into());
            match (put.await, linked_in) {
                (Err(error), Some(vault)) => fallback::create(&vault, name, &bytes, error),
                (put, _) => put.map(|_| ()),
            }
        })
    }

    /// Deletes an object; one that is gone already is deleted. The future holds all it needs.
    pub(crate) fn delete(&self, name: Name) -> BoxFuture<'static, object_store::Result<()>> {
        let store = Arc::clone(&self.store);
        Box::pin(async move {
            match store.delete(&name.path()).await {
                Err(Error::NotFound { .. }) => Ok(()),
                deleted => deleted,
            }
        })
    }

    /// Reads what an object says, in JSON with the number of its format.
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
        // First, since nothing else is known of what a newer version writes.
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

/// Reads many things, a few at once, and gives them in the order in which they were asked for.
pub(crate) async fn read_all<T, F: Future<Output = T>>(
    reads: impl IntoIterator<Item = F>,
) -> Vec<T> {
    let reads = futures::stream::iter(reads);
    reads.buffered(limits::READ_AHEAD).collect().await
}
