//! Reads the entries that the core has evicted from the log's files, on blocking threads.
//!
//! Readers never call the driver. They leave their positions and failures in [`EvictedLog`], and
//! the driver passes those to the core in the group's next turn.

use std::{
    fs,
    io::ErrorKind,
    path::PathBuf,
    sync::{
        Arc, Mutex, MutexGuard, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use quorate_core::{Cursor, Entries, Entry, GenesisId, Index, Term};
use quorate_env::unstable::Locked as _;
use quorate_store::unstable::{StoredEntries, StoredLog};
use tokio::{task::spawn_blocking, time::sleep};

use crate::limits::LOG_READ_BACKOFF;

/// One group's evicted entries and their readers. Clones share both.
#[derive(Clone, Debug, Default)]
pub(crate) struct EvictedLog(Arc<Mutex<Readers>>);

#[derive(Debug, Default)]
struct Readers {
    files: Option<Arc<LogFiles>>,
    /// For each reader, the index after which it still needs the files.
    positions: Vec<Weak<AtomicU64>>,
    /// The highest index after which a read has failed, until the driver takes it.
    failure: Option<(GenesisId, Index)>,
}

/// The files with a history's entries up to `upto`.
#[derive(Debug)]
pub(crate) struct LogFiles {
    pub(crate) directory: PathBuf,
    pub(crate) places: StoredLog,
    pub(crate) genesis: GenesisId,
    pub(crate) upto: Cursor,
}

/// A reader, which keeps the entries ahead of it on disk for as long as the log has space.
#[derive(Debug)]
pub(super) struct EvictedReader {
    log: EvictedLog,
    files: Arc<LogFiles>,
    position: Arc<AtomicU64>,
    /// The entries of the segment that was read last.
    cached: StoredEntries,
}

impl EvictedLog {
    /// Returns true if new readers find the entries up to `base`.
    pub(crate) fn reaches(&self, genesis: GenesisId, base: Cursor) -> bool {
        let files = &self.readers().files;
        files
            .as_ref()
            .is_some_and(|files| files.genesis == genesis && files.upto == base)
    }

    pub(crate) fn set_files(&self, files: LogFiles) {
        self.readers().files = Some(Arc::new(files));
    }

    /// Returns the lowest position of the readers.
    pub(crate) fn needed_after(&self) -> Option<Index> {
        let positions = &mut self.readers().positions;
        positions.retain(|position| position.strong_count() > 0);
        let live = positions.iter().filter_map(Weak::upgrade);
        live.map(|position| Index(position.load(Ordering::Relaxed)))
            .min()
    }

    pub(crate) fn take_failure(&self) -> Option<(GenesisId, Index)> {
        self.readers().failure.take()
    }

    /// Reads the evicted entries from `after` to the end of their segment.
    pub(crate) fn read_segment(
        &self,
        after: Index,
    ) -> impl Future<Output = Option<Entries>> + use<> {
        let reader = self.reader(after);
        async move {
            let mut reader = reader?;
            let (_, entries) = reader.read(after).await?;
            Some(entries.to_vec().into())
        }
    }

    pub(super) fn reader(&self, after: Index) -> Option<EvictedReader> {
        let mut readers = self.readers();
        let position = Arc::new(AtomicU64::new(after.0));
        readers.positions.push(Arc::downgrade(&position));
        Some(EvictedReader {
            log: self.clone(),
            files: readers.files.clone()?,
            position,
            cached: StoredEntries::default(),
        })
    }

    fn readers(&self) -> MutexGuard<'_, Readers> {
        self.0.locked()
    }
}

impl EvictedReader {
    /// Returns the term at `after` and some evicted entries that follow it. Cancel-safe.
    pub(super) async fn read(&mut self, after: Index) -> Option<(Term, &[Entry])> {
        let evicted = usize::try_from(self.files.upto.index.since(after)).ok();
        let evicted = evicted.filter(|count| *count > 0)?;
        self.position.store(after.0, Ordering::Relaxed);
        if self.cached.after(after).is_none() {
            self.cached = self.read_segment(after).await?;
        }
        let (term, entries) = self.cached.after(after)?;
        // Later entries of the segment may have been overwritten.
        Some((term, &entries[..evicted.min(entries.len())]))
    }

    async fn read_segment(&self, after: Index) -> Option<StoredEntries> {
        let mut backoff = LOG_READ_BACKOFF.start;
        let error = loop {
            let files = Arc::clone(&self.files);
            let read = move || {
                files
                    .places
                    .read(after, |name| fs::read(files.directory.join(name)))
            };
            match spawn_blocking(read).await.ok()? {
                Ok(Some(entries)) => return Some(entries),
                Ok(None) => break "a segment is damaged".to_owned(),
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    break "a segment was compacted or deleted".to_owned();
                }
                Err(error) if backoff >= LOG_READ_BACKOFF.end => break error.to_string(),
                // The process may be out of file descriptors.
                Err(_) => sleep(backoff).await,
            }
            backoff *= 2;
        };
        let path = self.files.directory.display();
        tracing::warn!(
            target: "quorate::disk::read", %path, after = after.0, error,
            "cannot read old log entries, which now count as compacted"
        );
        let failure = &mut self.log.readers().failure;
        *failure = (*failure).max(Some((self.files.genesis, after)));
        None
    }
}
