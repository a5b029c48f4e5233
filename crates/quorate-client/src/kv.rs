//! The map `kv`, whose keys and values are bytes.

use std::{fmt, str::FromStr, time::Duration};

use hyper::Method;
use quorate_api::{
    entry,
    limits::KEY,
    wire::{DeletedBody, MetadataBody, PageBody},
};

use crate::{
    client::{Client, body},
    error::Error,
    listing::Page,
    unstable::{
        answer::Answer,
        call::{parameter, segment},
    },
};

/// The map that `quorate put` and `/v1/kv` use. Created by [`Client::kv`].
///
/// A key has 1 to 8,187 bytes, of which a zero counts twice. A key and its value have a little less
/// than 1 MiB together. Reads are cancel-safe. A dropped write may still be applied.
#[derive(Clone, Debug)]
pub struct Kv {
    pub(crate) client: Client,
}

/// A key with its value, as a read found them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Vec<u8>,
    /// The revision of the last write, unless release 0.1.0 made that write.
    pub(crate) modified: Option<String>,
}

/// The result of [`Kv::list`].
#[derive(Clone, Debug)]
pub struct Listing {
    entries: Vec<Entry>,
    cursor: Cursor,
    is_exact: bool,
}

/// A position in the group's log. Its text form, `GENESIS/TERM/INDEX`, can be stored and parsed.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Cursor(pub(crate) String);

/// When a key is deleted without a further write. See also [`Lease::expiry`](crate::Lease::expiry).
#[derive(Clone, Debug)]
pub struct Expiry {
    pub(crate) ttl: Option<String>,
    pub(crate) lease: Option<String>,
}

impl Client {
    /// Returns the map `kv`. Sends no request.
    pub fn kv(&self) -> Kv {
        Kv {
            client: self.clone(),
        }
    }
}

impl Kv {
    /// Reads a key. Returns `None` if the key does not exist.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Entry>, Error> {
        let key = key.as_ref();
        let request = self.client.request(Method::GET, &path(key)?);
        match self.client.repeat(&request).await {
            Ok((answer, _)) => Ok(Some(Entry {
                key: key.to_vec(),
                modified: MetadataBody::from_headers(&answer.headers).modified,
                value: answer.body.into(),
            })),
            Err(error) if error.code() == Some("not_found") => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Writes a permanent key, and returns the position of the write.
    pub async fn put(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<Vec<u8>>,
    ) -> Result<Cursor, Error> {
        self.put_value(key.as_ref(), value.into(), "").await
    }

    /// Writes a key that is deleted at `expiry`, and returns the position of the write.
    ///
    /// # Errors
    /// [`ErrorKind::Lost`](crate::ErrorKind::Lost) if the lease has ended.
    pub async fn put_with(
        &self,
        key: impl AsRef<[u8]>,
        value: impl Into<Vec<u8>>,
        expiry: Expiry,
    ) -> Result<Cursor, Error> {
        let ttl = expiry.ttl.map(|ttl| parameter("ttl", ttl));
        let lease = expiry.lease.map(|lease| parameter("lease", lease));
        let query = ttl.or(lease).unwrap_or_default();
        self.put_value(key.as_ref(), value.into(), &query).await
    }

    /// Deletes a key, if it exists, and returns the position of the write.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<Cursor, Error> {
        let request = self.client.request(Method::DELETE, &path(key.as_ref())?);
        self.client.write(request, Cursor::of).await
    }

    /// Deletes all keys with a prefix atomically, and returns their number.
    ///
    /// # Errors
    /// [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) if the prefix is empty.
    pub async fn delete_prefix(&self, prefix: impl AsRef<[u8]>) -> Result<u64, Error> {
        let path = format!("/v1/kv?{}", parameter("prefix", checked(prefix.as_ref())?));
        let request = self.client.request(Method::DELETE, &path);
        self.client
            .write(request, |answer| Ok(body::<DeletedBody>(answer)?.deleted))
            .await
    }

    /// Reads all keys with a prefix into memory, ordered by their bytes.
    ///
    /// Each page of 1,000 keys or 1 MiB is one call. All pages show the state at
    /// [`Listing::cursor`], if [`Listing::is_exact`].
    pub async fn list(&self, prefix: impl AsRef<[u8]>) -> Result<Listing, Error> {
        let prefix = parameter("prefix", checked(prefix.as_ref())?);
        let path = format!("/v1/kv?metadata=true{prefix}");
        let request = self.client.request(Method::GET, &path);
        let (entries, cursor, is_exact) = self.client.listing(&request, page).await?;
        Ok(Listing {
            entries,
            cursor,
            is_exact,
        })
    }

    async fn put_value(&self, key: &[u8], value: Vec<u8>, query: &str) -> Result<Cursor, Error> {
        let path = format!("{}?{query}", path(key)?);
        let (size, most) = (value.len(), entry::largest(key));
        if size > most {
            return Err(Error::invalid(format!(
                "the value has {size} bytes, and the limit for this key is {most}"
            )));
        }
        let mut request = self.client.request(Method::PUT, &path);
        request.body = value.into();
        self.client.write(request, Cursor::of).await
    }
}

fn page(answer: &Answer) -> Result<Page<Entry>, Error> {
    let page: PageBody = body(answer)?;
    let entries = page.items.into_iter().map(|item| {
        Ok(Entry {
            key: entry::key_from(item.key, item.key_base64)?,
            value: entry::decode("value", &item.value.unwrap_or_default())?,
            modified: item.metadata.and_then(|it| it.modified),
        })
    });
    let next = match (page.next.flatten(), page.next_base64) {
        (None, None) => None,
        (text, base64) => Some(entry::key_from(text, base64).map_err(Error::foreign)?),
    };
    let entries: Result<_, String> = entries.collect();
    Ok(Page {
        items: entries.map_err(Error::foreign)?,
        cursor: Cursor::of(answer)?,
        next,
        snapshot: page.snapshot,
    })
}

fn path(key: &[u8]) -> Result<String, Error> {
    match checked(key)? {
        [] => Err(Error::invalid("the key is empty")),
        key => Ok(format!("/v1/kv/{}", segment(key))),
    }
}

/// Refuses a key, a prefix or a name that no request can carry.
pub(crate) fn checked(key: &[u8]) -> Result<&[u8], Error> {
    match entry::key_bytes(key) {
        ..=KEY => Ok(key),
        size => Err(Error::invalid(format!(
            "the key takes {size} bytes, and the limit is {KEY}"
        ))),
    }
}

impl Entry {
    /// Returns the key.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// Returns the value.
    pub fn value(&self) -> &[u8] {
        &self.value
    }
}

impl Listing {
    /// Returns the keys and their values, in order.
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Returns the position of the listed state, for [`Kv::watch_after`].
    pub fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    /// Returns false if later pages may include writes after the cursor, which a watch then
    /// repeats. The cause is a peer before release 0.1.3, or a load balancer that changes the peer.
    pub fn is_exact(&self) -> bool {
        self.is_exact
    }
}

impl Expiry {
    /// Deletes the key this long after the write. The time is rounded up to milliseconds, and must
    /// be more than zero and at most 3,650 days.
    pub fn ttl(ttl: Duration) -> Self {
        let ttl = Some(millis(ttl));
        Self { ttl, lease: None }
    }
}

/// Formats a time for a request, rounded up to milliseconds.
pub(crate) fn millis(time: Duration) -> String {
    format!("{}ms", time.as_nanos().div_ceil(1_000_000))
}

impl Cursor {
    pub(crate) fn of(answer: &Answer) -> Result<Self, Error> {
        Self::from_peer(answer.cursor())
    }

    pub(crate) fn from_peer(text: Option<&str>) -> Result<Self, Error> {
        let cursor = text.and_then(|text| text.parse().ok());
        cursor.ok_or_else(|| Error::foreign("it has no valid cursor"))
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl FromStr for Cursor {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let is_id = |id: &str| id.len() == 32 && id.bytes().all(|it| it.is_ascii_hexdigit());
        if let [genesis, term, index] = text.split('/').collect::<Vec<_>>()[..]
            && is_id(genesis)
            && let (Ok(term), Ok(index)) = (term.parse::<u64>(), index.parse::<u64>())
        {
            return Ok(Self(format!(
                "{}/{term}/{index}",
                genesis.to_ascii_lowercase()
            )));
        }
        Err(Error::invalid(
            "expected a cursor of the form GENESIS/TERM/INDEX",
        ))
    }
}
