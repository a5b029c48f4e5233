//! Staging files: received snapshot chunks on disk, so that a restarted peer resumes its catch-up.
//!
//! ```text
//! DIR/staging/GENESIS-SESSION-NUMBER    the chunks of one snapshot: see `quorate_state::staged`
//! ```
//!
//! A restore never waits for these files. A thread writes the chunks. If it falls behind or the
//! disk is full, chunks are dropped and fetched again when needed. [`quorate_state::StateHost`] has
//! the files deleted once the peer has caught up, by a snapshot or by the log.
//!
//! A restore that arrives as fast as a disk writes is not staged for its first seconds. Fetching
//! those chunks again after a crash takes no longer than that, and most restores end sooner.
//!
//! Rejected alternative: storing chunks as parts of a checkpoint. Each part needs a name, an fsync
//! and a catalog entry, and data that is verified on every read needs none of them.

use std::{
    fs::{self, File},
    io::{self, BufReader, BufWriter, Write},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use quorate_core::{Digest, GenesisId, GroupEvent, SessionId};
use quorate_env::unstable as env;
use quorate_state::{staged, tree::Assembly};

use crate::limits::{STAGED_CHUNKS, STAGED_FILES, STAGED_SNAPSHOTS, UNSTAGED_RATE, UNSTAGED_TIME};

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
    chunks: SyncSender<Bytes>,
    /// Tells the thread to delete its file, which it may create only after [`Staging::clear`] has
    /// deleted the others.
    over: Arc<AtomicBool>,
    began: Instant,
    /// The bytes of the chunks received since `began`.
    received: u64,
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
        self.count += 1;
        let name = format!("{}{session:016x}-{}", prefix(genesis), self.count);
        let path = self.directory.join(name);
        // An attempt that has received nothing has no file.
        self.files.retain(|(_, bytes)| *bytes > 0);
        let sizes = self.files.iter().map(|(_, bytes)| *bytes);
        let beyond = excess(sizes, self.snapshot_bytes);
        self.files.push((path.clone(), 0));
        let old = Vec::from_iter(self.files.drain(..beyond).map(|(path, _)| path));
        let (sender, chunks) = sync_channel(STAGED_CHUNKS);
        let over = Arc::new(AtomicBool::new(false));
        self.writing = Some(Writing {
            chunks: sender,
            over: Arc::clone(&over),
            began: Instant::now(),
            received: 0,
        });
        let header = staged::header(items, digest);
        let work = move || {
            remove(&old);
            if let Err(error) = write(&path, &header, &chunks) {
                let path = path.display();
                tracing::info!(
                    target: "quorate::disk", %path, %error,
                    "cannot stage chunks; a restart would fetch them again"
                );
            }
            if over.load(Ordering::Acquire) {
                remove(&[path]);
            }
        };
        // A blocking task that waits for chunks would stop the paused clock of a test for ever.
        match cfg!(test) {
            true => drop(std::thread::spawn(work)),
            false => drop(tokio::task::spawn_blocking(work)),
        }
    }

    /// Queues a new chunk for writing, unless the queue is full or the restore is fast.
    pub(in crate::driver) fn append(&mut self, chunk: Bytes) {
        let Some(writing) = &mut self.writing else {
            return;
        };
        writing.received += chunk.len() as u64;
        if is_worth_staging(writing.received, writing.began.elapsed()) {
            if let Some((_, bytes)) = self.files.last_mut() {
                *bytes += chunk.len() as u64;
            }
            // A dropped chunk is fetched again after a restart, if it is still needed.
            writing.chunks.try_send(chunk).unwrap_or_default();
        }
    }

    /// Deletes all files, because the peer has caught up or its checkpoint needs the space.
    pub(in crate::driver) fn clear(&mut self) {
        if let Some(writing) = self.writing.take() {
            writing.over.store(true, Ordering::Release);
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
    let Ok(entries) = fs::read_dir(directory) else {
        return Vec::new();
    };
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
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
        match File::open(&path).and_then(|file| staged::read(genesis, &mut BufReader::new(file))) {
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

fn prefix(genesis: GenesisId) -> String {
    format!("{genesis}-")
}

fn write(path: &Path, header: &[u8], chunks: &Receiver<Bytes>) -> io::Result<()> {
    // The file is created at the first chunk, so a catch-up that fetches nothing has no file.
    let Ok(first) = chunks.recv() else {
        return Ok(());
    };
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }
    let mut file = BufWriter::new(File::create_new(path)?);
    file.write_all(header)?;
    for chunk in std::iter::once(first).chain(chunks) {
        file.write_all(&staged::before(&chunk))?;
        file.write_all(&chunk)?;
        // Data that the OS has survives a killed process.
        file.flush()?;
    }
    Ok(())
}

/// Deletes files. A file that cannot be deleted is examined again at the next start.
fn remove(files: &[PathBuf]) {
    for path in files {
        fs::remove_file(path).unwrap_or_default();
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
    fn only_the_first_seconds_of_a_fast_restore_are_not_staged() {
        let stages = |mib: u64, ms| is_worth_staging(mib << 20, Duration::from_millis(ms));
        assert!(stages(4, 0) && stages(40, 1_000) && stages(900, 2_001));
        assert!(!stages(9, 10) && !stages(100, 1_000));
    }
}
