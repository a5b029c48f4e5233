//! Reads of single keys. Linearizable ones gather in rounds, each with one read of the group.
//!
//! The driver looks up the keys of a round, and copies the small values. No request then holds a
//! snapshot, for which concurrent writes would have to copy the tree's nodes.
//!
//! Invariant: a round takes no key once it has begun, because its state could then be older than a
//! write that was acknowledged before that key's request.

use std::{
    collections::BTreeMap,
    mem,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use quorate::{
    Cursor, Group, ItemExpiry, ReadError, Revision, Snapshot,
    unstable::{self, Inspect},
};
use quorate_env::unstable::Locked as _;
use quorate_state::{
    View,
    collections::{self, Kind, MapView, Metadata, decode_value, lease},
    space,
    unstable::in_one_piece,
};
use tokio::{
    sync::{Notify, Semaphore},
    time::timeout,
};

use crate::{
    base::{
        blob::{Blob, KV},
        error::ApiError,
        limits::{ROUND_KEYS, ROUND_VALUE, ROUND_WAIT, TOKEN_POLL},
    },
    peer::local_peer::REVISIONS_VERSION,
};

/// A key's value, and what a response says about it.
#[derive(Debug)]
pub(crate) struct Stored {
    pub(crate) value: Bytes,
    pub(crate) tag: Option<Revision>,
    pub(crate) metadata: Metadata,
    pub(crate) expiry: Option<ItemExpiry>,
}

/// A key in the state at a cursor.
pub(crate) type Found = Result<(Cursor, Option<Stored>), ReadError>;

#[derive(Debug)]
pub(crate) struct KeyReads {
    group: Group,
    /// The rounds that have not begun, by their timeouts.
    gathering: Mutex<BTreeMap<Duration, Arc<Round>>>,
    /// Held by the round that is open.
    turn: Semaphore,
}

#[derive(Default, Debug)]
struct Round {
    slots: Mutex<Vec<Slot>>,
    outcome: OnceLock<Result<Cursor, ReadError>>,
    /// Notified at the outcome, and every [`TOKEN_POLL`] before it.
    progress: Notify,
}

#[derive(Default, Debug)]
struct Slot {
    /// The encoded key.
    key: Vec<u8>,
    stored: Option<Stored>,
    /// Present if the request must repeat the lookup, to get a large value or an error.
    state: Option<Snapshot>,
}

impl KeyReads {
    pub(crate) fn new(group: Group) -> Arc<Self> {
        Arc::new(Self {
            group,
            gathering: Mutex::default(),
            turn: Semaphore::new(1),
        })
    }

    /// Reads an encoded key linearizably. A long wait ends once `check` fails. Cancel-safe.
    pub(crate) async fn read(
        self: &Arc<Self>,
        key: Vec<u8>,
        timeout: Duration,
        check: impl Fn() -> Result<(), ApiError>,
    ) -> Result<Found, ApiError> {
        let (round, index) = self.join([key], timeout);
        let outcome = round.wait(check).await?;
        let slot = mem::take(&mut round.slots.locked()[index]);
        Ok(match slot.state {
            Some(state) => look_up(&state, &slot.key),
            None => outcome.map(|cursor| (cursor, slot.stored)),
        })
    }

    /// As [`Self::read`] for several keys, but has `None` for each that needs a read of its own.
    pub(crate) async fn read_small(
        self: &Arc<Self>,
        keys: Vec<Vec<u8>>,
        timeout: Duration,
        check: impl Fn() -> Result<(), ApiError>,
    ) -> Result<Vec<Option<Found>>, ApiError> {
        let count = keys.len();
        let (round, first) = self.join(keys, timeout);
        let outcome = round.wait(check).await?;
        let mut slots = round.slots.locked();
        let found = slots[first..][..count].iter_mut().map(|slot| {
            let is_small = slot.state.take().is_none();
            is_small.then(|| outcome.clone().map(|cursor| (cursor, slot.stored.take())))
        });
        Ok(found.collect())
    }

    /// Adds at least one key to a round. Returns that round, and the slot of the first key.
    fn join(
        self: &Arc<Self>,
        keys: impl IntoIterator<Item = Vec<u8>>,
        timeout: Duration,
    ) -> (Arc<Round>, usize) {
        let mut gathering = self.gathering.locked();
        let round = Arc::clone(gathering.entry(timeout).or_default());
        let mut slots = round.slots.locked();
        let index = slots.len();
        slots.extend(keys.into_iter().map(|key| Slot {
            key,
            ..Slot::default()
        }));
        if slots.len() >= ROUND_KEYS {
            gathering.remove(&timeout);
        }
        drop((slots, gathering));
        if index == 0 {
            tokio::spawn(Arc::clone(self).run(Arc::clone(&round), timeout));
        }
        (round, index)
    }

    async fn run(self: Arc<Self>, round: Arc<Round>, within: Duration) {
        let turn = timeout(ROUND_WAIT, self.turn.acquire()).await;
        self.close(&round, within);
        let mut reading = unstable::inspect(&self.group, round.clone()).timeout(within);
        let outcome = loop {
            match timeout(TOKEN_POLL, &mut reading).await {
                Ok(outcome) => break outcome,
                Err(_) => round.progress.notify_waiters(),
            }
        };
        drop(turn);
        round.outcome.get_or_init(|| outcome);
        round.progress.notify_waiters();
    }

    fn close(&self, round: &Arc<Round>, timeout: Duration) {
        let mut gathering = self.gathering.locked();
        if gathering
            .get(&timeout)
            .is_some_and(|open| Arc::ptr_eq(open, round))
        {
            gathering.remove(&timeout);
        }
    }
}

impl Round {
    async fn wait(
        &self,
        check: impl Fn() -> Result<(), ApiError>,
    ) -> Result<Result<Cursor, ReadError>, ApiError> {
        loop {
            let progress = self.progress.notified();
            if self.outcome.get().is_none() {
                progress.await;
            }
            match self.outcome.get() {
                Some(outcome) => return Ok(outcome.clone()),
                None => check()?,
            }
        }
    }
}

impl Inspect for Round {
    fn inspect(&self, state: &Snapshot) {
        let map = MapView::new(View::new(unstable::tree(state)), KV);
        for slot in &mut *self.slots.locked() {
            let found = match map.as_ref().and_then(|map| map.entry(&slot.key)) {
                Some((value, _)) if value.len() > ROUND_VALUE => None,
                Some((value, metadata)) => {
                    Some(decode(state, &slot.key, &in_one_piece(value), metadata))
                }
                None => Some(absent(state)),
            };
            match found {
                Some(Ok((_, stored))) => slot.stored = stored,
                _ => slot.state = Some(state.clone()),
            }
        }
    }
}

/// Reads an encoded key from `state`.
pub(crate) fn look_up(state: &Snapshot, key: &[u8]) -> Found {
    let map = MapView::new(View::new(unstable::tree(state)), KV);
    match map.and_then(|map| map.entry(key)) {
        Some((value, metadata)) => decode(state, key, &in_one_piece(value), metadata),
        None => absent(state),
    }
}

fn decode(state: &Snapshot, key: &[u8], value: &[u8], metadata: Metadata) -> Found {
    let tree = unstable::tree(state);
    let Blob(value) = decode_value(value).map_err(|error| ReadError::Decoding {
        reason: error.to_string(),
    })?;
    // Once revisions are recorded, every write replaces the zero of an older key.
    let unknown = || (space::machine_version(tree) >= REVISIONS_VERSION).then_some(Revision::ZERO);
    let expiry = metadata.lease.and_then(|_| {
        let item = [&collections::prefix(Kind::Map, KV)?, key].concat();
        lease::expiry_of(View::new(tree), &item)
    });
    let stored = Stored {
        value,
        tag: metadata.modified.or_else(unknown),
        metadata,
        expiry,
    };
    Ok((state.cursor(), Some(stored)))
}

/// Only a map has items under its name, so only a missing key needs the check of the kind.
fn absent(state: &Snapshot) -> Found {
    unstable::check_map(state, KV)?;
    Ok((state.cursor(), None))
}
