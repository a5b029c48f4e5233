//! Requests to the object store: [`Client`] moves bytes and retries, and [`Objects`] adds the
//! envelope and the content hashes.

use std::{
    collections::BTreeMap,
    fmt::Display,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
};

use backon::{ExponentialBuilder, Retryable};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::{
    Error, GetResult, GetResultPayload, ObjectStore, ObjectStoreExt, PutMode, path::Path,
};
use quorate_env::unstable as env;
use quorate_vault::{is_denied, is_out_of_space};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    codec::Codec,
    config::StoreConfig,
    diagnosis::{self, Stalled},
    directory::Directory,
    error::{Result, StoreError},
    limits,
    name::{Kind, Name, ObjectRef},
    task::blocking,
};

/// An object store with retries, and with errors that name the object.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    store: Arc<dyn ObjectStore>,
    location: Arc<str>,
    retries: usize,
    /// Writes the objects of a directory store, which `store` reads, lists and deletes.
    directory: Option<Arc<Directory>>,
    /// Whether a reply had a version id. `None` if that would say nothing about the store.
    versioned: Option<Arc<AtomicBool>>,
    /// The bytes that downloads have received over the network.
    pub(crate) received: Arc<AtomicU64>,
}

impl Client {
    pub(crate) async fn connect(config: &StoreConfig, create: bool) -> Result<Self> {
        let owned = config.clone();
        let (store, directory) = blocking(move || (owned.connect(create), owned.local())).await;
        Ok(Self {
            store: store?,
            directory: directory.map(Arc::new),
            versioned: config.reports_versioning().then(Arc::default),
            received: Arc::default(),
            location: config.location().into(),
            retries: config.retries,
        })
    }

    pub(crate) fn location(&self) -> String {
        self.location.as_ref().to_owned()
    }

    pub(crate) fn label(&self, name: impl Display) -> String {
        format!("{}/{name}", self.location)
    }

    pub(crate) fn missing(&self, name: impl Display) -> StoreError {
        let object = self.label(name);
        StoreError::Missing { object }
    }

    pub(crate) fn damaged(&self, name: impl Display, reason: impl Display) -> StoreError {
        StoreError::Damaged {
            object: self.label(name),
            reason: reason.to_string(),
        }
    }

    pub(crate) fn is_versioned(&self) -> bool {
        self.versioned.as_ref().is_some_and(|it| it.load(Relaxed))
    }

    fn note_version(&self, version: Option<&str>) {
        // S3 calls the version of an object "null" if versioning was off when it was written.
        if let Some(versioned) = &self.versioned {
            versioned.fetch_or(version.is_some_and(|it| it != "null"), Relaxed);
        }
    }

    fn failed(&self, action: &'static str, name: &str, source: Error) -> StoreError {
        StoreError::Request {
            object: self.label(name),
            action,
            source: Box::new(diagnosis::shorten(source)),
        }
    }

    async fn retry<T, F: Future<Output = Result<T, Error>>>(
        &self,
        action: &'static str,
        name: &str,
        request: impl FnMut() -> F,
    ) -> Result<T> {
        let backoff = ExponentialBuilder::new()
            .with_min_delay(limits::RETRY_DELAY)
            .with_max_times(self.retries)
            .with_jitter()
            .with_jitter_seed(env::random());
        let retried = request.retry(backoff).sleep(tokio::time::sleep);
        let mut stalls = 0;
        let retried = retried.when(move |error| match Stalled::find(error) {
            Some(stalled) => {
                stalls += 1;
                !stalled.is_final && stalls <= limits::STALL_RETRIES
            }
            None => !is_denied(error) && !is_out_of_space(error) && !diagnosis::is_permanent(error),
        });
        // The clients' futures are large, and would be copied into every caller's.
        let result = Box::pin(retried).await;
        result.map_err(|source| self.failed(action, name, source))
    }

    /// Reads an object of at most `limit` bytes. Returns `None` if the object does not exist.
    pub(crate) async fn get(&self, name: &str, limit: u64) -> Result<Option<Bytes>> {
        let path = &Path::from(name);
        let found = self.retry("read", name, move || async move {
            match self.store.get(path).await {
                Ok(found) if found.meta.size > limit => Ok(Some(None)),
                Ok(found) => {
                    self.note_version(found.meta.version.as_deref());
                    Ok(Some(Some(self.download(found).await?)))
                }
                Err(Error::NotFound { .. }) => Ok(None),
                Err(error) => Err(error),
            }
        });
        let too_large = || self.damaged(name, "it exceeds the size limit");
        found.await?.map(|it| it.ok_or_else(too_large)).transpose()
    }

    /// Reads a reply's body, and counts its bytes as they arrive.
    async fn download(&self, mut found: GetResult) -> Result<Bytes, Error> {
        if let GetResultPayload::Stream(body) = found.payload {
            let received = Arc::clone(&self.received);
            let counted = body.inspect_ok(move |bytes| {
                received.fetch_add(bytes.len() as u64, Relaxed);
            });
            found.payload = GetResultPayload::Stream(counted.boxed());
        }
        found.bytes().await
    }

    pub(crate) async fn exists(&self, name: &str) -> Result<bool> {
        let path = &Path::from(name);
        let found = self.retry("read", name, move || async move {
            match self.store.head(path).await {
                Err(Error::NotFound { .. }) => Ok(false),
                other => other.map(|_| true),
            }
        });
        found.await
    }

    /// Writes an object whose name determines its content, so that overwriting is harmless.
    pub(crate) async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        let path = Path::from(name);
        let put = self.retry("write", name, || {
            self.try_put(&path, &bytes, PutMode::Overwrite)
        });
        put.await
    }

    async fn try_put(&self, path: &Path, bytes: &Bytes, mode: PutMode) -> Result<(), Error> {
        let bytes = bytes.clone();
        if let Some(directory) = self.directory.clone() {
            let name = path.to_string();
            return blocking(move || directory.put(&name, &bytes, &mode)).await;
        }
        let put = self.store.put_opts(path, bytes.into(), mode.into()).await?;
        self.note_version(put.version.as_deref());
        Ok(())
    }

    async fn try_create(&self, path: &Path, bytes: &Bytes) -> Result<bool, Error> {
        match self.try_put(path, bytes, PutMode::Create).await {
            Ok(()) => Ok(true),
            Err(Error::AlreadyExists { .. } | Error::Precondition { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }

    pub(crate) async fn refuses_create(&self, name: &str, bytes: Bytes) -> Result<bool> {
        let path = Path::from(name);
        let created = self.retry("write", name, || self.try_create(&path, &bytes));
        Ok(!created.await?)
    }

    /// Creates an object. Returns false if the name is taken by other bytes.
    ///
    /// After a lost reply, the retry finds the name taken. Comparing the bytes shows that the first
    /// attempt succeeded.
    pub(crate) async fn create(&self, name: &str, bytes: Bytes) -> Result<bool> {
        let (path, bytes) = (&Path::from(name), &bytes);
        let created = self.retry("write", name, move || async move {
            if self.try_create(path, bytes).await? {
                return Ok(true);
            }
            // S3 also refuses a create while another is in progress. That one may still fail, so
            // a missing object is a reason to retry.
            let found = self.store.get(path).await?;
            Ok(found.meta.size == bytes.len() as u64 && found.bytes().await? == bytes)
        });
        created.await
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        let path = &Path::from(name);
        let deleted = self.retry("delete", name, move || async move {
            match self.store.delete(path).await {
                Err(Error::NotFound { .. }) => Ok(()),
                other => other,
            }
        });
        deleted.await
    }

    /// Deletes objects, in one request if the store has a bulk delete.
    pub(crate) async fn delete_batch(&self, mut names: &[String]) -> Result<()> {
        while !names.is_empty() {
            let paths = Vec::from_iter(names.iter().map(|it| Path::from(it.as_str())));
            let results = self
                .store
                .delete_stream(stream::iter(paths).map(Ok).boxed());
            let mut failures = results
                .zip(stream::iter(0..names.len()))
                .filter(|(result, _)| {
                    std::future::ready(!matches!(result, Ok(_) | Err(Error::NotFound { .. })))
                });
            let Some((Err(error), at)) = failures.next().await else {
                break;
            };
            drop(failures);
            if Stalled::find(&error).is_some() {
                return Err(self.failed("delete", &names[at], error));
            }
            // The object that failed gets its own retries, so that a long batch still advances.
            self.delete(&names[at]).await?;
            names = &names[at + 1..];
        }
        Ok(())
    }

    /// Deletes the temporary files of interrupted writes to a directory, up to journal record
    /// `head` and before `generation`. Returns their sizes.
    pub(crate) async fn delete_leftovers(&self, head: u64, generation: u64) -> Result<Vec<u64>> {
        let Some(directory) = self.directory.clone() else {
            return Ok(Vec::new());
        };
        let deleted = blocking(move || directory.delete_leftovers(head, generation)).await;
        deleted.map_err(|source| self.failed("delete", "*#*", source))
    }

    /// Lists the objects of one kind with their sizes, optionally only those after a number.
    pub(crate) async fn list(&self, kind: Kind, after: Option<u64>) -> Result<BTreeMap<Name, u64>> {
        let prefix = Path::from(kind.directory());
        let offset = after.map(|number| Path::from(Name::numbered(kind, number).to_string()));
        let listed = self.retry("list", kind.directory(), || {
            let listing = match &offset {
                Some(offset) => self.store.list_with_offset(Some(&prefix), offset),
                None => self.store.list(Some(&prefix)),
            };
            // A directory may hold a foreign file whose name is no valid path, such as `Icon\r`.
            let listing = listing.filter(|object| {
                std::future::ready(!matches!(object, Err(Error::InvalidPath { .. })))
            });
            let own = listing.try_filter_map(move |object| {
                let name = Name::parse(kind, object.location.as_ref());
                std::future::ready(Ok(name.map(|name| (name, object.size))))
            });
            own.boxed().try_collect()
        });
        listed.await
    }

    pub(crate) async fn has_any(&self, kinds: &[Kind]) -> Result<bool> {
        for kind in kinds {
            if !self.list(*kind, None).await?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The objects of an unlocked store.
#[derive(Clone, Debug)]
pub(crate) struct Objects {
    pub(crate) client: Client,
    pub(crate) codec: Arc<Codec>,
    pub(crate) downloads: usize,
}

impl Objects {
    /// Reads and opens an object. Returns `None` if the object does not exist.
    pub(crate) async fn find(&self, name: &Name) -> Result<Option<Bytes>> {
        let limit = Codec::stored_limit(name.kind.limit());
        match self.client.get(&name.to_string(), limit).await? {
            Some(stored) => self.open(name, stored).await.map(Some),
            None => Ok(None),
        }
    }

    async fn open(&self, name: &Name, stored: Bytes) -> Result<Bytes> {
        let (codec, text, limit) = (self.codec.clone(), name.to_string(), name.kind.limit());
        let opened = blocking(move || codec.open(&text, &stored, limit)).await;
        opened.map_err(|reason| self.client.damaged(name, reason))
    }

    pub(crate) async fn seal(&self, name: &Name, content: Bytes) -> Result<Bytes> {
        let (codec, text, limit) = (self.codec.clone(), name.to_string(), name.kind.limit());
        blocking(move || codec.seal(&text, &content, limit)).await
    }

    /// Reads a content-addressed object and checks its hash.
    pub(crate) async fn read(&self, kind: Kind, object: ObjectRef) -> Result<Bytes> {
        let name = object.name(kind);
        let content = self.find(&name).await?;
        let content = content.ok_or_else(|| self.client.missing(&name))?;
        let (codec, hashed) = (self.codec.clone(), content.clone());
        if blocking(move || codec.hash(&hashed)).await != object.hash {
            return Err(self.client.damaged(name, "it does not match its hash"));
        }
        Ok(content)
    }

    /// Names and seals content.
    pub(crate) async fn prepare(
        &self,
        kind: Kind,
        generation: u64,
        content: Bytes,
    ) -> Result<(ObjectRef, Bytes)> {
        let (codec, hashed) = (self.codec.clone(), content.clone());
        let hash = blocking(move || codec.hash(&hashed)).await;
        let name = Name::content(kind, generation, hash);
        let stored = self.seal(&name, content).await?;
        let object = ObjectRef {
            generation,
            hash,
            bytes: stored.len() as u64,
        };
        Ok((object, stored))
    }

    /// Writes a content-addressed object.
    pub(crate) async fn write(
        &self,
        kind: Kind,
        generation: u64,
        content: Bytes,
    ) -> Result<ObjectRef> {
        let (object, stored) = self.prepare(kind, generation, content).await?;
        let name = object.name(kind).to_string();
        self.client.put(&name, stored).await?;
        Ok(object)
    }

    pub(crate) fn parse<T: DeserializeOwned>(&self, name: &Name, content: &[u8]) -> Result<T> {
        serde_json::from_slice(content).map_err(|_| self.client.damaged(name, "it is malformed"))
    }
}

/// Encodes metadata as JSON.
pub(crate) fn json(value: &impl Serialize) -> Result<Bytes> {
    let encoded = serde_json::to_vec(value).map(Bytes::from);
    encoded.map_err(|error| StoreError::Invalid(format!("cannot encode metadata: {error}")))
}
