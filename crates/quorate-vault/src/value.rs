//! Checkpoints of plain values, which are encoded as a whole.
//!
//! A state such as a number, a string or a setting has no structure to share between checkpoints,
//! and its owner should not have to invent one. The type only defines its encoding, and the vault
//! splits the bytes into parts of a fixed length.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::{
    checkpoint::{About, ListedCheckpoint},
    checkpointer::Checkpointer,
    create::Part,
    error::{CreateError, LatestError, RestoreError, Unusable},
    hash::Digest,
    latest::{Latest, Parts, Wanted},
    limits::VALUE_PART_BYTES,
    vault::Vault,
};

/// A value that is stored in a checkpoint as one byte string.
///
/// Restoring the written bytes must give an equal value. Invalid bytes must cause an error, never a
/// panic or an allocation beyond their size.
///
/// ```
/// use quorate_core::{Cursor, Index};
/// use quorate_vault::{About, Checkpointer, Wanted};
///
/// # async fn keep(directory: &std::path::Path) -> Result<(), Box<dyn std::error::Error>> {
/// let (mut vault, _) = Checkpointer::open_local(directory).await?;
/// let about = About {
///     identifier: Some("before the update".to_owned()),
///     fingerprint: "high score, version 1".to_owned(),
///     cursor: Cursor::ZERO,
///     commands: None,
///     items: 0,
///     state_bytes: 0,
///     digest: [0; 32],
///     created: chrono::Utc::now(),
/// };
/// vault.create_value(about, &Some(1_200_u64)).await?;
///
/// let wanted = Wanted {
///     fingerprint: "high score, version 1",
///     accept_older: false,
///     not_before: Index(0),
/// };
/// let latest = vault.vault().latest_value::<Option<u64>>(wanted).await?;
/// assert_eq!(latest.loaded.map(|(_, score)| score), Some(Some(1_200)));
/// # Ok(())
/// # }
/// # let directory = tempfile::tempdir().unwrap();
/// # let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
/// # runtime.block_on(keep(directory.path())).unwrap();
/// ```
pub trait Checkpoint: Sized {
    /// Encodes the value.
    fn checkpoint(&self) -> Vec<u8>;

    /// Decodes the bytes of [`Checkpoint::checkpoint`].
    ///
    /// # Errors
    /// The bytes do not encode a value of this type.
    fn restore(bytes: &[u8]) -> Result<Self, RestoreError>;
}

macro_rules! integers {
    ($($integer:ty),*) => {$(
        /// Little-endian, in its full width.
        impl Checkpoint for $integer {
            fn checkpoint(&self) -> Vec<u8> {
                self.to_le_bytes().to_vec()
            }

            fn restore(bytes: &[u8]) -> Result<Self, RestoreError> {
                let bytes = bytes.try_into().map_err(|_| RestoreError("wrong length"))?;
                Ok(Self::from_le_bytes(bytes))
            }
        }
    )*};
}

integers!(u8, u16, u32, u64, u128, i8, i16, i32, i64, i128);

/// Nothing is written.
impl Checkpoint for () {
    fn checkpoint(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(bytes: &[u8]) -> Result<Self, RestoreError> {
        if bytes.is_empty() {
            Ok(())
        } else {
            Err(RestoreError("expected no bytes"))
        }
    }
}

/// A wrapper for a value that is not stored. Restoring it gives `T::default()`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Stateless<T>(pub T);

impl<T: Default> Checkpoint for Stateless<T> {
    fn checkpoint(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(bytes: &[u8]) -> Result<Self, RestoreError> {
        <()>::restore(bytes).map(|()| Self(T::default()))
    }
}

impl Checkpoint for bool {
    fn checkpoint(&self) -> Vec<u8> {
        vec![u8::from(*self)]
    }

    fn restore(bytes: &[u8]) -> Result<Self, RestoreError> {
        match bytes {
            [0] => Ok(false),
            [1] => Ok(true),
            _ => Err(RestoreError("invalid boolean")),
        }
    }
}

impl Checkpoint for String {
    fn checkpoint(&self) -> Vec<u8> {
        self.as_bytes().to_vec()
    }

    fn restore(bytes: &[u8]) -> Result<Self, RestoreError> {
        let text = std::str::from_utf8(bytes);
        text.map(str::to_owned)
            .map_err(|_| RestoreError("invalid UTF-8"))
    }
}

impl Checkpoint for Vec<u8> {
    fn checkpoint(&self) -> Vec<u8> {
        self.clone()
    }

    fn restore(bytes: &[u8]) -> Result<Self, RestoreError> {
        Ok(bytes.to_vec())
    }
}

/// A byte that tells whether there is a value, and the value.
impl<T: Checkpoint> Checkpoint for Option<T> {
    fn checkpoint(&self) -> Vec<u8> {
        let Some(value) = self else {
            return vec![0];
        };
        let mut bytes = value.checkpoint();
        bytes.insert(0, 1);
        bytes
    }

    fn restore(bytes: &[u8]) -> Result<Self, RestoreError> {
        match bytes {
            [0] => Ok(None),
            [1, value @ ..] => T::restore(value).map(Some),
            _ => Err(RestoreError("invalid option tag")),
        }
    }
}

impl<T: Checkpoint> Checkpoint for Box<T> {
    fn checkpoint(&self) -> Vec<u8> {
        T::checkpoint(self)
    }

    fn restore(bytes: &[u8]) -> Result<Self, RestoreError> {
        T::restore(bytes).map(Self::new)
    }
}

impl Checkpointer {
    /// Writes a checkpoint of one value, and returns when it is durable.
    ///
    /// Overwrites the item count, size and digest in `about`.
    ///
    /// # Errors
    /// See [`CreateError`].
    pub async fn create_value<T: Checkpoint>(
        &mut self,
        mut about: About,
        value: &T,
    ) -> Result<ListedCheckpoint, CreateError> {
        let bytes = Bytes::from(value.checkpoint());
        about.items = 1;
        about.state_bytes = bytes.len() as u64;
        about.digest = Digest::of(&bytes).0;
        let starts = (0..bytes.len()).step_by(VALUE_PART_BYTES);
        let parts = starts.map(|start| {
            let end = bytes.len().min(start + VALUE_PART_BYTES);
            Part::of(bytes.slice(start..end))
        });
        self.create(about, parts, |_| ControlFlow::Continue(()))
            .await
    }
}

impl Vault {
    /// Loads the newest intact value that matches `wanted`, as [`Vault::latest`] does.
    ///
    /// # Errors
    /// See [`LatestError`].
    pub async fn latest_value<T: Checkpoint>(
        &self,
        wanted: Wanted<'_>,
    ) -> Result<Latest<T>, LatestError> {
        let load = |_: &ListedCheckpoint, mut parts: Parts| async move {
            let mut bytes = Vec::new();
            while let Some(part) = parts.next().await? {
                bytes.extend_from_slice(&part);
            }
            T::restore(&bytes).map_err(Unusable::content)
        };
        self.latest(wanted, load).await
    }
}
