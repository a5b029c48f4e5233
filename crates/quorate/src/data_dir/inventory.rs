//! The check that a running peer's files are still in its data directory.
//!
//! A write to a deleted file succeeds, and so does its fsync. The disk thread therefore looks for
//! the files by their names once a second.
//!
//! | Missing or replaced | Result |
//! |---|---|
//! | a segment, a superblock, or both identity files | The log fails for good. |
//! | files of checkpoints | The checkpoint task writes them again from the state. |
//!
//! The log is not written again in place, because the directory may have been moved, and two
//! directories would then hold one vote.
//!
//! Rejected alternative: notifications from the OS, which miss mounts and network file systems.

use std::{
    collections::VecDeque,
    fs,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicBool, Ordering},
    },
};

use quorate_env::unstable::{self as env, Locked as _};
use quorate_store::{FileError, FileOp, FileOpId, FileRequest, FileResult, segment_number};
use quorate_vault::unstable::Modified;
use tokio::{
    sync::{Notify, oneshot},
    time::Instant,
};

use super::{LOG, RealFiles, files::is_gone, identity};
use crate::limits::{INVENTORY_FILES, INVENTORY_INTERVAL, INVENTORY_VAULTS};

/// The start of the name of a directory in which `quorate up` has saved its state after a loss.
pub const RESCUED: &str = "rescued-";

/// The files of a running log, which refuse all requests once one of them is lost.
#[derive(Debug)]
pub(crate) struct Inventory {
    directory: PathBuf,
    files: RealFiles,
    /// The names of the segments, in the order of their next check.
    segments: VecDeque<String>,
    checked_at: Instant,
    watch: Arc<DirWatch>,
}

/// The part of an [`Inventory`] that other threads use.
#[derive(Debug, Default)]
pub(crate) struct DirWatch {
    is_lost: AtomicBool,
    /// The callers that wait for a check of all segments.
    requests: Mutex<Vec<oneshot::Sender<bool>>>,
    /// In the order of their next check.
    vaults: Mutex<VecDeque<WatchedVault>>,
}

#[derive(Debug)]
struct WatchedVault {
    path: PathBuf,
    changed: Weak<Notify>,
    modified: Option<Modified>,
    is_changing: bool,
}

impl Inventory {
    /// Lists the segments of a recovered log. Blocks.
    pub(crate) fn new(directory: &Path, files: RealFiles) -> std::io::Result<Self> {
        let entries = fs::read_dir(directory.join(LOG))?.flatten();
        let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
        Ok(Self {
            directory: directory.to_owned(),
            files,
            segments: names
                .filter(|name| segment_number(name).is_some())
                .collect(),
            checked_at: Instant::now(),
            watch: Arc::default(),
        })
    }

    pub(crate) fn watch(&self) -> &Arc<DirWatch> {
        &self.watch
    }

    /// As [`RealFiles::execute`].
    pub(crate) fn execute(&mut self, request: FileRequest) -> (FileOpId, FileResult) {
        // A name could now lead into another directory, and a closed file cannot be compared.
        if let FileOp::Open { .. } | FileOp::Remove { .. } | FileOp::Close { .. } = request.op
            && let Some(file) = self.files.find_lost()
        {
            self.lose(&file);
        }
        if self.watch.is_lost() {
            return (request.id, Err(FileError::NotFound));
        }
        let mut created = None;
        match &request.op {
            FileOp::Open { name, .. } if !self.segments.contains(name) => {
                created = Some(name.clone());
            }
            FileOp::Remove { name } => self.segments.retain(|segment| segment != name),
            _ => {}
        }
        let (id, result) = self.files.execute(request);
        match result {
            Ok(_) => self.segments.extend(created),
            // The loss must be known first, or it would be reported as a failed write.
            Err(_) => self.check_log(INVENTORY_FILES),
        }
        (id, result)
    }

    /// Checks the files if that is due or requested. Returns true if the check finds the log lost.
    pub(crate) fn update(&mut self) -> bool {
        let requests = std::mem::take(&mut *self.watch.requests.locked());
        if !requests.is_empty() {
            self.check_log(usize::MAX);
            for reply in requests {
                reply.send(self.watch.is_lost()).unwrap_or_default();
            }
            return self.watch.is_lost();
        }
        if self.watch.is_lost() || self.checked_at.elapsed() < INVENTORY_INTERVAL {
            return false;
        }
        self.checked_at = Instant::now();
        self.check_log(INVENTORY_FILES);
        // Real modification times would keep a simulation from repeating exactly.
        if !self.watch.is_lost() && !env::is_simulated() {
            self.watch.check_vaults();
        }
        self.watch.is_lost()
    }

    fn check_log(&mut self, segments: usize) {
        if let Some(file) = self
            .files
            .find_lost()
            .or_else(|| self.find_missing(segments))
        {
            self.lose(&file);
        }
    }

    fn find_missing(&mut self, segments: usize) -> Option<PathBuf> {
        let is_missing = |path: &PathBuf| path.metadata().is_err_and(|error| is_gone(&error));
        let [first, second] = identity::NAMES.map(|name| self.directory.join(name));
        if is_missing(&first) && is_missing(&second) {
            return Some(first);
        }
        let count = self.segments.len().min(segments);
        self.segments.rotate_left(count);
        let log = self.directory.join(LOG);
        let due = self.segments.iter().rev().take(count);
        due.map(|name| log.join(name)).find(is_missing)
    }

    fn lose(&self, file: &Path) {
        if !self.watch.is_lost.swap(true, Ordering::AcqRel) {
            tracing::error!(
                target: "quorate::disk", file = %file.display(),
                "a file of the data directory was deleted, moved or replaced; this peer has \
                 stopped serving its groups, and their states may now exist only in its memory"
            );
        }
    }
}

impl DirWatch {
    /// Returns true once the log has lost a file. The directory may then be another peer's.
    pub(crate) fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Acquire)
    }

    /// Makes the next [`Inventory::update`] check all segments, and reply whether the log is lost.
    pub(crate) fn request_check(&self, reply: oneshot::Sender<bool>) {
        self.requests.locked().push(reply);
    }

    /// Returns a signal for each time that files of a vault have come or gone. Dropping the signal
    /// ends the watch.
    pub(crate) fn watch_vault(&self, path: &Path) -> Arc<Notify> {
        let changed = Arc::default();
        self.vaults.locked().push_back(WatchedVault {
            path: path.to_owned(),
            changed: Arc::downgrade(&changed),
            modified: None,
            is_changing: false,
        });
        changed
    }

    fn check_vaults(&self) {
        let count = self.vaults.locked().len().min(INVENTORY_VAULTS);
        // Async tasks take the lock too, so it is not held while the disk works.
        let mut due = Vec::from_iter(self.vaults.locked().drain(..count));
        due.retain_mut(WatchedVault::check);
        self.vaults.locked().extend(due);
    }
}

impl WatchedVault {
    /// Signals a change once it is over, so that a repair does not race with `rm -r`. Returns false
    /// if the watch has ended.
    fn check(&mut self) -> bool {
        let Some(changed) = self.changed.upgrade() else {
            return false;
        };
        let modified = Modified::read(&self.path);
        let is_changing = self.modified.replace(modified) != Some(modified);
        if self.is_changing && !is_changing {
            changed.notify_one();
        }
        self.is_changing = is_changing;
        true
    }
}
