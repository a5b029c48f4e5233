//! Executes the store's file requests on the real file system.
//!
//! Requests run in order, on the one thread that owns the files. Only `SyncDirectory` makes names
//! durable, and only `Sync` makes contents durable. This module adds no fsync of its own, and never
//! retries.
//!
//! A long log can have more segments than a process may have open files, and recovery opens them
//! all. So only the most recently used files stay open, and the others are reopened by name on
//! demand. A file with unsynced writes is never closed this way, because a device error that the OS
//! has not reported yet would be lost.
//!
//! Running out of file descriptors is as temporary as a full disk. It is therefore reported as a
//! lack of space, which the store retries.

use std::{
    collections::BTreeMap,
    fs::{self, File, OpenOptions},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use quorate_env::unstable as env;
use quorate_store::{
    FileDone, FileError, FileId, FileOp, FileOpId, FileRequest, FileResult, Listed, Reading,
    limits::LONGEST_SEGMENT, segment_number, superblock,
};

use crate::{
    limits::OPEN_SEGMENTS,
    platform::{
        Directory, is_out_of_files, is_same_file, private, read_at, reserve, sync_data,
        write_all_at,
    },
};

/// The bytes at the start of a write that are read back to see whether the write is still there.
const PROBE_BYTES: usize = 32;

/// The files of one log directory.
#[derive(Debug)]
pub(crate) struct RealFiles {
    path: PathBuf,
    /// Always open, so that syncing the directory cannot fail for lack of a file descriptor.
    directory: Directory,
    files: BTreeMap<FileId, Known>,
    /// Counts uses, to find the least recently used file.
    uses: u64,
    /// The path and the error of the last failure. The store learns only the error's kind.
    failure: Option<(PathBuf, io::Error)>,
}

/// A file that the store has opened.
#[derive(Debug)]
struct Known {
    path: PathBuf,
    /// `None` while the file is closed to save a descriptor.
    file: Option<File>,
    used: u64,
    /// Whether it was written since it was last synced.
    unsynced: bool,
    /// The offset of the latest write, and that offset as of the previous check. A write after the
    /// file was overwritten must not hide the loss.
    written_at: Option<u64>,
    checked_at: Option<u64>,
}

impl RealFiles {
    /// Opens the log directory at `path`, which must exist.
    pub(crate) fn new(path: PathBuf) -> io::Result<Self> {
        Ok(Self {
            directory: Directory::open(&path)?,
            path,
            files: BTreeMap::new(),
            uses: 0,
            failure: None,
        })
    }

    /// Executes one request, and returns its id and result. Blocks until the device has finished.
    pub(crate) fn execute(&mut self, request: FileRequest) -> (FileOpId, FileResult) {
        let FileRequest { id, op } = request;
        let result = self.carry_out(&op).map_err(|error| {
            let kind = kind_of(&error);
            if kind == FileError::Device {
                let file = self.subject(&op);
                tracing::error!(
                    target: "quorate::disk", file = %file.display(), %error,
                    "a file operation failed"
                );
            }
            // After a failed open, later operations fail with `NotFound`. Keep the original error.
            if kind != FileError::NotFound || self.failure.is_none() {
                self.failure = Some((self.subject(&op), error));
            }
            kind
        });
        (id, result)
    }

    /// Takes the path and the error of the last failure, if the error is of this kind.
    pub(crate) fn take_failure(&mut self, kind: FileError) -> Option<(PathBuf, io::Error)> {
        let failure = self.failure.take();
        failure.filter(|(_, error)| kind_of(error) == kind)
    }

    /// Returns an open file that another program has deleted, moved, replaced or overwritten.
    pub(super) fn find_lost(&mut self) -> Option<PathBuf> {
        self.files.values_mut().find_map(|known| {
            let is_lost = known.is_lost().unwrap_or_else(|error| is_gone(&error));
            is_lost.then(|| known.path.clone())
        })
    }

    /// Returns the path of the file that `op` acts on, or else the path of the directory.
    fn subject(&self, op: &FileOp) -> PathBuf {
        match op {
            FileOp::Open { name, .. }
            | FileOp::Rename { from: name, .. }
            | FileOp::Remove { name } => self.path.join(name),
            FileOp::Read { file, .. }
            | FileOp::Write { file, .. }
            | FileOp::Sync { file }
            | FileOp::Reserve { file, .. }
            | FileOp::Truncate { file, .. } => {
                let known = self.files.get(file);
                known.map_or_else(|| self.path.clone(), |known| known.path.clone())
            }
            _ => self.path.clone(),
        }
    }

    fn carry_out(&mut self, op: &FileOp) -> io::Result<FileDone> {
        if let FileOp::Write { .. } | FileOp::Reserve { .. } = op {
            env::check_disk()?;
        }
        match op {
            FileOp::Open { file, name, create } => self.open(*file, name, *create)?,
            FileOp::Close { file } => {
                self.files.remove(file);
            }
            FileOp::Read {
                file,
                offset,
                length,
            } => {
                let file = self.use_file(*file)?.opened()?;
                return read_range(file, *offset, *length).map(FileDone::Read);
            }
            FileOp::Write {
                file,
                offset,
                bytes,
            } => self.use_file(*file)?.write(bytes, *offset)?,
            FileOp::Sync { file } => {
                let known = self.use_file(*file)?;
                sync_data(known.opened()?)?;
                known.unsynced = false;
            }
            FileOp::Reserve { file, length } => {
                let known = self.use_file(*file)?;
                if known.opened()?.metadata()?.len() < *length {
                    known.unsynced = true;
                    match env::is_simulated() {
                        true => known.opened()?.set_len(*length)?,
                        false => reserve(known.opened()?, &known.path, *length)?,
                    }
                }
            }
            FileOp::Truncate { file, length } => {
                let known = self.use_file(*file)?;
                known.unsynced = true;
                known.written_at = None;
                known.checked_at = None;
                known.opened()?.set_len(*length)?;
            }
            FileOp::Rename { from, to } => fs::rename(self.path(from)?, self.path(to)?)?,
            FileOp::Remove { name } => {
                let path = self.path(name)?;
                // The OS frees the space only once the file is closed.
                self.files.retain(|_, known| known.path != path);
                fs::remove_file(path)?;
            }
            FileOp::SyncDirectory => self.directory.sync()?,
            FileOp::List => return self.list().map(FileDone::Listed),
            other => return Err(io::Error::other(format!("unknown operation {other:?}"))),
        }
        Ok(FileDone::Done)
    }

    fn open(&mut self, id: FileId, name: &str, create: bool) -> io::Result<()> {
        let path = self.path(name)?;
        let file = open(&path, create)?;
        let known = Known {
            path,
            file: Some(file),
            used: 0,
            unsynced: create,
            written_at: None,
            checked_at: None,
        };
        self.files.insert(id, known);
        self.use_file(id).map(drop)
    }

    fn list(&self) -> io::Result<Vec<Listed>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            // Skip names that a log file cannot have.
            let Some(name) = entry.file_name().to_str().map(str::to_owned) else {
                continue;
            };
            if !is_plain(&name) {
                continue;
            }
            let ours = segment_number(&name).is_some() || superblock::NAMES.contains(&&*name);
            // Follows symbolic links.
            let metadata = match fs::metadata(entry.path()) {
                Ok(metadata) => metadata,
                Err(error) if ours => return Err(error),
                // A stray file may be a dangling link, or be gone already.
                Err(_) => continue,
            };
            if metadata.is_file() {
                let length = metadata.len();
                files.push(Listed { name, length });
            } else if ours {
                return Err(io::Error::other(format!("{name} is not a regular file")));
            }
        }
        files.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(files)
    }

    /// Returns a file that the store has opened, and reopens it if it was closed.
    fn use_file(&mut self, id: FileId) -> io::Result<&mut Known> {
        self.uses += 1;
        let known = self.files.get_mut(&id).ok_or(ErrorKind::NotFound)?;
        known.used = self.uses;
        if known.file.is_none() {
            known.file = Some(open(&known.path, false)?);
        }
        self.close_beyond(id);
        Ok(self.files.get_mut(&id).ok_or(ErrorKind::NotFound)?)
    }

    /// Closes the least recently used synced file, if too many files are open.
    fn close_beyond(&mut self, except: FileId) {
        let open = self.files.values().filter(|known| known.file.is_some());
        if open.count() <= OPEN_SEGMENTS {
            return;
        }
        let oldest = self
            .files
            .iter_mut()
            .filter(|(id, known)| **id != except && known.file.is_some() && !known.unsynced)
            .min_by_key(|(_, known)| known.used);
        if let Some((_, known)) = oldest {
            known.file = None;
        }
    }

    fn path(&self, name: &str) -> io::Result<PathBuf> {
        if is_plain(name) {
            Ok(self.path.join(name))
        } else {
            Err(io::Error::other(format!(
                "{name:?} is not a plain file name"
            )))
        }
    }
}

impl Known {
    fn write(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.unsynced = true;
        write_all_at(self.opened()?, bytes, offset)?;
        if !is_blank(bytes) {
            self.written_at = Some(offset);
        }
        Ok(())
    }

    fn is_lost(&mut self) -> io::Result<bool> {
        let Some(file) = &self.file else {
            return Ok(false);
        };
        if !is_same_file(&file.metadata()?, &self.path.metadata()?) {
            return Ok(true);
        }
        // `cp` overwrites a file in place. An older copy has zeros where the later records were.
        let earlier = std::mem::replace(&mut self.checked_at, self.written_at);
        for offset in earlier.into_iter().chain(self.written_at) {
            if is_blank(&read_range(file, offset, PROBE_BYTES as u64)?) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn opened(&self) -> io::Result<&File> {
        Ok(self.file.as_ref().ok_or(ErrorKind::NotFound)?)
    }
}

fn is_blank(bytes: &[u8]) -> bool {
    bytes.iter().take(PROBE_BYTES).all(|byte| *byte == 0)
}

/// Returns true if `error` proves that a file is gone. Any other error may pass.
pub(super) fn is_gone(error: &io::Error) -> bool {
    use ErrorKind::{NotADirectory, NotFound, StaleNetworkFileHandle};
    matches!(
        error.kind(),
        NotFound | NotADirectory | StaleNetworkFileHandle
    )
}

fn open(path: &Path, create: bool) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(create);
    private(&mut options).open(path)
}

/// Reads the part of a range that exists. Never allocates more than the file's size.
fn read_range(file: &File, offset: u64, length: u64) -> io::Result<Bytes> {
    let there = file.metadata()?.len().saturating_sub(offset);
    if length.min(there) > LONGEST_SEGMENT {
        return Err(io::Error::other(
            "the file is larger than the largest log segment",
        ));
    }
    let wanted = usize::try_from(length.min(there)).map_err(io::Error::other)?;
    let mut bytes = vec![0; wanted];
    let mut filled = 0;
    while filled < wanted {
        match read_at(file, &mut bytes[filled..], offset + filled as u64) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    bytes.truncate(filled);
    Ok(bytes.into())
}

/// Reads a segment as recovery does: unreadable sectors count as corrupt, and the rest is kept.
pub(super) fn read_segment(path: &Path) -> io::Result<Bytes> {
    let file = File::open(path)?;
    let mut reading = Reading::new(file.metadata()?.len());
    while let Some((offset, length)) = reading.wanted() {
        match read_range(&file, offset, length) {
            Ok(bytes) => reading.take(Ok(bytes)).map_err(io::Error::other)?,
            Err(error) => reading.take(Err(kind_of(&error))).map_err(|_| error)?,
        }
    }
    Ok(reading.finish())
}

fn is_plain(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    !name.is_empty() && name.bytes().all(plain)
}

fn kind_of(error: &io::Error) -> FileError {
    match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => FileError::NoSpace,
        _ if is_out_of_files(error) => FileError::NoSpace,
        ErrorKind::NotFound => FileError::NotFound,
        _ => FileError::Device,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn done(files: &mut RealFiles, op: FileOp) -> FileResult {
        let id = FileOpId(0);
        files.execute(FileRequest { id, op }).1
    }

    fn open_new(files: &mut RealFiles, number: u64) -> FileResult {
        let (file, name) = (FileId(number), format!("log-{number}"));
        let create = true;
        done(files, FileOp::Open { file, name, create })
    }

    #[test]
    fn only_so_many_files_are_open_and_all_can_be_used() {
        let directory = tempfile::tempdir().unwrap();
        let mut files = RealFiles::new(directory.path().to_owned()).unwrap();
        let many = OPEN_SEGMENTS as u64 * 3;
        for number in 0..many {
            let file = FileId(number);
            open_new(&mut files, number).unwrap();
            let bytes = Bytes::from(number.to_le_bytes().to_vec());
            let offset = 0;
            let write = FileOp::Write {
                file,
                offset,
                bytes,
            };
            done(&mut files, write).unwrap();
            done(&mut files, FileOp::Sync { file }).unwrap();
        }
        let open = files.files.values().filter(|known| known.file.is_some());
        assert!(open.count() <= OPEN_SEGMENTS);
        for number in 0..many {
            let read = FileOp::Read {
                file: FileId(number),
                offset: 0,
                length: u64::MAX,
            };
            let read = done(&mut files, read).unwrap();
            assert_eq!(read, FileDone::Read(number.to_le_bytes().to_vec().into()));
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_reservation_allocates_blocks() {
        let directory = tempfile::tempdir().unwrap();
        let mut files = RealFiles::new(directory.path().to_owned()).unwrap();
        open_new(&mut files, 1).unwrap();
        let (file, length) = (FileId(1), 1 << 20);
        done(&mut files, FileOp::Reserve { file, length }).unwrap();
        let metadata = fs::metadata(directory.path().join("log-1")).unwrap();
        assert_eq!(metadata.len(), length);
        // In units of 512 bytes, whatever the file system's own are.
        let taken = std::os::unix::fs::MetadataExt::blocks(&metadata) * 512;
        assert!(taken >= length, "{taken} bytes of {length} are taken");
    }

    #[test]
    fn a_file_that_is_not_synced_stays_open() {
        let directory = tempfile::tempdir().unwrap();
        let mut files = RealFiles::new(directory.path().to_owned()).unwrap();
        for number in 0..OPEN_SEGMENTS as u64 * 2 {
            open_new(&mut files, number).unwrap();
        }
        assert!(files.files.values().all(|known| known.file.is_some()));
    }

    #[test]
    fn names_that_are_not_plain_are_neither_listed_nor_touched() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["log-1", "notes.txt", ".hidden"] {
            fs::write(directory.path().join(name), name).unwrap();
        }
        fs::create_dir(directory.path().join("others")).unwrap();
        let mut files = RealFiles::new(directory.path().to_owned()).unwrap();
        let listed = done(&mut files, FileOp::List).unwrap();
        let (name, length) = ("log-1".to_owned(), 5);
        assert_eq!(listed, FileDone::Listed(vec![Listed { name, length }]));
        for name in ["../outside", "notes.txt", ""] {
            let name = name.to_owned();
            let removed = done(&mut files, FileOp::Remove { name });
            assert_eq!(removed, Err(FileError::Device));
        }
        assert!(directory.path().join("notes.txt").exists());
    }

    #[test]
    fn operations_on_an_unopened_file_fail_with_not_found() {
        let directory = tempfile::tempdir().unwrap();
        let mut files = RealFiles::new(directory.path().to_owned()).unwrap();
        let (file, offset, bytes) = (FileId(9), 0, Bytes::from_static(b"x"));
        for op in [
            FileOp::Write {
                file,
                offset,
                bytes,
            },
            FileOp::Sync { file },
        ] {
            assert_eq!(done(&mut files, op), Err(FileError::NotFound));
        }
    }

    #[test]
    #[cfg(unix)]
    fn a_link_counts_as_what_it_leads_to_and_a_directory_as_no_segment() {
        let directory = tempfile::tempdir().unwrap();
        let elsewhere = tempfile::tempdir().unwrap();
        fs::write(elsewhere.path().join("moved"), "12345").unwrap();
        let name = "log-0000000001".to_owned();
        let link = directory.path().join(&name);
        std::os::unix::fs::symlink(elsewhere.path().join("moved"), &link).unwrap();
        let mut files = RealFiles::new(directory.path().to_owned()).unwrap();
        let listed = done(&mut files, FileOp::List).unwrap();
        assert_eq!(listed, FileDone::Listed(vec![Listed { name, length: 5 }]));
        let second = directory.path().join("log-0000000002");
        fs::create_dir(&second).unwrap();
        assert_eq!(done(&mut files, FileOp::List), Err(FileError::Device));
        // Whoever asks why is told the file that could not be opened, not what came of that.
        let (file, name, create) = (FileId(2), "log-0000000002".to_owned(), false);
        let opened = done(&mut files, FileOp::Open { file, name, create });
        assert_eq!(opened, Err(FileError::Device));
        let synced = done(&mut files, FileOp::Sync { file });
        assert_eq!(synced, Err(FileError::NotFound));
        let (path, error) = files.take_failure(FileError::Device).unwrap();
        assert_eq!((path, error.kind()), (second, ErrorKind::IsADirectory));
    }

    #[test]
    fn a_removed_file_is_open_no_more() {
        let directory = tempfile::tempdir().unwrap();
        let mut files = RealFiles::new(directory.path().to_owned()).unwrap();
        open_new(&mut files, 5).unwrap();
        let name = "log-5".to_owned();
        done(&mut files, FileOp::Remove { name }).unwrap();
        assert!(files.files.is_empty());
    }

    #[test]
    fn a_missing_file_is_not_found() {
        let directory = tempfile::tempdir().unwrap();
        let mut files = RealFiles::new(directory.path().to_owned()).unwrap();
        let (file, name, create) = (FileId(7), "log-7".to_owned(), false);
        let opened = done(&mut files, FileOp::Open { file, name, create });
        assert_eq!(opened, Err(FileError::NotFound));
        let name = "log-7".to_owned();
        let removed = done(&mut files, FileOp::Remove { name });
        assert_eq!(removed, Err(FileError::NotFound));
    }
}
