//! Staging files: received snapshot chunks on disk, so that a restarted peer resumes its catch-up.
//!
//! ```text
//! DIR/staging/GENESIS-SESSION-NUMBER    the chunks of one snapshot: see `quorate_state::staged`
//! DIR/staging/GENESIS-SESSION-NUMBER.PART-HASH    a leading part of its checkpoint
//! ```
//!
//! A restore never waits for these files. A thread writes the chunks. If it falls behind or the
//! disk is full, chunks are dropped and fetched again when needed. [`quorate_state::StateHost`] has
//! the files deleted once the peer has caught up, by a snapshot or by the log.
//!
//! A restore that arrives as fast as a disk writes is not staged for its first seconds. Fetching
//! those chunks again after a crash takes no longer than that, and most restores end sooner.
//!
//! A restore that arrives in order also writes the parts of its checkpoint as it goes. While those
//! keep up with a fast link, they are [linked](parts) here and the chunks are not staged, so the
//! state is written only once. Parts alone would not do: they end at the first missing item, and a
//! thin link takes minutes for one.

mod parts;

use std::{
    fs::{self, File},
    io::{self, BufReader, BufWriter, Write},
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use quorate_core::{Digest, GenesisId, GroupEvent, SessionId};
use quorate_env::unstable as env;
use quorate_state::{staged, tree::Assembly, unstable::read_staged};

pub(in crate::driver) use self::parts::PreparedParts;
use crate::limits::{
    PARTS_LAG, PARTS_RATE, STAGED_CHUNKS, STAGED_FILES, STAGED_SNAPSHOTS, UNSTAGED_RATE,
    UNSTAGED_TIME,
};

/// The staging files of one group.
#[derive(Debug)]
pub(in crate::driver) struct Staging {
    directory: PathBuf,
    /// The files of the current history, the oldest first, each with about its size.
    files: Vec<(PathBuf, u64)>,
    /// The size of the latest snapshot.
    snapshot_bytes: u64,
    /// The number of files created so far, which makes their names unique.
    count: u64,
    /// The newest file, while it is being written.
    writing: Option<Writing>,
}

/// The driver's end of the thread that writes one file.
#[derive(Debug)]
struct Writing {
    queue: Arc<SyncSender<Record>>,
    shared: Arc<WriterState>,
    began: Instant,
    /// The bytes of the chunks received since `began`.
    received: u64,
    /// The bytes of the linked parts, and when they last grew.
    linked: u64,
    linked_at: Instant,
}

#[derive(Debug, Default)]
struct WriterState {
    /// Tells the thread to delete its file, which it may create only after [`Staging::clear`] has
    /// deleted the others.
    over: AtomicBool,
    /// The bytes of the parts that the thread has linked.
    linked: AtomicU64,
}

/// The queue of the thread that writes one file. A handle must not keep that thread running,
/// because a deleted file takes its space for as long as it is open.
#[derive(Clone, Debug)]
pub(in crate::driver) struct StagingQueue(Weak<SyncSender<Record>>);

#[derive(Debug)]
enum Record {
    Chunk(Bytes),
    Parts(PreparedParts),
}

impl StagingQueue {
    /// Queues parts to be linked. If the queue is full, the restore goes back to staging chunks.
    pub(in crate::driver) fn link(&self, parts: PreparedParts) {
        if let Some(queue) = self.0.upgrade() {
            queue.try_send(Record::Parts(parts)).unwrap_or_default();
        }
    }
}

impl Staging {
    /// Starts without any file; `directory` need not exist.
    pub(in crate::driver) fn new(directory: PathBuf) -> Self {
        Self {
            directory,
            files: Vec::new(),
            snapshot_bytes: 0,
            count: 0,
            writing: None,
        }
    }

    /// Takes over the files of a history from before the restart.
    pub(in crate::driver) fn take_over(&mut self, files: Vec<PathBuf>, staged: &[Assembly]) {
        let sizes = staged.iter().map(Assembly::bytes);
        self.files = files.into_iter().zip(sizes).collect();
    }

    /// Records the size of the snapshot whose file begins next.
    pub(in crate::driver) fn on_event(&mut self, event: &GroupEvent) {
        if let GroupEvent::RestoreStarted { bytes, .. } = event {
            self.snapshot_bytes = *bytes;
        }
    }

    /// Starts the file of another snapshot. The latest earlier files stay, up to
    /// [`STAGED_SNAPSHOTS`] whole snapshots, so that many short attempts add up.
    pub(in crate::driver) fn begin(
        &mut self,
        genesis: GenesisId,
        SessionId(session): SessionId,
        items: u64,
        digest: Digest,
    ) {
        // The writer waits for chunks, which no job of a simulated host may do.
        if env::is_simulated() {
            return;
        }
        self.count_links();
        self.count += 1;
        let name = format!("{}{session:016x}-{}", prefix(genesis), self.count);
        let path = self.directory.join(name);
        // An attempt that has received nothing has no file.
        self.files.retain(|(_, bytes)| *bytes > 0);
        let sizes = self.files.iter().map(|(_, bytes)| *bytes);
        let beyond = excess(sizes, self.snapshot_bytes);
        self.files.push((path.clone(), 0));
        let old = Vec::from_iter(self.files.drain(..beyond).map(|(path, _)| path));
        let (sender, records) = sync_channel(STAGED_CHUNKS);
        let (shared, began) = (Arc::<WriterState>::default(), Instant::now());
        self.writing = Some(Writing {
            queue: Arc::new(sender),
            shared: Arc::clone(&shared),
            began,
            received: 0,
            linked: 0,
            linked_at: began,
        });
        let header = staged::header(items, digest);
        let work = move || {
            remove(&old);
            if let Err(error) = write(&path, &header, &records, &shared.linked) {
                let path = path.display();
                tracing::info!(
                    target: "quorate::disk", %path, %error,
                    "cannot stage chunks; a restart would fetch them again"
                );
            }
            if shared.over.load(Ordering::Acquire) {
                remove(&[path]);
            }
        };
        // A blocking task that waits for chunks would stop the paused clock of a test for ever.
        match cfg!(test) {
            true => drop(std::thread::spawn(work)),
            false => drop(tokio::task::spawn_blocking(work)),
        }
    }

    /// Returns the queue of the newest file, while that is being written.
    pub(in crate::driver) fn queue(&self) -> Option<StagingQueue> {
        Some(StagingQueue(Arc::downgrade(&self.writing.as_ref()?.queue)))
    }

    /// Queues a new chunk for writing, unless the queue is full or a crash would lose little.
    pub(in crate::driver) fn append(&mut self, chunk: Bytes) {
        self.count_links();
        let Some((writing, (_, bytes))) = self.writing.as_mut().zip(self.files.last_mut()) else {
            return;
        };
        writing.received += chunk.len() as u64;
        let (received, elapsed) = (writing.received, writing.began.elapsed());
        let is_linking = writing.linked > 0 && writing.linked_at.elapsed() < PARTS_LAG;
        if is_linking && do_parts_keep_up(writing.linked, received, elapsed) {
            return;
        }
        if is_worth_staging(received, elapsed) {
            *bytes += chunk.len() as u64;
            // A dropped chunk is fetched again after a restart, if it is still needed.
            writing
                .queue
                .try_send(Record::Chunk(chunk))
                .unwrap_or_default();
        }
    }

    /// Adds the parts that were linked since the last call to the size of the newest file.
    fn count_links(&mut self) {
        if let Some((writing, (_, bytes))) = self.writing.as_mut().zip(self.files.last_mut()) {
            let linked = writing.shared.linked.load(Ordering::Relaxed);
            if linked > writing.linked {
                *bytes += linked - writing.linked;
                writing.linked = linked;
                writing.linked_at = Instant::now();
            }
        }
    }

    /// Deletes all files, because the peer has caught up or its checkpoint needs the space.
    pub(in crate::driver) fn clear(&mut self) {
        if let Some(writing) = self.writing.take() {
            writing.shared.over.store(true, Ordering::Release);
        }
        let files = Vec::from_iter(self.files.drain(..).map(|(path, _)| path));
        if !files.is_empty() {
            tokio::task::spawn_blocking(move || remove(&files));
        }
    }
}

/// Reads the staging files of a history, and deletes those without usable chunks.
///
/// Blocks, and costs as much as verifying the chunks did when they arrived.
pub(in crate::driver) fn load(directory: &Path, genesis: GenesisId) -> Vec<(PathBuf, Assembly)> {
    let links = parts::list(directory);
    let mut paths = Vec::from_iter(links.keys().cloned());
    // Newer leaves replace older ones, and a name does not tell the order of sessions.
    let modified = |path: &PathBuf| fs::metadata(path).and_then(|file| file.modified()).ok();
    paths.sort_by_cached_key(|path| (modified(path), path.clone()));
    let prefix = prefix(genesis);
    let ours = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str());
        name.is_some_and(|name| name.starts_with(&prefix))
    };
    let mut found = Vec::new();
    for path in paths.into_iter().filter(ours) {
        let mut parts = parts::read(&links[&path]);
        let read = |file| read_staged(genesis, &mut BufReader::new(file), &mut parts);
        match File::open(&path).and_then(read) {
            Ok(Some(begun)) if begun.bytes() > 0 => found.push((path, begun)),
            _ => remove(&[path]),
        }
    }
    found
}

/// Returns how many of the files with these sizes must go, oldest first, to leave room for the file
/// of a snapshot of `snapshot_bytes`.
fn excess(
    sizes: impl DoubleEndedIterator<Item = u64> + ExactSizeIterator,
    snapshot_bytes: u64,
) -> usize {
    let room = snapshot_bytes.saturating_mul(STAGED_SNAPSHOTS as u64 - 1);
    let (count, mut total) = (sizes.len(), 0);
    let fits = |size: &u64| {
        total += size;
        total <= room
    };
    count - sizes.rev().take(STAGED_FILES - 1).take_while(fits).count()
}

/// Returns false while a restore that has `received` these bytes is both fast and young.
fn is_worth_staging(received: u64, elapsed: Duration) -> bool {
    // The first chunks of any restore arrive in a burst, which says nothing about its rate.
    let elapsed = elapsed.max(UNSTAGED_TIME / 16);
    let is_fast = u128::from(received) * 1_000 > u128::from(UNSTAGED_RATE) * elapsed.as_millis();
    elapsed > UNSTAGED_TIME || !is_fast
}

/// Returns true if a restore is fast, and its `linked` bytes trail by at most [`PARTS_LAG`].
fn do_parts_keep_up(linked: u64, received: u64, elapsed: Duration) -> bool {
    let rate = u128::from(received) * 1_000 / elapsed.as_millis().max(1);
    let backlog = u128::from(received.saturating_sub(linked));
    rate >= u128::from(PARTS_RATE) && backlog * 1_000 <= rate * PARTS_LAG.as_millis()
}

fn prefix(genesis: GenesisId) -> String {
    format!("{genesis}-")
}

fn write(
    path: &Path,
    header: &[u8],
    records: &Receiver<Record>,
    linked: &AtomicU64,
) -> io::Result<()> {
    // The file is created at the first record, so a catch-up that fetches nothing has no file.
    let Ok(first) = records.recv() else {
        return Ok(());
    };
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }
    let mut file = BufWriter::new(File::create_new(path)?);
    file.write_all(header)?;
    let mut next_part = 0;
    for record in std::iter::once(first).chain(records) {
        match record {
            Record::Chunk(chunk) => {
                file.write_all(&staged::before(&chunk))?;
                file.write_all(&chunk)?;
            }
            // Parts after a gap are useless, and some file systems have no hard links.
            Record::Parts(parts) => {
                if parts.first == next_part
                    && let Ok(bytes) = parts.link(path)
                {
                    next_part += parts.files.len() as u64;
                    linked.fetch_add(bytes, Ordering::Relaxed);
                }
            }
        }
        // Data that the OS has survives a killed process.
        file.flush()?;
    }
    Ok(())
}

/// Deletes files of one directory with their links. A file that cannot be deleted is examined again
/// at the next start.
fn remove(files: &[PathBuf]) {
    let directory = files.first().and_then(|file| file.parent());
    let links = directory.map(parts::list).unwrap_or_default();
    for file in files {
        for path in links.get(file).into_iter().flatten().chain([file]) {
            fs::remove_file(path).unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_attempts_add_up_within_the_limits() {
        let excess = |count, size| excess(vec![size; count].into_iter(), 100);
        assert_eq!([excess(3, 100), excess(5, 100), excess(30, 10)], [0, 2, 0]);
        assert_eq!(excess(STAGED_FILES + 2, 0), 3);
    }

    #[test]
    fn parts_replace_chunks_only_while_they_keep_up_with_a_fast_link() {
        let keep_up = |linked: u64, received: u64, seconds| {
            do_parts_keep_up(linked << 20, received << 20, Duration::from_secs(seconds))
        };
        assert!(keep_up(180, 200, 10));
        assert!(!keep_up(179, 200, 10) && !keep_up(100, 100, 10));
    }

    #[test]
    fn only_the_first_seconds_of_a_fast_restore_are_not_staged() {
        let stages = |mib: u64, ms| is_worth_staging(mib << 20, Duration::from_millis(ms));
        assert!(stages(4, 0) && stages(40, 1_000) && stages(900, 2_001));
        assert!(!stages(9, 10) && !stages(100, 1_000));
    }
}
