//! Watches of the map `kv`.

use quorate_api::{
    entry,
    wire::{ChangeEvent, RangeEvent},
};

use crate::{
    client::{Client, until_available},
    error::Error,
    kv::{Cursor, Kv, checked},
    unstable::{
        sse::Event,
        watcher::{KV_ROUTE, Watcher},
    },
};

/// A stream of changes, in log order. Created by [`Kv::watch`] and [`Kv::watch_after`].
///
/// If its peer fails or loses the quorum, the watch resumes on another peer, without a gap or a
/// duplicate.
#[derive(Debug)]
pub struct Watch {
    watcher: Watcher,
    cursor: Cursor,
}

/// One change of the map `kv`.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Change {
    /// A key was written.
    #[non_exhaustive]
    Put {
        /// The key.
        key: Vec<u8>,
        /// The new value.
        value: Vec<u8>,
    },
    /// A key was deleted.
    #[non_exhaustive]
    Delete {
        /// The key.
        key: Vec<u8>,
        /// Whether the key's TTL or lease has ended.
        expired: bool,
    },
    /// One write deleted too many keys to list them. The range may exceed the watched prefix.
    #[non_exhaustive]
    DeleteRange {
        /// The first key of the range, or `None` if it has no lower bound.
        start: Option<Vec<u8>>,
        /// The first key after the range, or `None` if it has no upper bound.
        end: Option<Vec<u8>>,
    },
    /// The peer has installed a snapshot. The following changes of the batch are the difference,
    /// without the states in between.
    Reset,
}

impl Kv {
    /// Watches the keys with a prefix. The watch delivers every write that starts after this call
    /// has returned, and may begin with earlier ones if its peer lags. Cancel-safe.
    pub async fn watch(&self, prefix: impl AsRef<[u8]>) -> Result<Watch, Error> {
        self.open_watch(prefix.as_ref(), None).await
    }

    /// Watches the keys with a prefix, starting after `cursor`. Cancel-safe.
    ///
    /// # Errors
    /// [`ErrorKind::CursorExpired`](crate::ErrorKind::CursorExpired) if the peer no longer has the
    /// changes after `cursor`, or has another history.
    pub async fn watch_after(
        &self,
        prefix: impl AsRef<[u8]>,
        cursor: &Cursor,
    ) -> Result<Watch, Error> {
        self.open_watch(prefix.as_ref(), Some(cursor)).await
    }

    async fn open_watch(&self, prefix: &[u8], after: Option<&Cursor>) -> Result<Watch, Error> {
        let watcher = self.client.watcher(KV_ROUTE, Some(prefix), after).await?;
        let cursor = Cursor::from_peer(watcher.cursor())?;
        Ok(Watch { watcher, cursor })
    }
}

impl Client {
    /// Opens a watch that never repeats a change.
    pub(crate) async fn watcher(
        &self,
        route: &str,
        prefix: Option<&[u8]>,
        after: Option<&Cursor>,
    ) -> Result<Watcher, Error> {
        let (prefix, selector) = (prefix.map(checked).transpose()?, &self.shared.selector);
        let open = || {
            let (prefix, from) = (prefix.map(<[u8]>::to_vec), after.map(Cursor::to_string));
            Watcher::open_route(selector.clone(), route, prefix, from)
        };
        let watcher = self.call(|deadline| until_available(deadline, open)).await;
        watcher.map(Watcher::without_repeats)
    }
}

impl Watch {
    /// Waits for the next write or transaction, and returns one or more changes. Cancel-safe.
    ///
    /// # Errors
    /// [`ErrorKind::Unavailable`](crate::ErrorKind::Unavailable) after 30 s without a peer that can
    /// resume the watch; the next call tries again.
    /// [`ErrorKind::CursorExpired`](crate::ErrorKind::CursorExpired) if the changes are gone, or
    /// if those of one write or of the difference to a snapshot take more than 64 MiB.
    pub async fn next(&mut self) -> Result<Vec<Change>, Error> {
        loop {
            let events = self.watcher.next_batch().await.map_err(Error::of)?;
            let mut changes = Vec::new();
            for event in &events {
                changes.extend(change(event).map_err(Error::foreign)?);
            }
            self.cursor = Cursor::from_peer(self.watcher.cursor())?;
            if !changes.is_empty() {
                return Ok(changes);
            }
        }
    }

    /// Returns the position up to which every change has been delivered, for [`Kv::watch_after`].
    pub fn cursor(&self) -> &Cursor {
        &self.cursor
    }
}

/// Returns `None` for a position, or for an event of a newer release.
fn change(event: &Event) -> Result<Option<Change>, String> {
    let invalid = |error: serde_json::Error| error.to_string();
    Ok(Some(match event.kind.as_str() {
        "put" | "delete" => {
            let data: ChangeEvent = serde_json::from_str(&event.data).map_err(invalid)?;
            let key = entry::key_from(data.key, data.key_base64)?;
            match data.value {
                Some(value) => Change::Put {
                    key,
                    value: entry::decode("value", &value)?,
                },
                None => Change::Delete {
                    key,
                    expired: data.expired == Some(true),
                },
            }
        }
        "delete_range" => {
            let data: RangeEvent = serde_json::from_str(&event.data).map_err(invalid)?;
            let bound = |text: Option<String>, base64: Option<String>| match (text, base64) {
                (None, None) => Ok(None),
                (text, base64) => entry::key_from(text, base64).map(Some),
            };
            Change::DeleteRange {
                start: bound(data.start, data.start_base64)?,
                end: bound(data.end, data.end_base64)?,
            }
        }
        "reset" => Change::Reset,
        _ => return Ok(None),
    }))
}
