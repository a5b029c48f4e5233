//! The free space of a data directory's volume, and the ballast file.
//!
//! Compaction frees space, but must first write a checkpoint and a log record. `DIR/ballast` holds
//! room for that where no other program can take it. The ballast is deleted when a write finds no
//! space, and created again when there is plenty of room. It holds no data.
//!
//! Deleting the ballast as soon as space is low would hand it to the program that is still filling
//! the volume.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, ErrorKind, Read, Write as _},
    path::{Path, PathBuf},
    time::Duration,
};

use quorate_core::membership::StuckReason;
use quorate_env::unstable as env;
use tokio::time::Instant;

use super::LOCK;
pub(crate) use crate::platform::Space;
use crate::platform::{self, allocate, private};

/// The name of the ballast file.
pub(super) const BALLAST: &str = "ballast";

/// The name that the file of a test write has for a moment.
const WRITE_TEST: &str = ".write-test";

/// The largest ballast: room for a blocked command of the largest size and for the checkpoint of a
/// small state. A volume under 64 MiB gives a sixteenth of its size.
const BALLAST_BYTES: u64 = 4 << 20;

/// Multiples of the ballast's size that must be free before the ballast is created.
const PLENTY: u64 = 4;

/// How long the ballast stays deleted. A quota does not show in the free space, so without this
/// delay the ballast would take the room back before the compaction could use it.
const RELEASED_FOR: Duration = Duration::from_secs(10);

/// Below this many free bytes, even single blocks such as the text of a lock file are given up.
const LAST_BLOCKS: u64 = 64 << 10;

/// The size of a simulated host's disk, which is either empty or full.
const SIMULATED_BYTES: u64 = 1 << 30;

/// The volume of one data directory.
#[derive(Debug)]
pub(crate) struct Volume {
    directory: PathBuf,
    /// When the ballast was last deleted, or could not be created.
    released_at: Option<Instant>,
}

impl Space {
    fn ballast_bytes(self) -> u64 {
        BALLAST_BYTES.min(self.total / 16)
    }
}

impl Volume {
    /// Manages the ballast of a data directory that this process has locked. Deletes the ballast
    /// if the volume is almost full, because recovery cannot retry a write.
    pub(crate) fn open(directory: &Path) -> Self {
        let mut volume = Self {
            directory: directory.to_owned(),
            released_at: None,
        };
        if space(directory).is_some_and(|space| space.free < space.ballast_bytes()) {
            volume.release();
        }
        volume
    }

    /// Creates the ballast if it is missing and there is room, then returns the free bytes.
    /// Returns `None` if the file system does not report its size. Blocks briefly.
    pub(crate) fn check(&mut self) -> Option<u64> {
        let found = space(&self.directory)?;
        let size = found.ballast_bytes();
        let path = self.directory.join(BALLAST);
        let waits = self
            .released_at
            .is_some_and(|at| at.elapsed() < RELEASED_FOR);
        let is_needless = env::is_simulated() || has_length(&path, size);
        if found.free < PLENTY * size || waits || is_needless {
            return Some(found.free);
        }
        if let Err(error) = create(&path, size) {
            tracing::debug!(target: "quorate::disk", %error, "cannot create the ballast");
            fs::remove_file(path).unwrap_or_default();
            self.released_at = Some(Instant::now());
        }
        space(&self.directory).map(|space| space.free)
    }

    /// Gives up the room that was kept for compaction.
    pub(crate) fn release(&mut self) {
        self.released_at = Some(Instant::now());
        delete_ballast(&self.directory);
        // A directory that an older version has filled has no ballast. The lock file's text is only
        // a process id for error messages, and its block is enough for the next log record.
        if is_exhausted(&self.directory) {
            let lock = OpenOptions::new()
                .write(true)
                .open(self.directory.join(LOCK));
            lock.and_then(|lock| lock.set_len(0)).unwrap_or_default();
        }
    }
}

/// Returns the space of the file system that holds `path`, if the file system reports it.
pub(crate) fn space(path: &Path) -> Option<Space> {
    let Some(host) = env::host() else {
        return platform::space(path);
    };
    let total = SIMULATED_BYTES;
    let free = if host.can_write() { total } else { 0 };
    Some(Space { total, free })
}

/// Deletes the ballast of a data directory. Returns true if there was one.
pub(crate) fn delete_ballast(directory: &Path) -> bool {
    let deleted = fs::remove_file(directory.join(BALLAST)).is_ok();
    if deleted {
        tracing::warn!(
            target: "quorate::disk", path = %directory.display(),
            "the volume is full: the ballast file is deleted to make room for compaction"
        );
    }
    deleted
}

/// Returns true if only the last few blocks are free on the file system that holds `path`.
pub(crate) fn is_exhausted(path: &Path) -> bool {
    space(path).is_some_and(|space| space.free < LAST_BLOCKS)
}

/// Writes and syncs one new block in `directory`. Returns the disk's fault, if it has one.
pub(crate) fn test_write(directory: &Path) -> Option<StuckReason> {
    if is_exhausted(directory) {
        return Some(StuckReason::FullDisk);
    }
    if env::is_simulated() {
        return None;
    }
    let path = directory.join(WRITE_TEST);
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true);
    let opened = private(&mut options).open(&path);
    let is_open = opened.is_ok();
    fs::remove_file(path).unwrap_or_default();
    let written = opened.and_then(|mut file| {
        file.write_all(&[0xff; 4096])?;
        platform::sync_all(&file)
    });
    match written.err()?.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Some(StuckReason::FullDisk),
        ErrorKind::ReadOnlyFilesystem => Some(StuckReason::Lagging),
        // A lack of file descriptors says nothing about the disk.
        _ => is_open.then_some(StuckReason::Lagging),
    }
}

fn has_length(path: &Path, length: u64) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.len() == length)
}

fn create(path: &Path, size: u64) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true);
    let mut file: File = private(&mut options).open(path)?;
    if allocate(&file, size).is_ok() {
        return Ok(());
    }
    io::copy(&mut io::repeat(0xff).take(size), &mut file).map(drop)
}
