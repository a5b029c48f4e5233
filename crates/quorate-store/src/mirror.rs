//! Writes the superblock's two copies, one after the other.
//!
//! At least one copy on the disk is always intact and synced, because the second copy is not
//! written until the first is synced. This must also hold after a process crash, when a copy may be
//! readable from the page cache without being on the disk. [`first_to_write`] therefore preserves
//! the copy that is certainly synced:
//!
//! * If the versions differ, it is the older one, because the newer version was only started once
//!   both copies held the older.
//! * If they are equal, it is the copy that was written first, which the superblock records.
//!
//! Losing the newer of two versions is harmless: it was in only one copy, so it was never reported
//! durable.

use std::cmp::Ordering;

use bytes::Bytes;
use quorate_core::{Canary, Planted};

use crate::{
    file::{Awaited, FileError, FileId, FileOp, FileOpId, FileRequest, FileResult, Requests},
    superblock::Superblock,
};

/// The files of the two copies, by the order of [`crate::superblock::NAMES`].
pub(crate) const FILES: [FileId; 2] = [FileId(0), FileId(1)];

/// The writer of the two copies.
#[derive(Debug)]
pub(crate) struct Mirror {
    /// The latest version whose write has started.
    version: u64,
    /// Which copy is written first.
    first: usize,
    /// The seal's segment in that version.
    sealed_segment: u64,
    rewrite: Option<Rewrite>,
    planted: Planted,
}

#[derive(Debug)]
struct Rewrite {
    bytes: Bytes,
    second: bool,
    awaited: Awaited,
    /// The id of the sync request.
    sync: FileOpId,
    /// Whether there was no space for the copy that is being written.
    short: bool,
}

/// Compares the two copies read at a start. Returns the index of the copy to use, and the index of
/// the copy to overwrite first.
pub(crate) fn first_to_write(copies: [Option<&Superblock>; 2]) -> Option<(usize, usize)> {
    match copies {
        [None, None] => None,
        [Some(_), None] => Some((0, 1)),
        [None, Some(_)] => Some((1, 0)),
        [Some(a), Some(b)] => Some(match a.version.cmp(&b.version) {
            Ordering::Greater => (0, 0),
            Ordering::Less => (1, 1),
            Ordering::Equal => (a.first, 1 - a.first),
        }),
    }
}

/// The effect of a file result on the superblock write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Progress {
    /// The result belongs to another request.
    Foreign,
    /// The rewrite is still in progress.
    Writing,
    /// Both copies hold the version last started.
    Durable,
    /// Writing or syncing a copy failed.
    Failed,
}

impl Mirror {
    /// Continues after `version`, writing copy `first` before the other.
    pub(crate) fn new(version: u64, first: usize, planted: Planted) -> Self {
        Self {
            planted,
            version,
            first,
            sealed_segment: 0,
            rewrite: None,
        }
    }

    /// Returns the version that the next rewrite will carry.
    pub(crate) fn next_version(&self) -> u64 {
        self.version.saturating_add(1)
    }

    /// Returns the version that both copies hold, given that a rewrite has finished.
    pub(crate) fn durable_version(&self) -> u64 {
        self.version - u64::from(self.rewrite.is_some())
    }

    /// Tells whether a rewrite is under way.
    pub(crate) fn is_busy(&self) -> bool {
        self.rewrite.is_some()
    }

    /// Returns the copy that is written first.
    pub(crate) fn first(&self) -> usize {
        self.first
    }

    /// Returns the segment of the seal in the version last started.
    pub(crate) fn sealed_segment(&self) -> u64 {
        self.sealed_segment
    }

    /// Returns true if writing a copy failed for lack of space.
    pub(crate) fn is_short_of_space(&self) -> bool {
        self.rewrite.as_ref().is_some_and(|rewrite| rewrite.short)
    }

    /// Starts to write a superblock of the next version to both copies.
    pub(crate) fn start(
        &mut self,
        superblock: &Superblock,
        requests: &mut Requests,
        out: &mut Vec<FileRequest>,
    ) {
        self.version = self.next_version();
        self.sealed_segment = superblock.seal.segment;
        self.rewrite = Some(self.write(superblock.encode(), false, requests, out));
    }

    /// Handles the result of a file request.
    pub(crate) fn completed(
        &mut self,
        id: FileOpId,
        result: &FileResult,
        requests: &mut Requests,
        out: &mut Vec<FileRequest>,
    ) -> Progress {
        let Some(rewrite) = &mut self.rewrite else {
            return Progress::Foreign;
        };
        let Some(last) = rewrite.awaited.note(id) else {
            return Progress::Foreign;
        };
        match result {
            Ok(_) => {}
            Err(FileError::NoSpace) if id < rewrite.sync => rewrite.short = true,
            Err(_) => return Progress::Failed,
        }
        if !last || rewrite.short {
            return Progress::Writing;
        }
        if rewrite.second || self.planted.has(Canary::OneSuperblockCopy) {
            self.rewrite = None;
            return Progress::Durable;
        }
        let bytes = rewrite.bytes.clone();
        self.rewrite = Some(self.write(bytes, true, requests, out));
        Progress::Writing
    }

    /// Retries the write of a copy that failed for lack of space.
    pub(crate) fn retry(&mut self, requests: &mut Requests, out: &mut Vec<FileRequest>) {
        if let Some(rewrite) = &self.rewrite
            && rewrite.short
            && rewrite.awaited.is_over()
        {
            let (bytes, second) = (rewrite.bytes.clone(), rewrite.second);
            self.rewrite = Some(self.write(bytes, second, requests, out));
        }
    }

    fn write(
        &self,
        bytes: Bytes,
        second: bool,
        requests: &mut Requests,
        out: &mut Vec<FileRequest>,
    ) -> Rewrite {
        let from = requests.next();
        let file = FILES[if second { 1 - self.first } else { self.first }];
        let write = FileOp::Write {
            file,
            offset: 0,
            bytes: bytes.clone(),
        };
        requests.push(out, write);
        let sync = requests.push(out, FileOp::Sync { file });
        Rewrite {
            bytes,
            second,
            awaited: Awaited::since(from, requests),
            sync,
            short: false,
        }
    }
}
