//! The queue: a copy of the file in memory, which changes only after the file has.

use std::{
    collections::BTreeMap,
    fmt,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard},
};

use bytes::Bytes;
use quorate_env::unstable::{self as env, Locked as _};
use tokio::sync::{Notify, OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, oneshot, watch};

use crate::{
    Entry, OutboxError, OutboxStatus, Position,
    disk::{Change, Disk, Formats, Header},
    limits,
};

type Result<T> = std::result::Result<T, OutboxError>;

/// A durable queue of writes. Clones share it.
///
/// Every method that writes runs on tokio's blocking threads. If its future is dropped, the change
/// is either made completely or not at all.
#[derive(Clone)]
pub struct Queue(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    path: PathBuf,
    formats: Formats,
    /// The file, or the reason why it is not open. Its lock orders all changes.
    disk: Mutex<Result<Disk>>,
    state: Mutex<State>,
    /// The pushes that wait for the next fsync: one for each waiting caller.
    staged: Mutex<Vec<Push>>,
    pub(crate) changed: watch::Sender<()>,
    pub(crate) wake: Notify,
    pub(crate) settled: Arc<RwLock<()>>,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) header: Header,
    pub(crate) pending: BTreeMap<u64, Arc<Entry>>,
    decided: BTreeMap<u64, Arc<Entry>>,
    bytes: usize,
    pub(crate) receipt_bytes: usize,
    pub(crate) problem: Option<String>,
    pub(crate) closed: Option<OutboxError>,
    /// Whether a commit has failed, and may or may not be in the file.
    pub(crate) is_stale: bool,
    /// The number of the last write that may have been sent, while it has no receipt.
    pub(crate) in_doubt: Option<(u64, OwnedRwLockWriteGuard<()>)>,
}

struct Push {
    writes: Vec<(String, Bytes)>,
    reply: oneshot::Sender<Result<Vec<u64>>>,
}

impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Queue").field(&self.status()).finish()
    }
}

impl Queue {
    /// Opens the queue in the file `path`, or creates it. Reads all writes into memory.
    pub async fn open(path: impl Into<PathBuf>) -> Result<Self> {
        Self::open_with(path, Formats::All).await
    }

    /// As [`Self::open`], for a queue that writes only some `formats`.
    pub async fn open_with(path: impl Into<PathBuf>, formats: Formats) -> Result<Self> {
        let path = path.into();
        let file = path.clone();
        let (disk, content) = blocking(move || Disk::open(&file, random()?, formats)).await?;
        let (mut state, settled) = (State::default(), Arc::new(RwLock::new(())));
        state.apply(content);
        if state.header.history.is_some() {
            // The previous process may have sent one batch.
            let batch = state.header.decided.sequence + limits::BATCH_WRITES as u64;
            let guard = Arc::clone(&settled).write_owned().await;
            state.in_doubt = Some((batch.min(state.header.last.sequence), guard));
            state.settle();
        }
        Ok(Self(Arc::new(Shared {
            path,
            formats,
            disk: Mutex::new(Ok(disk)),
            state: Mutex::new(state),
            staged: Mutex::default(),
            changed: watch::Sender::new(()),
            wake: Notify::new(),
            settled,
        })))
    }

    /// Queues a write, and returns its id once it is durable. Concurrent pushes share an fsync.
    pub async fn push(&self, label: String, payload: Bytes) -> Result<u64> {
        Ok(self.push_all(vec![(label, payload)]).await?[0])
    }

    /// Queues all of these labels and payloads in order, or none, and returns their ids.
    pub async fn push_all(&self, writes: Vec<(String, Bytes)>) -> Result<Vec<u64>> {
        if let Some(size) = writes.iter().map(size).find(|it| *it > limits::WRITE_BYTES) {
            let limit = limits::WRITE_BYTES;
            let why = format!("it has {size} bytes, and the limit is {limit}; split it");
            return Err(OutboxError::Invalid(why));
        }
        let (reply, ids) = oneshot::channel();
        let is_first = {
            let mut staged = self.0.staged.locked();
            staged.push(Push { writes, reply });
            staged.len() == 1
        };
        if is_first {
            let queue = self.clone();
            tokio::task::spawn_blocking(move || queue.flush());
        }
        ids.await.unwrap_or(Err(OutboxError::Closed))
    }

    fn flush(self) {
        let mut disk = self.disk();
        let pushes = std::mem::take(&mut *self.0.staged.locked());
        let (mut change, mut bytes, outcomes) = {
            let state = self.state();
            (state.change(), state.bytes, state.decided.len())
        };
        let mut replies = Vec::new();
        for Push { writes, reply } in pushes {
            let pending = (change.header.last.sequence - change.header.decided.sequence) as usize;
            let after = bytes + writes.iter().map(size).sum::<usize>();
            let ids = if outcomes >= limits::OUTCOMES {
                Err(OutboxError::TooManyOutcomes)
            } else if pending + writes.len() > limits::PENDING || after > limits::BYTES {
                Err(OutboxError::Full)
            } else {
                bytes = after;
                random().map(|nonce| append(&mut change, writes, nonce))
            };
            replies.push((reply, ids));
        }
        let committed = self.commit(&mut disk, change);
        // A caller that has its reply may drop the queue and open the file again.
        drop(disk);
        drop(self);
        for (reply, ids) in replies {
            drop(reply.send(committed.clone().and(ids)));
        }
    }

    /// Returns the pending writes and the decided ones that have not been dismissed, by id.
    pub fn writes(&self) -> Vec<Arc<Entry>> {
        let state = self.state();
        let all = state.decided.values().chain(state.pending.values());
        all.cloned().collect()
    }

    /// Returns one write, unless it has been dismissed.
    pub fn get(&self, id: u64) -> Option<Arc<Entry>> {
        let state = self.state();
        state.pending.get(&id).or(state.decided.get(&id)).cloned()
    }

    /// Waits until a write has its receipt. Fails if the queue stops or closes first.
    pub async fn wait(&self, id: u64) -> Result<Arc<Entry>> {
        loop {
            let changed = self.changed();
            {
                let state = self.state();
                if !state.pending.contains_key(&id) {
                    let decided = state.decided.get(&id).cloned();
                    return decided.ok_or(OutboxError::Unknown(id));
                }
                let stopped = state.header.stopped.map(OutboxError::Stopped);
                stopped.or(state.closed.clone()).map_or(Ok(()), Err)?;
            }
            changed.await;
        }
    }

    /// Queues the label and the payload of a decided write again.
    pub async fn push_again(&self, id: u64) -> Result<u64> {
        let entry = self.get(id).ok_or(OutboxError::Unknown(id))?;
        entry.receipt.as_ref().ok_or(OutboxError::Pending(id))?;
        self.push(entry.label.clone(), entry.payload.clone()).await
    }

    /// Sends a skip in place of a pending write from now on. The write keeps its number and its
    /// chain, so the group decides between the skip and a copy that was sent earlier.
    pub async fn withdraw(&self, id: u64) -> Result<()> {
        let marked = self.update(move |state, change| {
            match state.pending.get(&id) {
                Some(entry) => change.put.push(Entry {
                    is_withdrawn: true,
                    ..Entry::clone(entry)
                }),
                None if state.decided.contains_key(&id) => {}
                None => return Err(OutboxError::Unknown(id)),
            }
            Ok(())
        });
        marked.await.map(|()| self.wake())
    }

    /// Removes a decided write. A write that is already gone is not an error.
    pub async fn dismiss(&self, id: u64) -> Result<()> {
        self.dismiss_all(vec![id]).await
    }

    /// Removes decided writes with one fsync. Removes none if one of them is pending.
    pub async fn dismiss_all(&self, ids: Vec<u64>) -> Result<()> {
        self.update(move |state, change| {
            if let Some(id) = ids.iter().find(|id| state.pending.contains_key(id)) {
                return Err(OutboxError::Pending(*id));
            }
            change.remove = ids;
            Ok(())
        })
        .await
    }

    /// Returns the queue's state.
    pub fn status(&self) -> OutboxStatus {
        let state = self.state();
        let closed = state.closed.as_ref().map(ToString::to_string);
        OutboxStatus {
            pending: state.pending.len(),
            stopped: state.header.stopped,
            problem: closed.or_else(|| state.problem.clone()),
        }
    }

    /// Returns the device's random id.
    pub fn device(&self) -> [u8; 16] {
        self.state().header.device
    }

    /// Returns the history to which the writes go, once it is known.
    pub fn history(&self) -> Option<String> {
        self.state().header.history.clone()
    }

    /// Returns a future that ends at the first change of the writes or the status after this call.
    pub fn changed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut changes = self.0.changed.subscribe();
        async move { changes.changed().await.unwrap_or_default() }
    }

    /// Waits until every write that may have been sent has a stored receipt, or the queue has
    /// stopped. No write is sent while the guard lives, so a state that was read from the group
    /// before then includes no pending write.
    pub async fn settled(&self) -> OwnedRwLockReadGuard<()> {
        Arc::clone(&self.0.settled).read_owned().await
    }

    /// Continues after a stop as a new device, in the history that the group has at the next
    /// contact. The pending writes are either sent as new ones or removed.
    pub async fn restart(&self, keep_pending: bool) -> Result<()> {
        self.update(move |state, change| {
            state.header.stopped.ok_or(OutboxError::NotStopped)?;
            change.header = Header {
                device: random()?,
                last_id: state.header.last_id,
                ..Header::default()
            };
            for entry in state.decided.values().chain(state.pending.values()) {
                let mut entry = Entry::clone(entry);
                if entry.receipt.is_some() {
                    entry.position.sequence = 0;
                } else if keep_pending {
                    entry.position.sequence = change.header.last.sequence + 1;
                    change.header.last = entry.position;
                } else {
                    change.remove.push(entry.id);
                    continue;
                }
                change.put.push(entry);
            }
            Ok(())
        })
        .await
    }

    /// Releases the file, for all clones, and ends [`Queue::run`].
    pub async fn close(&self) {
        let queue = self.clone();
        let closing = blocking(move || {
            *queue.0.disk.locked() = Err(OutboxError::Closed);
            queue.state().closed = Some(OutboxError::Closed);
            queue.0.changed.send_replace(());
            Ok(())
        });
        drop(closing.await);
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.locked()
    }

    /// Makes the change that `plan` describes durable, and then visible.
    pub(crate) async fn update(
        &self,
        plan: impl FnOnce(&State, &mut Change) -> Result<()> + Send + 'static,
    ) -> Result<()> {
        let queue = self.clone();
        blocking(move || {
            let mut disk = queue.disk();
            let mut change = queue.state().change();
            plan(&queue.state(), &mut change)?;
            queue.commit(&mut disk, change)
        })
        .await
    }

    fn commit(&self, disk: &mut Result<Disk>, change: Change) -> Result<()> {
        let committed = disk.as_ref().map_err(Clone::clone)?.commit(&change);
        match &committed {
            Ok(()) => self.state().apply(change),
            // The file may or may not have the change, so the copy in memory is no basis for more.
            Err(error) => {
                *disk = Err(error.clone());
                self.state().is_stale = true;
            }
        }
        self.0.changed.send_replace(());
        committed
    }

    /// Locks the file. After a failure, first tries to open it again, and reads its content anew.
    fn disk(&self) -> MutexGuard<'_, Result<Disk>> {
        let mut disk = self.0.disk.locked();
        if disk.as_ref().is_err_and(|it| *it != OutboxError::Closed) {
            *disk =
                Disk::open(&self.0.path, self.device(), self.0.formats).map(|(disk, content)| {
                    let mut state = self.state();
                    (state.pending, state.decided) = Default::default();
                    (state.bytes, state.receipt_bytes, state.is_stale) = (0, 0, false);
                    state.apply(content);
                    disk
                });
        }
        disk
    }
}

impl State {
    /// Returns true if no group can have seen a write of this queue.
    pub(crate) fn is_unused(&self) -> bool {
        self.in_doubt.is_none() && self.header.last_id == self.pending.len() as u64
    }

    fn change(&self) -> Change {
        Change {
            header: self.header.clone(),
            ..Change::default()
        }
    }

    fn apply(&mut self, change: Change) {
        self.header = change.header;
        for id in change.put.iter().map(|it| &it.id).chain(&change.remove) {
            if let Some(old) = self.pending.remove(id).or_else(|| self.decided.remove(id)) {
                self.bytes -= old.bytes();
                self.receipt_bytes -= old.receipt_bytes();
            }
        }
        for entry in change.put {
            self.bytes += entry.bytes();
            self.receipt_bytes += entry.receipt_bytes();
            match entry.receipt {
                Some(_) => self.decided.insert(entry.id, Arc::new(entry)),
                None => self.pending.insert(entry.id, Arc::new(entry)),
            };
        }
        self.settle();
    }

    fn settle(&mut self) {
        let Header {
            stopped, decided, ..
        } = self.header;
        self.in_doubt
            .take_if(|(sent, _)| stopped.is_some() || *sent <= decided.sequence);
    }
}

/// Adds writes to a change. The nonce tells equal writes of two copies of the file apart.
fn append(change: &mut Change, writes: Vec<(String, Bytes)>, nonce: [u8; 16]) -> Vec<u64> {
    let header = &mut change.header;
    let ids = writes.into_iter().map(|(label, payload)| {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&header.last.chain).update(&nonce);
        let hash = hasher.update(&payload).finalize();
        header.last_id += 1;
        header.last = Position {
            sequence: header.last.sequence + 1,
            chain: std::array::from_fn(|at| hash.as_bytes()[at]),
        };
        change.put.push(Entry {
            id: header.last_id,
            position: header.last,
            label,
            payload,
            receipt: None,
            is_withdrawn: false,
        });
        header.last_id
    });
    ids.collect()
}

fn size((label, payload): &(String, Bytes)) -> usize {
    label.len() + payload.len()
}

fn random() -> Result<[u8; 16]> {
    env::random_bytes().map_err(|error| OutboxError::Invalid(format!("no random numbers: {error}")))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        Err(_) => Err(OutboxError::Closed),
    }
}
