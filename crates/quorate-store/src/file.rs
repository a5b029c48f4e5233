//! The file interface: the store's requests to the files of one directory, and their results.
//!
//! The store does no I/O. It emits [`FileRequest`]s, and a driver (a thread with real files,
//! [`crate::MemoryFiles`] or the simulator's disk) executes them and returns each result with the
//! request's id. The record format and recovery therefore run unchanged on real and simulated
//! disks, and a test can crash between any two requests.
//!
//! A driver must follow these rules:
//!
//! * It executes requests one at a time, in the order in which they were emitted. The store emits a
//!   write together with its sync, and a sync that overtook the write would not cover it. Results
//!   may be returned in any order, each exactly once.
//! * A failed request does not cancel later ones. The store ignores all results after the first
//!   fatal error.
//! * `Sync` returns once the file's content and length are durable, and `SyncDirectory` once the
//!   file names are. No other operation guarantees durability.
//!
//! The store chooses the id of each file that it opens, so requests that use the file need not wait
//! for the open. A trait with async methods was rejected: it would make the store depend on a
//! runtime, and would hide the points at which a crash matters.

use bytes::Bytes;

/// Matches a result to its request. A store never reuses an id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct FileOpId(pub u64);

/// An open file, numbered by the store.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct FileId(pub u64);

/// One operation on the files of the store's directory.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct FileRequest {
    /// The id to return with the result.
    pub id: FileOpId,
    /// The operation.
    pub op: FileOp,
}

/// An operation on the files of the store's directory.
///
/// File names contain only ASCII letters, digits and `-`, and no path separators.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum FileOp {
    /// Open a file for reading and writing. Ends in [`FileDone::Done`].
    Open {
        /// The id by which later operations refer to the file.
        file: FileId,
        /// The file's name.
        name: String,
        /// Whether to create a missing file. Otherwise a missing file is [`FileError::NotFound`].
        create: bool,
    },
    /// Close an open file. Ends in [`FileDone::Done`].
    Close {
        /// The file to close.
        file: FileId,
    },
    /// Read a range. The result is shorter if the file ends first. Ends in [`FileDone::Read`].
    Read {
        /// The file to read.
        file: FileId,
        /// The offset of the first byte.
        offset: u64,
        /// The maximum number of bytes.
        length: u64,
    },
    /// Write all of `bytes`, extending the file where needed. Ends in [`FileDone::Done`].
    Write {
        /// The file to write.
        file: FileId,
        /// The offset of the first byte; never beyond the end of the file.
        offset: u64,
        /// The data.
        bytes: Bytes,
    },
    /// Make a file's content and length durable (fsync). Ends in [`FileDone::Done`].
    Sync {
        /// The file to sync.
        file: FileId,
    },
    /// Preallocate: extend a shorter file with zeros to `length`. Ends in [`FileDone::Done`].
    ///
    /// Later writes to that range do not change the file's length, which makes their fsync cheaper.
    /// The blocks are allocated now if there is space and the file system supports it.
    Reserve {
        /// The file to extend.
        file: FileId,
        /// The minimum length, in bytes.
        length: u64,
    },
    /// Truncate a file to `length`. Ends in [`FileDone::Done`].
    Truncate {
        /// The file to truncate.
        file: FileId,
        /// The new length, at most the current one. All preallocated space is released.
        length: u64,
    },
    /// Rename a file atomically, replacing any file named `to`. Ends in [`FileDone::Done`].
    Rename {
        /// The current name.
        from: String,
        /// The new name.
        to: String,
    },
    /// Remove a file. Ends in [`FileDone::Done`].
    Remove {
        /// The file's name.
        name: String,
    },
    /// Make all file names durable (fsync the directory). Ends in [`FileDone::Done`].
    SyncDirectory,
    /// List all files. Ends in [`FileDone::Listed`].
    List,
}

/// The output of a successful operation.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum FileDone {
    /// The operation has no output.
    Done,
    /// The bytes read.
    Read(Bytes),
    /// The files of the directory, in any order.
    Listed(Vec<Listed>),
}

/// A file of the directory.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Listed {
    /// Its name.
    pub name: String,
    /// Its length in bytes.
    pub length: u64,
}

/// Why an operation failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileError {
    /// The device or the operating system reported an error.
    #[error("the device reported an error")]
    Device,
    /// No space or no quota is left.
    #[error("no space is left on the device")]
    NoSpace,
    /// There is no such file.
    #[error("there is no such file")]
    NotFound,
}

/// The result of one request.
pub type FileResult = Result<FileDone, FileError>;

/// Assigns consecutive ids to requests.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    next: u64,
}

impl Requests {
    /// Appends a request for `op` to `out` and returns its id.
    pub(crate) fn push(&mut self, out: &mut Vec<FileRequest>, op: FileOp) -> FileOpId {
        let id = FileOpId(self.next);
        self.next += 1;
        out.push(FileRequest { id, op });
        id
    }

    /// Returns the id that the next request will have.
    pub(crate) fn next(&self) -> u64 {
        self.next
    }
}

/// A run of consecutive requests whose results are all awaited.
#[derive(Debug)]
pub(crate) struct Awaited {
    from: u64,
    to: u64,
    missing: u64,
}

impl Awaited {
    /// Awaits the requests emitted since id `from`.
    pub(crate) fn since(from: u64, requests: &Requests) -> Self {
        Self {
            from,
            to: requests.next(),
            missing: requests.next() - from,
        }
    }

    /// Returns true once every result has arrived.
    pub(crate) fn is_over(&self) -> bool {
        self.missing == 0
    }

    /// Counts one result. Returns whether it was the last, or `None` if `id` is not awaited here.
    pub(crate) fn note(&mut self, id: FileOpId) -> Option<bool> {
        if !(self.from..self.to).contains(&id.0) {
            return None;
        }
        self.missing = self.missing.saturating_sub(1);
        Some(self.missing == 0)
    }
}
