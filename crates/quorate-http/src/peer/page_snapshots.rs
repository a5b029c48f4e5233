//! The snapshots that are retained for the further pages of listings.
//!
//! A snapshot's id grants nothing: each page is authorized like any other request. The id is
//! random, so that a caller cannot guess its way to a state from before its rights began.
//!
//! A large page can take minutes on a thin link, and buffers hide when it arrives. Its snapshot
//! therefore stays for as long as the page needs at the least rate, or until the next is requested.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    time::Duration,
};

use quorate::{Position, Snapshot};
use quorate_api::limits::LEAST_RATE;
use quorate_env::unstable as env;
use tokio::time::{Instant, sleep};

use crate::{
    base::{
        consistency::Consistency,
        error::ApiError,
        limits::{PAGE_SNAPSHOT_IDLE, PAGE_SNAPSHOTS},
        params::{Params, gone},
    },
    peer::local_peer::LocalPeer,
};

/// The retained snapshots. A full table evicts the least recently used one.
#[derive(Debug)]
pub(crate) struct PageSnapshots<S = Snapshot>(Arc<Mutex<Table<S>>>);

#[derive(Debug)]
struct Table<S> {
    /// Ordered by their last use.
    entries: VecDeque<Entry<S>>,
    /// Whether a task expires the entries.
    is_swept: bool,
}

#[derive(Debug)]
struct Entry<S> {
    id: String,
    position: Position,
    snapshot: S,
    used: Instant,
    /// The pages whose successor has not been requested yet.
    open_pages: usize,
    /// The time that the largest page needs at the least rate.
    transfer_time: Duration,
}

impl<S> Entry<S> {
    /// Returns the time until the entry is idle.
    fn left(&self) -> Duration {
        let mut lifetime = PAGE_SNAPSHOT_IDLE;
        if self.open_pages > 0 {
            lifetime += self.transfer_time;
        }
        lifetime.saturating_sub(self.used.elapsed())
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
                    "this peer does not have the listing's snapshot: a peer keeps its last \
                     {PAGE_SNAPSHOTS}, each for {} s after a page",
                    PAGE_SNAPSHOT_IDLE.as_secs()
                ),
                "start the listing again",
            )),
        }
    }

    /// Retains the snapshot of a page that has a successor, and returns its id.
    pub(crate) fn retain(
        &self,
        peer: &LocalPeer,
        snapshot: Snapshot,
        read: Consistency,
    ) -> Option<String> {
        // Every response from a last known state reports its age, which only a new read learns.
        let position = peer.place(snapshot.cursor());
        let position = position.filter(|_| !matches!(read, Consistency::LastKnown))?;
        Some(self.insert(position, snapshot))
    }
}

impl<S: Clone + Send + 'static> PageSnapshots<S> {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new(Table {
            entries: VecDeque::new(),
            is_swept: false,
        })))
    }

    /// Gives a response of `bytes` the time to arrive, in case it is a page of the snapshot at
    /// `position`.
    pub(crate) fn allow_transfer(&self, position: Position, bytes: u64) {
        let mut table = locked(&self.0);
        let mut entries = table.entries.iter_mut();
        if let Some(entry) = entries.rfind(|entry| entry.position == position) {
            let needed = Duration::from_secs(bytes) / LEAST_RATE;
            entry.transfer_time = entry.transfer_time.max(needed);
        }
    }

    fn get(&self, id: &[u8]) -> Option<(Position, S)> {
        let mut table = locked(&self.0);
        let entry = table.touch(|it| it.id.as_bytes() == id)?;
        entry.open_pages = entry.open_pages.saturating_sub(1);
        Some((entry.position, entry.snapshot.clone()))
    }

    fn insert(&self, position: Position, snapshot: S) -> String {
        let mut table = locked(&self.0);
        if let Some(entry) = table.touch(|it| it.position == position) {
            entry.open_pages += 1;
            return entry.id.clone();
        }
        let id = data_encoding::HEXLOWER.encode(&env::secret()[..16]);
        table.entries.push_back(Entry {
            id: id.clone(),
            position,
            snapshot,
            used: Instant::now(),
            open_pages: 1,
            transfer_time: Duration::ZERO,
        });
        if table.entries.len() > PAGE_SNAPSHOTS {
            table.entries.pop_front();
        }
        if !std::mem::replace(&mut table.is_swept, true) {
            tokio::spawn(sweep(Arc::downgrade(&self.0)));
        }
        id
    }
}

impl<S> Table<S> {
    /// Finds an entry, and makes it the most recently used one.
    fn touch(&mut self, is_wanted: impl Fn(&Entry<S>) -> bool) -> Option<&mut Entry<S>> {
        let at = self.entries.iter().rposition(is_wanted)?;
        let mut entry = self.entries.remove(at)?;
        entry.used = Instant::now();
        self.entries.push_back(entry);
        self.entries.back_mut()
    }

    /// Drops the idle entries, and returns the time until the next check.
    fn expire(&mut self) -> Option<Duration> {
        self.entries.retain(|entry| !entry.left().is_zero());
        self.is_swept = !self.entries.is_empty();
        let soonest = self.entries.iter().map(Entry::left).min()?;
        Some(soonest.min(PAGE_SNAPSHOT_IDLE))
    }
}

/// Frees idle snapshots even if no further request arrives. Ends once the table is empty.
async fn sweep<S>(table: Weak<Mutex<Table<S>>>) {
    let expire = || table.upgrade().and_then(|table| locked(&table).expire());
    while let Some(time) = expire() {
        sleep(time).await;
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(index: usize) -> Position {
        format!("{}/1/{index}", "ab".repeat(16)).parse().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_table_evicts_the_least_recently_used_snapshot() {
        let table = PageSnapshots::new();
        let ids = Vec::from_iter((0..PAGE_SNAPSHOTS).map(|it| table.insert(at(it), it)));
        assert_eq!(table.insert(at(0), 0), ids[0]);
        table.insert(at(PAGE_SNAPSHOTS), PAGE_SNAPSHOTS);
        assert_eq!(table.get(ids[0].as_bytes()), Some((at(0), 0)));
        assert_eq!(table.get(ids[1].as_bytes()), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_outlasts_the_transfer_of_a_page_but_not_its_listing() {
        let table = PageSnapshots::new();
        let id = table.insert(at(1), ());
        table.allow_transfer(at(1), 1_000_000);
        sleep(Duration::from_secs(250)).await;
        assert!(table.get(id.as_bytes()).is_some());
        sleep(PAGE_SNAPSHOT_IDLE * 2).await;
        assert!(table.get(id.as_bytes()).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_snapshot_is_freed_without_a_request() {
        let (table, state) = (PageSnapshots::new(), Arc::new(()));
        for _ in 0..2 {
            let id = table.insert(at(1), Arc::clone(&state));
            for _ in 0..3 {
                sleep(PAGE_SNAPSHOT_IDLE / 2).await;
                assert!(table.get(id.as_bytes()).is_some());
            }
            sleep(PAGE_SNAPSHOT_IDLE * 2).await;
            assert_eq!(Arc::strong_count(&state), 1);
        }
    }
}
