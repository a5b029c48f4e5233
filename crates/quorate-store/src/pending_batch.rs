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

/// What is written, and what it changes once it is durable.
#[derive(Debug)]
pub(crate) struct WrittenBatch {
    /// Where it goes; at the beginning of a segment, the segment's header comes with it.
    pub(crate) at: Position,
    pub(crate) bytes: Bytes,
    /// The room that is made for the segment, if that begins with it.
    pub(crate) rolled: Option<u64>,
    /// Whether it is reported without a sync: a planted bug.
    pub(crate) lazy: bool,
    /// Whether a sync that fails passes for one that does not: a planted bug.
    pub(crate) swallows: bool,
    /// Whether the name of a new segment is never synced: a planted bug.
    pub(crate) unnamed: bool,
    pub(crate) sequence: u64,
    pub(crate) changes: Vec<(GroupId, Change)>,
}

/// A batch under way.
#[derive(Debug)]
pub(crate) struct PendingBatch {
    pub(crate) batch: WrittenBatch,
    awaited: Awaited,
    /// Which request is its sync.
    sync: FileOpId,
    /// Whether there was no space for it.
    short: bool,
}

/// What a result meant for the batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CompletedBatch {
    /// It was not one of the batch's.
    Foreign,
    /// Others are missing, or there was no space.
    Not,
    /// The batch is durable.
    Durable,
    /// The batch is in doubt.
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
    /// Asks for everything that makes a batch durable.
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

    /// Takes a result.
    pub(crate) fn note(&mut self, id: FileOpId, result: &FileResult) -> CompletedBatch {
        let Some(last) = self.awaited.note(id) else {
            return CompletedBatch::Foreign;
        };
        match result {
            Ok(_) => {}
            Err(FileError::NoSpace) if id < self.sync => self.short = true,
            // What could not be created for lack of space is not found afterwards.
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

    /// Tells whether there was no space for it.
    pub(crate) fn is_short_of_space(&self) -> bool {
        self.short
    }

    /// Asks again, if there was no space and nothing is under way.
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
