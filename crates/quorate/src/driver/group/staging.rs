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
use quorate_core::{Digest, GenesisId, SessionId};
use quorate_env::unstable as env;
use quorate_state::{staged, tree::Assembly};

use crate::limits::{STAGED_CHUNKS, STAGED_FILES, STAGED_SNAPSHOTS, UNSTAGED_RATE, UNSTAGED_TIME};

/// The staging files of one group.
#[derive(Debug)]
pub(in crate::driver) struct Staging {
    directory: PathBuf,
    /// The files of the current history, each with the share of its snapshot that it may hold.
    /// Those from before the restart come first.
    files: Vec<(PathBuf, f64)>,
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
            count: 0,
            writing: None,
        }
    }

    /// Takes over the files of a history from before the restart.
    pub(in crate::driver) fn take_over(&mut self, files: Vec<PathBuf>, staged: &[Assembly]) {
        let share = |(kept, all): (u64, u64)| kept as f64 / all.max(1) as f64;
        let shares = staged.iter().map(|it| share(it.items()));
        self.files = files.into_iter().zip(shares).collect();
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
        self.files.push((path.clone(), 1.0));
        let beyond = excess(self.files.iter().map(|(_, share)| *share));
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
    paths.sort();
    let prefix = prefix(genesis);
    let ours = |path: &PathBuf| {
        let name = path.file_name().and_then(|name| name.to_str());
        name.is_some_and(|name| name.starts_with(&prefix))
    };
    let mut found = Vec::new();
    for path in paths.into_iter().filter(ours) {
        match File::open(&path).and_then(|file| staged::read(genesis, &mut BufReader::new(file))) {
            Ok(Some(begun)) if begun.items().0 > 0 => found.push((path, begun)),
            _ => remove(&[path]),
        }
    }
    found
}

/// Returns how many of the files with these shares must go, oldest first.
fn excess(shares: impl DoubleEndedIterator<Item = f64> + ExactSizeIterator) -> usize {
    let (count, mut total) = (shares.len(), 0.0);
    let fits = |share: &f64| {
        total += share;
        total <= STAGED_SNAPSHOTS as f64
    };
    count - shares.rev().take(STAGED_FILES).take_while(fits).count()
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
        let excess = |count, share| excess(vec![share; count].into_iter());
        assert_eq!([excess(4, 1.0), excess(6, 1.0), excess(30, 0.1)], [0, 2, 0]);
        assert_eq!(excess(STAGED_FILES + 3, 0.0), 3);
    }

    #[test]
    fn only_the_first_seconds_of_a_fast_restore_are_not_staged() {
        let stages = |mib: u64, ms| is_worth_staging(mib << 20, Duration::from_millis(ms));
        assert!(stages(4, 0) && stages(40, 1_000) && stages(900, 2_001));
        assert!(!stages(9, 10) && !stages(100, 1_000));
    }
}
