//! Stores for tests: one that injects faults, and a real S3 server on loopback.

use std::{
    fmt, io,
    sync::{Arc, Mutex},
    time::Duration,
};

use async_trait::async_trait;
use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta,
    ObjectStore, ObjectStoreExt, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult,
    Result, path::Path,
};
use quorate_env::unstable::Locked as _;

use crate::{config::StoreConfig, hash::Hash};

/// The environment variable that holds the endpoint of an S3 server for tests.
pub const S3_VARIABLE: &str = "QUORATE_TEST_S3";

/// Returns a new, empty location on the S3 server that [`S3_VARIABLE`] names. Returns `None` if the
/// variable is not set or is not of the form `http://127.0.0.1:PORT`.
///
/// The server must have the bucket `quorate` and accept `test` as both keys.
pub fn s3(prefix: &str) -> Option<StoreConfig> {
    let endpoint = std::env::var(S3_VARIABLE).ok()?;
    endpoint
        .strip_prefix("http://127.0.0.1:")?
        .parse::<u16>()
        .ok()?;
    let unique = Hash::random().ok()?.to_string();
    let config = StoreConfig::parse(&format!("s3://quorate/{prefix}-{}", &unique[..12])).ok()?;
    let options = [
        ("aws_endpoint", endpoint.as_str()),
        ("aws_endpoint_url_s3", endpoint.as_str()),
        ("aws_region", "us-east-1"),
        ("aws_access_key_id", "test"),
        ("aws_secret_access_key", "test"),
    ];
    Some(
        options
            .iter()
            .fold(config, |config, it| config.option(it.0, it.1)),
    )
}

/// The faults of a [`FaultyStore`]. Build a value with `..Faults::default()`, which has none.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Faults {
    /// The probability that a request fails without an effect.
    pub errors: f64,
    /// The probability that a write or a delete takes effect and then fails.
    pub lost_replies: f64,
    /// The delay of every request.
    pub latency: Duration,
    /// The largest random delay that is added to the latency.
    pub jitter: Duration,
    /// All requests fail.
    pub offline: bool,
    /// Writes and deletes are denied.
    pub read_only: bool,
    /// Writes fail for lack of space.
    pub full: bool,
    /// Deletes are denied.
    pub deny_delete: bool,
    /// Listings are empty.
    pub empty_listings: bool,
    /// A create overwrites an existing object.
    pub ignore_create: bool,
    /// Writes fail once [`Counts::puts`] has reached this number.
    pub put_limit: Option<u64>,
}

/// The requests that a [`FaultyStore`] has passed on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Counts {
    /// Reads of an object or of its metadata.
    pub gets: u64,
    /// Writes.
    pub puts: u64,
    /// The bytes of all writes.
    pub put_bytes: u64,
    /// Listings.
    pub lists: u64,
    /// Deletes.
    pub deletes: u64,
}

#[derive(Debug)]
struct State {
    faults: Faults,
    counts: Counts,
    seed: u64,
    draws: u64,
}

impl State {
    /// Returns the next number between 0 and 1.
    fn draw(&mut self) -> f64 {
        self.draws += 1;
        let hash = Hash::of(&[self.seed.to_le_bytes(), self.draws.to_le_bytes()].concat());
        f64::from(u16::from_le_bytes([hash.0[0], hash.0[1]])) / 65536.0
    }
}

/// An object store that injects faults into the requests to another. The faults depend only on the
/// seed and the order of the requests.
#[derive(Clone, Debug)]
pub struct FaultyStore {
    inner: Arc<dyn ObjectStore>,
    state: Arc<Mutex<State>>,
}

impl FaultyStore {
    /// Wraps `inner`, at first without faults.
    pub fn new(inner: Arc<dyn ObjectStore>, seed: u64) -> Arc<Self> {
        let state = Arc::new(Mutex::new(State {
            faults: Faults::default(),
            counts: Counts::default(),
            seed,
            draws: 0,
        }));
        Arc::new(Self { inner, state })
    }

    /// Sets the faults of all later requests.
    pub fn set(&self, faults: Faults) {
        self.state.locked().faults = faults;
    }

    /// Returns the requests so far.
    pub fn counts(&self) -> Counts {
        self.state.locked().counts
    }

    /// Delays a request, and decides whether it fails.
    async fn admit(&self) -> Result<Faults> {
        let (faults, jitter, chance) = {
            let mut state = self.state.locked();
            (state.faults, state.draw(), state.draw())
        };
        let delay = faults.latency + faults.jitter.mul_f64(jitter);
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
        if faults.offline || chance < faults.errors {
            return Err(injected(io::ErrorKind::ConnectionRefused));
        }
        Ok(faults)
    }

    fn reply<T>(&self, faults: Faults, result: Result<T>) -> Result<T> {
        match self.state.locked().draw() < faults.lost_replies {
            true => Err(injected(io::ErrorKind::ConnectionReset)),
            false => result,
        }
    }

    async fn delete_one(self, path: Path) -> Result<Path> {
        let faults = self.admit().await?;
        if faults.read_only || faults.deny_delete {
            return Err(injected(io::ErrorKind::PermissionDenied));
        }
        self.state.locked().counts.deletes += 1;
        let deleted = self.inner.delete(&path).await;
        self.reply(faults, deleted.map(|()| path))
    }
}

fn injected(kind: io::ErrorKind) -> Error {
    Error::Generic {
        store: "faulty",
        source: Box::new(io::Error::from(kind)),
    }
}

impl fmt::Display for FaultyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Faulty({})", self.inner)
    }
}

#[async_trait]
impl ObjectStore for FaultyStore {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        mut options: PutOptions,
    ) -> Result<PutResult> {
        let faults = self.admit().await?;
        {
            let counts = &mut self.state.locked().counts;
            if faults.read_only {
                return Err(injected(io::ErrorKind::PermissionDenied));
            }
            if faults.full || faults.put_limit.is_some_and(|limit| counts.puts >= limit) {
                return Err(injected(io::ErrorKind::StorageFull));
            }
            counts.puts += 1;
            counts.put_bytes += payload.content_length() as u64;
        }
        if faults.ignore_create {
            options.mode = PutMode::Overwrite;
        }
        let put = self.inner.put_opts(path, payload, options).await;
        self.reply(faults, put)
    }

    async fn put_multipart_opts(
        &self,
        path: &Path,
        options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        self.admit().await?;
        self.inner.put_multipart_opts(path, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.admit().await?;
        self.state.locked().counts.gets += 1;
        self.inner.get_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.clone();
        paths
            .and_then(move |path| store.clone().delete_one(path))
            .boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let (store, prefix) = (self.clone(), prefix.cloned());
        let listing = async move {
            let faults = store.admit().await?;
            store.state.locked().counts.lists += 1;
            Ok::<_, Error>(match faults.empty_listings {
                true => stream::empty().boxed(),
                false => store.inner.list(prefix.as_ref()),
            })
        };
        stream::once(listing).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let faults = self.admit().await?;
        self.state.locked().counts.lists += 1;
        let mut listing = self.inner.list_with_delimiter(prefix).await?;
        if faults.empty_listings {
            listing.objects.clear();
            listing.common_prefixes.clear();
        }
        Ok(listing)
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.admit().await?;
        self.inner.copy_opts(from, to, options).await
    }
}
