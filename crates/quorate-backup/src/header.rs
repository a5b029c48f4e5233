//! The header `backup.json`, which marks a location as a backup and recognizes its key.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    codec::Codec,
    config::StoreConfig,
    error::{Result, StoreError},
    hash::Hash,
    limits,
    name::Kind,
    objects::Client,
};

pub(crate) const HEADER: &str = "backup.json";
const FORMAT: u32 = 1;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Header {
    format: u32,
    /// A random id, from which the store's keys are derived.
    pub(crate) id: Hash,
    /// `None` in a plaintext store.
    key_check: Option<Hash>,
    /// Distinguishes a damaged header from a wrong key.
    checksum: Hash,
}

impl Header {
    fn new(format: u32, id: Hash, key_check: Option<Hash>) -> Self {
        let check = key_check.unwrap_or_default();
        Self {
            format,
            id,
            key_check,
            checksum: Hash::of(&[&format.to_le_bytes()[..], &id.0, &check.0].concat()),
        }
    }

    fn encode(&self) -> Bytes {
        // A struct of numbers and strings always serializes.
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    /// Reads the header. Returns `None` if the location holds no backup.
    ///
    /// A writer whose store is deleted can leave segments and parts there. They are useless without
    /// a journal, so they do not stop a caller that `creates` a new backup.
    pub(crate) async fn read(client: &Client, creates: bool) -> Result<Option<Self>> {
        let limit = limits::SMALL_BYTES as u64;
        let mut stored = client.get(HEADER, limit).await?;
        if stored.is_none() {
            let other = if creates { Kind::Floor } else { Kind::Part };
            if !client
                .has_any(&[Kind::Journal, Kind::Summary, other])
                .await?
            {
                return Ok(None);
            }
            // Another member may have created the store after the first request.
            stored = client.get(HEADER, limit).await?;
        }
        let stored = stored.ok_or_else(|| client.missing(HEADER))?;
        let header = serde_json::from_slice::<Self>(&stored).ok();
        let header = header.filter(|it| *it == Self::new(it.format, it.id, it.key_check));
        match header.ok_or_else(|| client.damaged(HEADER, "it is truncated or altered"))? {
            header if header.format != FORMAT => Err(StoreError::Format {
                object: client.label(HEADER),
                found: header.format,
            }),
            header if header.encode() != stored.trim_ascii_end() => {
                Err(client.damaged(HEADER, "it is altered"))
            }
            header => Ok(Some(header)),
        }
    }

    /// Creates the header, or reads the one that another member created first.
    pub(crate) async fn create(client: &Client, config: &StoreConfig) -> Result<Self> {
        let id = Hash::random()?;
        let header = Self::new(FORMAT, id, Codec::new(id, config.key.as_ref()).key_check());
        if client.create(HEADER, header.encode()).await? {
            return Ok(header);
        }
        let other = Self::read(client, true).await?;
        other.ok_or_else(|| client.missing(HEADER))
    }

    /// Checks that the store refuses a second create. The probe writes the header's own bytes, so
    /// it needs no right to delete and is harmless on a store that overwrites.
    pub(crate) async fn probe(&self, client: &Client) -> Result<()> {
        if client.refuses_create(HEADER, self.encode()).await? {
            return Ok(());
        }
        Err(StoreError::NoConditionalCreate(client.location()))
    }

    /// Returns the store's keys, if the configured key is the right one.
    pub(crate) fn unlock(&self, config: &StoreConfig) -> Result<Codec> {
        let codec = Codec::new(self.id, config.key.as_ref());
        let location = config.location().to_owned();
        match (self.key_check, codec.key_check()) {
            (stored, given) if stored == given => Ok(codec),
            (Some(_), Some(_)) => Err(StoreError::WrongKey(location)),
            (Some(_), None) => Err(StoreError::KeyRequired(location)),
            (None, _) => Err(StoreError::NotEncrypted(location)),
        }
    }
}
