//! The pending batch: the records that are being written to the log.
//!
//! A batch costs one write and one fsync. A new segment also needs its directory entry synced. If
//! there is no space, the whole batch is retried with the same bytes at the same offset, so a
//! partial write does not matter.

use bytes::Bytes;
use quorate_core::GroupId;

use crate::{
    file::{Awaited, FileError, FileOp, FileOpId, FileRequest, FileResult, Requests},
    record::Position,
    segment::{self, Change},
};

/// The bytes of a batch, and the changes that take effect once it is durable.
#[derive(Debug)]
pub(crate) struct WrittenBatch {
    /// Where the bytes go. At offset 0, `bytes` starts with the segment header.
    pub(crate) at: Position,
    pub(crate) bytes: Bytes,
    /// The length to preallocate, if this batch starts a new segment.
    pub(crate) rolled: Option<u64>,
    /// Planted bug: the batch is reported durable without a sync.
    pub(crate) lazy: bool,
    /// Planted bug: a failed sync counts as a success.
    pub(crate) swallows: bool,
    /// Planted bug: the directory entry of a new segment is never synced.
    pub(crate) unnamed: bool,
    pub(crate) sequence: u64,
    pub(crate) changes: Vec<(GroupId, Change)>,
}

/// A batch whose file requests are in flight.
#[derive(Debug)]
pub(crate) struct PendingBatch {
    pub(crate) batch: WrittenBatch,
    awaited: Awaited,
    /// The id of the sync request.
    sync: FileOpId,
    /// Whether the write failed for lack of space.
    short: bool,
}

/// The effect of a file result on the batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CompletedBatch {
    /// The result belongs to another request.
    Foreign,
    /// The batch is not durable yet: results are outstanding, or there was no space.
    Not,
    /// The batch is durable.
    Durable,
    /// A request failed, so it is unknown whether the batch is on the disk.
    Failed,
}

impl WrittenBatch {
    /// Returns where the next batch goes.
    pub(crate) fn end(&self) -> Position {
        Position {
            segment: self.at.segment,
            offset: self.at.offset + self.bytes.len() as u64,
        }
    }
}

impl PendingBatch {
    /// Emits the requests that make `batch` durable.
    pub(crate) fn start(
        batch: WrittenBatch,
        requests: &mut Requests,
        out: &mut Vec<FileRequest>,
    ) -> Self {
        let mut pending_batch = Self {
            awaited: Awaited::since(requests.next(), requests),
            batch,
            sync: FileOpId(0),
            short: false,
        };
        pending_batch.send(requests, out);
        pending_batch
    }

    /// Handles the result of a file request.
    pub(crate) fn note(&mut self, id: FileOpId, result: &FileResult) -> CompletedBatch {
        let Some(last) = self.awaited.note(id) else {
            return CompletedBatch::Foreign;
        };
        match result {
            Ok(_) => {}
            Err(FileError::NoSpace) if id < self.sync => self.short = true,
            // If creating the file failed for lack of space, later requests do not find it.
            Err(FileError::NotFound) if self.short => {}
            Err(_) if self.batch.swallows && id == self.sync => {}
            Err(_) => return CompletedBatch::Failed,
        }
        if last && !self.short {
            CompletedBatch::Durable
        } else {
            CompletedBatch::Not
        }
    }

    /// Returns true if the write failed for lack of space.
    pub(crate) fn is_short_of_space(&self) -> bool {
        self.short
    }

    /// Emits the requests again if there was no space and none is in flight.
    pub(crate) fn retry(&mut self, requests: &mut Requests, out: &mut Vec<FileRequest>) {
        if self.short && self.awaited.is_over() {
            self.send(requests, out);
        }
    }

    fn send(&mut self, requests: &mut Requests, out: &mut Vec<FileRequest>) {
        let from = requests.next();
        let at = self.batch.at;
        let file = segment::file(at.segment);
        if let Some(length) = self.batch.rolled {
            let name = segment::name(at.segment);
            let open = FileOp::Open {
                file,
                name,
                create: true,
            };
            requests.push(out, open);
            requests.push(out, FileOp::Reserve { file, length });
        }
        let write = FileOp::Write {
            file,
            offset: at.offset,
            bytes: self.batch.bytes.clone(),
        };
        requests.push(out, write);
        self.sync = FileOpId(requests.next());
        if !self.batch.lazy {
            requests.push(out, FileOp::Sync { file });
        }
        if self.batch.rolled.is_some() && !self.batch.unnamed {
            requests.push(out, FileOp::SyncDirectory);
        }
        self.short = false;
        self.awaited = Awaited::since(from, requests);
    }
}
