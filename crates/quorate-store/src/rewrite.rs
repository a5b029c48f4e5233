//! Rewrites the intact part of a damaged log into new segments.
//!
//! Bad bytes cannot stay in the middle of the log: every start would find them again, and later
//! writes would look like damage too. Truncating there would lose the later records of all groups.
//! So each group's remaining log is written to new segments, after the old ones and with a new
//! *marker*. The superblock write that increments the boot number also stores the new marker, which
//! switches to the new log atomically. A crash before that write leaves the old log unchanged,
//! because segments with another marker are ignored. After it, this start or a later one removes
//! the old segments.
//!
//! The cost is one write of the remaining log. Repair in place was rejected, because it needs a
//! mark in the log for every hole, and a reader that trusts those marks.

use bytes::Bytes;
use quorate_core::{Cursor, RecoveredGroup};

use crate::{
    batch::Batch,
    file::{FileOp, FileRequest, Requests},
    limits,
    link::Links,
    record::{Base, Position, SEGMENT_HEADER, SegmentHeader},
    segment::{self, Segments},
};

/// Where the new log begins.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Beginning {
    /// The marker of the new log.
    pub(crate) marker: u64,
    /// The number of its first segment.
    pub(crate) segment: u64,
    /// The sequence number of its first batch.
    pub(crate) sequence: u64,
    /// Bytes of a segment before the next one begins.
    pub(crate) segment_bytes: u64,
}

/// Writes and syncs the logs of `groups`. Returns the segments, the sequence number of the last
/// batch, if any, and the links to the last records.
pub(crate) fn rewrite(
    groups: &[RecoveredGroup],
    beginning: Beginning,
    requests: &mut Requests,
    out: &mut Vec<FileRequest>,
) -> (Segments, Option<u64>, Links) {
    let mut writer = Writer {
        segments: Segments::default(),
        next: beginning,
        last: None,
        links: Links::default(),
        requests,
        out,
    };
    for group in groups {
        writer.group(group);
    }
    writer.sync();
    (writer.segments, writer.last, writer.links)
}

struct Writer<'a> {
    segments: Segments,
    next: Beginning,
    last: Option<u64>,
    links: Links,
    requests: &'a mut Requests,
    out: &'a mut Vec<FileRequest>,
}

impl Writer<'_> {
    fn group(&mut self, group: &RecoveredGroup) {
        let Some(genesis) = group.genesis else {
            // A group without a genesis has no log, only facts in the superblock.
            return;
        };
        let mut batch = self.begin();
        let mut previous = group.base;
        let mut entries = group.entries.as_slice();
        match &group.founding {
            Some(record) => {
                batch.put_genesis(&mut self.links, record);
                entries = &[];
            }
            None => {
                let base = Base {
                    base: group.base,
                    end: group.base,
                    genesis,
                    keep: false,
                    configuration: group.configuration.clone(),
                };
                batch.put_base(&mut self.links, group.group, &base);
            }
        }
        let mut end = previous;
        while !entries.is_empty() {
            if batch.len() >= limits::BATCH_BYTES {
                self.write(batch, end);
                batch = self.begin();
            }
            let (_, taken) = batch.put_append(&mut self.links, group.group, previous, entries);
            let (record, rest) = entries.split_at(taken);
            end = previous;
            previous = segment::end_of(previous, record);
            entries = rest;
        }
        self.write(batch, end);
    }

    fn begin(&mut self) -> Batch {
        Batch::new(self.next.marker, self.next.sequence)
    }

    /// Writes a batch. `end` is the end of the group's log before the batch's first record.
    fn write(&mut self, batch: Batch, end: Cursor) {
        let sequence = batch.sequence();
        let at = self.place_for(&batch);
        let (bytes, changes) = batch.finish(Position::default());
        self.segments.set_end(at.offset + bytes.len() as u64);
        self.push_write(at, bytes);
        for (group, change) in changes {
            self.segments.apply(group, change, end.index);
        }
        self.last = Some(sequence);
        self.next.sequence = sequence.saturating_add(1);
    }

    fn place_for(&mut self, batch: &Batch) -> Position {
        if let Some(at) = self.segments.end() {
            let full = at.offset.saturating_add(batch.len() as u64) > self.next.segment_bytes;
            if !full {
                return at;
            }
            self.sync();
        }
        let number = self.next.segment;
        self.next.segment = number.saturating_add(1);
        let (file, name) = (segment::file(number), segment::name(number));
        let open = FileOp::Open {
            file,
            name,
            create: true,
        };
        self.requests.push(self.out, open);
        // An interrupted rewrite may have left a file with this name.
        self.requests
            .push(self.out, FileOp::Truncate { file, length: 0 });
        let header = SegmentHeader {
            number,
            marker: self.next.marker,
            first: batch.sequence(),
        };
        let start = Position {
            segment: number,
            offset: 0,
        };
        self.push_write(start, header.encode().to_vec().into());
        self.segments.push(number, SEGMENT_HEADER as u64);
        Position {
            offset: SEGMENT_HEADER as u64,
            ..start
        }
    }

    fn push_write(&mut self, at: Position, bytes: Bytes) {
        let write = FileOp::Write {
            file: segment::file(at.segment),
            offset: at.offset,
            bytes,
        };
        self.requests.push(self.out, write);
    }

    /// Syncs the newest segment.
    fn sync(&mut self) {
        if let Some(end) = self.segments.end() {
            let file = segment::file(end.segment);
            self.requests.push(self.out, FileOp::Sync { file });
        }
    }
}
