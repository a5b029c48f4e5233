//! A batch: log records that share one write and one fsync.

use bytes::Bytes;
use quorate_core::{Cursor, Entry, Genesis, GenesisId, GroupId};

use crate::{
    link::{Link, Links},
    record::{self, BATCH_HEADER, Base, BatchHeader, Head, Position},
    segment::{Change, end_of},
};

/// A batch being built: its bytes, and the changes that take effect once it is synced.
#[derive(Debug)]
pub(crate) struct Batch {
    marker: u64,
    sequence: u64,
    seed: u32,
    bytes: Vec<u8>,
    changes: Vec<(GroupId, Change)>,
}

impl Batch {
    /// Starts the batch with this sequence number.
    pub(crate) fn new(marker: u64, sequence: u64) -> Self {
        let mut bytes = Vec::with_capacity(512);
        bytes.resize(BATCH_HEADER, 0);
        Self {
            marker,
            sequence,
            seed: record::seed(marker, sequence),
            bytes,
            changes: Vec::new(),
        }
    }

    /// Returns the batch's sequence number.
    pub(crate) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Returns the batch's size in a segment, in bytes.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Adds a genesis record.
    pub(crate) fn put_genesis(&mut self, links: &mut Links, genesis: &Genesis) -> u64 {
        let (start, head) = self.begin(genesis.group, links);
        record::put_genesis(&mut self.bytes, head, genesis);
        let change = Change::Genesis {
            genesis: genesis.id(),
            end: Genesis::CURSOR,
        };
        self.note(start, head, links, change)
    }

    /// Adds a refuse record.
    pub(crate) fn put_refuse(
        &mut self,
        links: &mut Links,
        group: GroupId,
        genesis: GenesisId,
        drop: bool,
    ) -> u64 {
        let (start, head) = self.begin(group, links);
        record::put_refuse(&mut self.bytes, head, genesis, drop);
        self.note(start, head, links, Change::Refused { genesis, drop })
    }

    /// Adds a dissolve record.
    pub(crate) fn put_dissolve(
        &mut self,
        links: &mut Links,
        group: GroupId,
        genesis: GenesisId,
        into: GenesisId,
        drop: bool,
    ) -> u64 {
        let (start, head) = self.begin(group, links);
        record::put_dissolve(&mut self.bytes, head, (genesis, into), drop);
        let change = Change::Dissolved {
            genesis,
            into,
            drop,
        };
        self.note(start, head, links, change)
    }

    /// Adds an append record with as many of `entries` as fit. Returns the batch's sequence number
    /// and the number of entries taken.
    pub(crate) fn put_append(
        &mut self,
        links: &mut Links,
        group: GroupId,
        previous: Cursor,
        entries: &[Entry],
    ) -> (u64, usize) {
        let (start, head) = self.begin(group, links);
        let taken = record::put_append(&mut self.bytes, head, previous, entries);
        let change = Change::Appended {
            previous: previous.index,
            end: end_of(previous, entries.get(..taken).unwrap_or_default()),
            bytes: (self.bytes.len() - start) as u64,
        };
        (self.note(start, head, links, change), taken)
    }

    /// Adds a base record.
    pub(crate) fn put_base(&mut self, links: &mut Links, group: GroupId, base: &Base) -> u64 {
        let (start, head) = self.begin(group, links);
        record::put_base(&mut self.bytes, head, base);
        self.note(start, head, links, Change::based(base))
    }

    /// Fills in the header. Returns the bytes to write and the changes that they make.
    pub(crate) fn finish(mut self, seal: Position) -> (Bytes, Vec<(GroupId, Change)>) {
        let header = BatchHeader {
            sequence: self.sequence,
            seal,
            length: u32::try_from(self.bytes.len() - BATCH_HEADER)
                .expect("a batch is closed at its limit, and a record is bounded"),
            count: u32::try_from(self.changes.len()).expect("a batch has fewer records than bytes"),
        };
        header.encode(self.marker, &mut self.bytes);
        (self.bytes.into(), self.changes)
    }

    /// Returns the offset and the head of the next record.
    fn begin(&self, group: GroupId, links: &Links) -> (usize, Head) {
        let head = Head {
            seed: self.seed,
            group,
            link: links.last(group).unwrap_or_default(),
        };
        (self.bytes.len(), head)
    }

    /// Registers the link and the change of the record at `start`. Returns the sequence number.
    fn note(&mut self, start: usize, head: Head, links: &mut Links, change: Change) -> u64 {
        links.note(head.group, Link::to(&self.bytes[start..]));
        self.changes.push((head.group, change));
        self.sequence
    }
}
