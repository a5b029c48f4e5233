//! The catalog's description of one history: its identity, snapshots, log and pins.

use std::{collections::BTreeMap, fmt};

use quorate_core::{Configuration, Cursor, Genesis, GenesisId, GroupId, Index};
use quorate_vault::About;
use serde::{Deserialize, Serialize};

use crate::{
    Time,
    hash::Hash,
    name::{Kind, Name, ObjectRef},
    segment::Chain,
};

/// A network secret. It never appears in `Debug` output.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Secret(pub Vec<u8>);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// The identity of a history, with everything that a restore needs besides the state.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HistoryInfo {
    /// The history.
    pub id: GenesisId,
    /// The group. All histories of a store belong to one group.
    pub group: GroupId,
    /// The network's name.
    pub network: String,
    /// The group's name.
    pub group_name: String,
    /// The identity of the state machine.
    pub machine: String,
    /// The history's genesis, if the writer knows it.
    pub genesis: Option<Genesis>,
    /// Whether the state before index 1 is empty, so that a log from index 1 needs no snapshot.
    pub starts_empty: bool,
    /// The network secret. It is stored only in an encrypted backup.
    pub secret: Option<Secret>,
    /// Further values for the program that restores.
    pub attributes: BTreeMap<String, String>,
}

impl HistoryInfo {
    /// Creates an identity whose other fields are empty.
    pub fn new(id: GenesisId, group: GroupId) -> Self {
        Self {
            id,
            group,
            network: String::new(),
            group_name: String::new(),
            machine: String::new(),
            genesis: None,
            starts_empty: false,
            secret: None,
            attributes: BTreeMap::new(),
        }
    }
}

/// The membership and the machine version that are in effect from an index on.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ConfigRecord {
    /// The first index at which the record is known to hold.
    pub index: Index,
    /// The members.
    pub configuration: Configuration,
    /// The version of the state machine.
    pub machine_version: u32,
}

impl ConfigRecord {
    /// Creates a record.
    pub fn new(index: Index, configuration: Configuration, machine_version: u32) -> Self {
        Self {
            index,
            configuration,
            machine_version,
        }
    }
}

/// A stored snapshot.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Snapshot {
    /// The cursor, digest, size and time of the state.
    pub about: About,
    /// The version of the state machine at the cursor.
    pub machine_version: u32,
    /// The number of parts.
    pub parts: u64,
    /// The stored size of all parts, including parts shared with other snapshots.
    pub bytes: u64,
    /// The stored size of the parts that the previous snapshot did not have.
    pub new_bytes: u64,
    pub(crate) manifest: ObjectRef,
}

impl Snapshot {
    /// Returns the index of the last entry that the state includes.
    pub fn index(&self) -> Index {
        self.about.cursor.index
    }
}

/// One part of a snapshot, as its manifest lists it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PartRef {
    pub(crate) key: Hash,
    /// The object that holds the part.
    pub object: ObjectRef,
}

/// The description of a segment. The catalog also describes a page of segments this way.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Span {
    /// The first entry.
    pub first: Cursor,
    /// The last entry.
    pub last: Cursor,
    /// The time of the first mark.
    pub first_time: Time,
    /// The time by which the last entry was committed.
    pub last_time: Time,
    /// The link before the first entry.
    pub chain_in: Chain,
    /// The link after the last entry.
    pub chain_out: Chain,
    /// The stored size.
    pub bytes: u64,
    /// The size before compression.
    pub raw_bytes: u64,
    /// 1 for a segment, and more for a page.
    pub(crate) segments: u64,
    pub(crate) object: ObjectRef,
}

impl Span {
    pub(crate) fn is_page(&self) -> bool {
        self.segments > 1
    }

    pub(crate) fn name(&self) -> Name {
        self.object.name(match self.is_page() {
            true => Kind::Page,
            false => Kind::Segment,
        })
    }

    /// Returns the name of the segment's object, relative to the backup's location.
    pub fn object_name(&self) -> String {
        self.name().to_string()
    }

    pub(crate) fn precedes(&self, next: &Self) -> bool {
        self.last.index.next() == next.first.index
    }

    pub(crate) fn overlaps(&self, first: Index, last: Index) -> bool {
        first <= last && self.first.index <= last && first <= self.last.index
    }

    /// Describes a page that lists `segments`. Returns `None` unless they form one chain.
    pub(crate) fn of_page(segments: &[Self], object: ObjectRef) -> Option<Self> {
        let (first, last) = (segments.first()?, segments.last()?);
        let is_linked = |it: &[Self]| it[0].precedes(&it[1]) && it[0].chain_out == it[1].chain_in;
        let is_valid = segments.windows(2).all(is_linked) && !segments.iter().any(Self::is_page);
        let sum = |size: fn(&Self) -> u64| segments.iter().map(size).fold(0, u64::saturating_add);
        is_valid.then(|| Self {
            last: last.last,
            last_time: last.last_time,
            chain_out: last.chain_out,
            bytes: sum(|span| span.bytes),
            raw_bytes: sum(|span| span.raw_bytes),
            segments: segments.len() as u64,
            object,
            ..first.clone()
        })
    }
}

/// A named index that pruning keeps restorable.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Pin {
    /// The pin's name.
    pub name: String,
    /// The pinned index.
    pub index: Index,
}

/// One history in a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct History {
    /// The history's identity.
    pub info: HistoryInfo,
    /// The configuration records, oldest first.
    pub configurations: Vec<ConfigRecord>,
    /// The snapshots, oldest first.
    pub snapshots: Vec<Snapshot>,
    /// The pins.
    pub pins: Vec<Pin>,
    /// Pages and segments, in order and without overlap.
    pub(crate) log: Vec<Span>,
    /// The last segment that was appended. It stays here when it is pruned or merged.
    pub(crate) tip: Option<Span>,
    /// The first and last index of each run of entries that the writer had to skip.
    pub(crate) skipped: Vec<(Index, Index)>,
    /// The number of snapshots that were ever added.
    pub(crate) snapshots_taken: u64,
}

impl History {
    pub(crate) fn new(info: HistoryInfo) -> Self {
        Self {
            info,
            configurations: Vec::new(),
            snapshots: Vec::new(),
            pins: Vec::new(),
            log: Vec::new(),
            tip: None,
            skipped: Vec::new(),
            snapshots_taken: 0,
        }
    }

    /// Returns the index of the last entry that was ever stored.
    pub(crate) fn log_end(&self) -> Option<Index> {
        self.tip.as_ref().map(|tip| tip.last.index)
    }

    /// Returns the first and last index of each run of stored entries.
    pub fn log_ranges(&self) -> Vec<(Index, Index)> {
        let runs = self.log.chunk_by(Span::precedes);
        runs.filter_map(|run| Some((run.first()?.first.index, run.last()?.last.index)))
            .collect()
    }

    /// Returns the pages and segments that overlap `first..=last`.
    pub(crate) fn spans(&self, first: Index, last: Index) -> &[Span] {
        let rest = &self.log[self.log.partition_point(|span| span.last.index < first)..];
        &rest[..rest.partition_point(|span| span.overlaps(first, last))]
    }
}
