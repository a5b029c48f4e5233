//! The snapshots that listings and exports keep, and the limit on their memory.
//!
//! A snapshot's id grants nothing: each page is authorized like any other request. The id is
//! random, so that a caller cannot guess its way to a state from before its rights began.
//!
//! A large page can take minutes on a thin link, and buffers hide when it arrives. Its snapshot
//! therefore stays for as long as the page needs at the least rate, or until the next is requested.
//!
//! Each snapshot counts with the memory that it does not share with the next newer one. That weight
//! changes only with the table, so the request that adds a snapshot enforces the limit. The newest
//! snapshot does not count. It pins at most one copy of the state, and goes only if the peer's
//! memory is under pressure.

use std::{
    sync::{Arc, Mutex, Weak},
    time::Duration,
};

use quorate::{
    Position, Snapshot,
    unstable::{Memory, Pressure},
};
use quorate_api::limits::LEAST_RATE;
use quorate_env::unstable::{self as env, Locked as _};
use quorate_state::{Fork, unstable::weigh};
use tokio::{
    sync::Notify,
    task::yield_now,
    time::{Instant, sleep},
};

use crate::{
    base::{
        connection::Origin,
        consistency::Consistency,
        error::ApiError,
        limits::{LAST_PAGE_TIME, PAGE_SNAPSHOT_IDLE, PAGE_SNAPSHOTS, WEIGHED_NODES},
        params::{Params, gone},
    },
    peer::local_peer::LocalPeer,
};

/// The retained snapshots.
#[derive(Debug)]
pub(crate) struct PageSnapshots<S = Snapshot> {
    table: Arc<Mutex<Table<S>>>,
    /// The limit on the weights of all snapshots, in bytes, apart from spare memory.
    limit: usize,
    memory: Arc<Memory>,
    /// Keeps concurrent requests from weighing the same snapshots.
    weighing: tokio::sync::Mutex<()>,
}

/// An export's place in the table, which it gives up when this is dropped.
#[derive(Debug)]
pub(crate) struct ExportPin<S = Snapshot> {
    table: Arc<Mutex<Table<S>>>,
    id: String,
}

#[derive(Debug)]
struct Table<S> {
    /// Ordered by their cursors.
    entries: Vec<Entry<S>>,
    /// Whether a task expires the entries.
    is_swept: bool,
}

#[derive(Debug)]
struct Entry<S> {
    id: String,
    position: Position,
    snapshot: S,
    used: Instant,
    holder: Holder,
    /// The bytes that the snapshot does not share with the one at this position.
    weight: Option<(usize, Position)>,
}

#[derive(Debug)]
enum Holder {
    Listings(Listings),
    /// An export, with the signal that closes its connection.
    Export(Arc<Notify>),
}

/// The listings that share one snapshot.
#[derive(Debug, Default)]
struct Listings {
    /// The pages whose successor has not been requested yet.
    open_pages: usize,
    /// Whether any listing has requested its second page.
    is_continued: bool,
    /// The time that the largest page needs at the least rate.
    transfer_time: Duration,
}

impl<S> Entry<S> {
    fn is_expired(&self) -> bool {
        let lifetime = match &self.holder {
            Holder::Export(_) => return false,
            Holder::Listings(Listings { open_pages: 0, .. }) => LAST_PAGE_TIME,
            Holder::Listings(listings) => PAGE_SNAPSHOT_IDLE + listings.transfer_time,
        };
        self.used.elapsed() >= lifetime
    }

    /// Ranks the work that an eviction would waste. Clients repeat a listing by themselves.
    fn eviction_cost(&self) -> u8 {
        match &self.holder {
            Holder::Listings(Listings { open_pages: 0, .. }) => 0,
            Holder::Listings(listings) if !listings.is_continued => 1,
            Holder::Listings(_) => 2,
            Holder::Export(_) => 3,
        }
    }
}

impl PageSnapshots {
    /// Returns the snapshot that the parameter `snapshot` names, or else takes a new one.
    pub(crate) async fn read(
        &self,
        peer: &LocalPeer,
        params: &Params,
        read: Consistency,
    ) -> Result<Snapshot, ApiError> {
        let timeout = params.timeout()?;
        let Some(id) = params.non_empty("snapshot") else {
            return peer.read(read, timeout).await;
        };
        peer.check_participating()?;
        match self.get(id) {
            Some((at, snapshot)) if peer.place(at.cursor) == Some(at) => Ok(snapshot),
            _ => Err(gone(
                format!(
                    "this peer does not have the listing's snapshot: a peer keeps it for {} s \
                     after a page, unless its memory is short",
                    PAGE_SNAPSHOT_IDLE.as_secs()
                ),
                "start the listing again",
            )),
        }
    }

    /// Retains the snapshot of a page that has a successor, and returns its id.
    pub(crate) async fn retain(
        &self,
        peer: &LocalPeer,
        snapshot: Snapshot,
        read: Consistency,
    ) -> Option<String> {
        // Every response from a last known state reports its age, which only a new read learns.
        let position = peer.place(snapshot.cursor());
        let position = position.filter(|_| !matches!(read, Consistency::LastKnown))?;
        let id = self.insert_listing(position, snapshot);
        self.trim(unshared_bytes).await;
        Some(id)
    }

    /// Counts the snapshot of an export. An eviction closes the connection `origin`.
    pub(crate) async fn pin(
        &self,
        peer: &LocalPeer,
        snapshot: Snapshot,
        origin: Option<Origin>,
    ) -> Result<ExportPin, ApiError> {
        let position = Position::new(peer.joined()?.genesis, snapshot.cursor());
        let close = origin.map(|origin| Arc::clone(origin.close()));
        let pin = self.insert_export(position, snapshot, close.unwrap_or_default());
        self.trim(unshared_bytes).await;
        Ok(pin)
    }
}

async fn unshared_bytes(older: Snapshot, newer: Snapshot) -> usize {
    let mut step = weigh(
        &Fork::from(older).tree,
        Fork::from(newer).tree,
        WEIGHED_NODES,
    );
    loop {
        match step() {
            Some(bytes) => return bytes as usize,
            None => yield_now().await,
        }
    }
}

impl<S: Clone + Send + 'static> PageSnapshots<S> {
    pub(crate) fn new(limit: usize, memory: Arc<Memory>) -> Self {
        let table = Table {
            entries: Vec::new(),
            is_swept: false,
        };
        Self {
            table: Arc::new(Mutex::new(table)),
            limit,
            memory,
            weighing: tokio::sync::Mutex::new(()),
        }
    }

    /// Returns the weights of all snapshots, as last measured.
    pub(crate) fn bytes(&self) -> usize {
        self.table.locked().bytes()
    }

    /// Gives a response of `bytes` the time to arrive, in case it is a page of the snapshot at
    /// `position`.
    pub(crate) fn allow_transfer(&self, position: Position, bytes: u64) {
        for entry in &mut self.table.locked().entries {
            if let Holder::Listings(listings) = &mut entry.holder
                && entry.position == position
            {
                let needed = Duration::from_secs(bytes) / LEAST_RATE;
                listings.transfer_time = listings.transfer_time.max(needed);
            }
        }
    }

    fn get(&self, id: &[u8]) -> Option<(Position, S)> {
        let entries = &mut self.table.locked().entries;
        let entry = entries.iter_mut().find(|entry| entry.id.as_bytes() == id)?;
        let Holder::Listings(listings) = &mut entry.holder else {
            return None;
        };
        listings.open_pages = listings.open_pages.saturating_sub(1);
        listings.is_continued = true;
        entry.used = Instant::now();
        Some((entry.position, entry.snapshot.clone()))
    }

    fn insert_listing(&self, position: Position, snapshot: S) -> String {
        let mut table = self.table.locked();
        for entry in &mut table.entries {
            if let Holder::Listings(listings) = &mut entry.holder
                && entry.position == position
            {
                listings.open_pages += 1;
                entry.used = Instant::now();
                return entry.id.clone();
            }
        }
        self.start_sweep(&mut table);
        let listings = Listings {
            open_pages: 1,
            ..Listings::default()
        };
        table.insert(position, snapshot, Holder::Listings(listings))
    }

    fn insert_export(&self, position: Position, snapshot: S, close: Arc<Notify>) -> ExportPin<S> {
        let mut table = self.table.locked();
        self.start_sweep(&mut table);
        ExportPin {
            table: Arc::clone(&self.table),
            id: table.insert(position, snapshot, Holder::Export(close)),
        }
    }

    fn start_sweep(&self, table: &mut Table<S>) {
        if !std::mem::replace(&mut table.is_swept, true) {
            tokio::spawn(sweep(Arc::downgrade(&self.table), Arc::clone(&self.memory)));
        }
    }

    /// Evicts snapshots until the others fit the limit. `unshared` weighs a snapshot against a
    /// newer one. Cancel-safe: the next call goes on.
    async fn trim<F: Future<Output = usize>>(&self, unshared: impl Fn(S, S) -> F) {
        let _turn = self.weighing.lock().await;
        loop {
            let (id, successor, weighing) = {
                let mut table = self.table.locked();
                let Some([older, newer]) = table.unweighed() else {
                    if self.memory.fits(table.bytes(), self.limit)
                        && table.entries.len() <= PAGE_SNAPSHOTS
                    {
                        return;
                    }
                    table.evict();
                    continue;
                };
                let weighing = unshared(older.snapshot.clone(), newer.snapshot.clone());
                (older.id.clone(), newer.position, weighing)
            };
            let bytes = weighing.await;
            let entries = &mut self.table.locked().entries;
            if let Some(entry) = entries.iter_mut().find(|entry| entry.id == id) {
                entry.weight = Some((bytes, successor));
            }
        }
    }
}

impl<S> Table<S> {
    fn insert(&mut self, position: Position, snapshot: S, holder: Holder) -> String {
        let id = data_encoding::HEXLOWER.encode(&env::secret()[..16]);
        let entry = Entry {
            id: id.clone(),
            position,
            snapshot,
            used: Instant::now(),
            holder,
            weight: None,
        };
        let is_older = |other: &Entry<S>| other.position.cursor <= position.cursor;
        self.entries
            .insert(self.entries.partition_point(is_older), entry);
        id
    }

    fn bytes(&self) -> usize {
        let older = self.entries.iter().rev().skip(1);
        older
            .filter_map(|entry| entry.weight)
            .map(|(bytes, _)| bytes)
            .sum()
    }

    /// Returns an entry and its successor, if the entry was not weighed against that one.
    fn unweighed(&self) -> Option<&[Entry<S>]> {
        self.entries.windows(2).find(|pair| {
            let successor = pair[0].weight.map(|(_, successor)| successor);
            successor != Some(pair[1].position)
        })
    }

    /// Drops the least recently used of the snapshots whose loss costs least.
    fn evict(&mut self) {
        let entries = self.entries.iter().enumerate();
        let victim = entries.min_by_key(|(_, entry)| (entry.eviction_cost(), entry.used));
        if let Some((at, _)) = victim
            && let Holder::Export(close) = self.entries.remove(at).holder
        {
            tracing::warn!(
                target: "quorate::memory",
                "ended an export, because its snapshot takes too much memory; run one export at a \
                 time, or raise the peer's memory limit"
            );
            close.notify_one();
        }
    }

    /// Drops the idle entries, and those that `pressure` calls for. Returns false if none remains.
    fn expire(&mut self, pressure: Pressure) -> bool {
        self.entries.retain(|entry| !entry.is_expired());
        let may_go = |entry: &Entry<S>| match entry.holder {
            Holder::Listings(_) => pressure >= Pressure::High,
            Holder::Export(_) => pressure >= Pressure::Critical,
        };
        // Neighbouring snapshots share most of their memory, so dropping one would free little.
        let candidates = self.entries.iter().filter(|entry| may_go(entry)).count();
        (0..candidates.div_ceil(2)).for_each(|_| self.evict());
        self.is_swept = !self.entries.is_empty();
        self.is_swept
    }
}

impl<S> Drop for ExportPin<S> {
    fn drop(&mut self) {
        self.table
            .locked()
            .entries
            .retain(|entry| entry.id != self.id);
    }
}

/// Frees idle snapshots even if no further request arrives. Ends once the table is empty.
async fn sweep<S>(table: Weak<Mutex<Table<S>>>, memory: Arc<Memory>) {
    while table
        .upgrade()
        .is_some_and(|table| table.locked().expire(memory.pressure()))
    {
        sleep(memory.next_check()).await;
    }
}

#[cfg(test)]
mod tests;
