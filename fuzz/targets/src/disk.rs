//! What a data directory holds, after anything may have happened to it.
//!
//! Checksums would keep almost every change from the decoders, so most inputs are *mended* first:
//! checksums, lengths and links are written over what they should be. What is left wrong is then
//! what a broken writer would have left, or whoever can write to the disk.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{
    Body, ClientSequence, Configuration, Cursor, DiskId, DiskOp, DiskWrite, Entry, Genesis,
    GenesisId, GroupId, HardState, Incarnation, Index, Marker, Member, PeerId, RecoveredGroup,
    Requester, SessionCommand, SessionId, Term, Wall,
};
use quorate_store::{
    Link, MemoryFiles, MemoryStore, Opened, RecoveryError, StoreOptions, inspect,
    record::{self, BATCH_HEADER, RECORD_HEADER, SEGMENT_HEADER, take_record},
    recover,
    superblock::{NAMES, Superblock},
};

use crate::{
    cluster::{group, live},
    limits::{LOG, RECORD, SUPERBLOCK},
};

const MARKER: u64 = 0x0bad_cafe_f00d_5eed;

/// The name of the first segment.
const SEGMENT: &str = "log-0000000001";

/// The directory of a peer that has written one record of each kind.
struct Directory {
    /// Both copies of the superblock before it wrote them, and after.
    superblocks: [Vec<u8>; 2],
    segment: Vec<u8>,
}

thread_local! {
    static DIRECTORY: Directory = directory();
}

fn options() -> StoreOptions {
    StoreOptions::new(Incarnation(7), MARKER, 9)
}

/// Reads mended records, one after the other.
pub(crate) fn record(input: &[u8]) -> bool {
    let seed = record::seed(MARKER, 1);
    let mut records = input.to_vec();
    mend_records(&mut records, seed, None);
    let mut records = Bytes::from(records);
    let mut whole = true;
    while whole && !records.is_empty() {
        let length = records.len();
        whole = RECORD
            .hold(length, || take_record(&mut records, seed))
            .is_ok();
    }
    whole
}

/// Reads a superblock as it is, and mended; what was read can be written and read again.
pub(crate) fn superblock(input: &[u8]) -> bool {
    let mut mended = input.to_vec();
    if let Some(length) = mended.get_mut(16..24) {
        length.copy_from_slice(&(input.len() as u64).to_le_bytes());
        mend_head(&mut mended);
    }
    let mut whole = false;
    for bytes in [Bytes::copy_from_slice(input), Bytes::from(mended)] {
        let read = SUPERBLOCK.hold(input.len(), || Superblock::decode(&bytes));
        if let Ok(superblock) = read {
            assert_eq!(Superblock::decode(&superblock.encode()), Ok(superblock));
            whole = true;
        }
    }
    whole
}

/// Starts a peer on a log that is anything. The first byte says whether it is mended, and whether
/// the superblock knows what had been synced of it.
pub(crate) fn log(input: &[u8]) -> bool {
    let Some((&mode, segment)) = input.split_first() else {
        return false;
    };
    let mut segment = segment.to_vec();
    let is_mended = mode & 1 == 0;
    if is_mended {
        mend_segment(&mut segment, mode & 4 == 0);
    }
    let superblock = DIRECTORY.with(|it| it.superblocks[usize::from(mode >> 1 & 1)].clone());
    let mut files = MemoryFiles::new();
    for name in NAMES {
        files.replace(name, superblock.clone());
    }
    files.replace(SEGMENT, segment.clone());
    let copies = NAMES.map(|_| Some(Bytes::from(superblock.clone())));
    let segments = [Ok::<_, RecoveryError>((1, Bytes::from(segment)))];
    let length = input.len();
    let seen = LOG.hold(length, || inspect(copies, segments, true));
    let seen = seen.expect("the superblock is good");
    let first = LOG.hold(length, || start(&mut files));
    let ends: Vec<Cursor> = first.recovered.groups.iter().map(end).collect();
    let told: Vec<Cursor> = seen.groups.iter().map(|group| group.last).collect();
    assert_eq!(told, ends, "who looks sees what a start would");
    let second = start(&mut files);
    // What no peer has written may contradict itself; what rots does not.
    if !is_mended {
        assert!(second.report.damage.is_empty(), "{:?}", second.report);
        let pairs = first.recovered.groups.iter().zip(&second.recovered.groups);
        for (first, second) in pairs {
            assert_eq!(facts(first), facts(second), "a start changes nothing");
        }
    }
    live(first.recovered);
    live(second.recovered);
    seen.damage.is_empty() && seen.torn.is_none()
}

fn start(files: &mut MemoryFiles) -> Opened {
    let options = StoreOptions {
        lived_in: true,
        ..options()
    };
    recover(options, files).expect("a directory with a good superblock is a peer's")
}

fn end(group: &RecoveredGroup) -> Cursor {
    let last = group.entries.last();
    last.map_or(group.base, |last| {
        let index = group.base.index.0 + group.entries.len() as u64;
        Cursor::new(last.term, Index(index))
    })
}

type Facts<'a> = (GroupId, Option<GenesisId>, HardState, Cursor, &'a [Entry]);

fn facts(group: &RecoveredGroup) -> Facts<'_> {
    let (genesis, ballot) = (group.genesis, group.ballot);
    (group.group, genesis, ballot, group.base, &group.entries)
}

/// Writes the checksum of a segment's or a superblock's head.
fn mend_head(bytes: &mut [u8]) {
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&bytes[16..]), &bytes[..12]);
    bytes[12..16].copy_from_slice(&checksum.to_le_bytes());
}

/// Mends all that a segment is made of; of records only if that is wanted, the links too.
fn mend_segment(segment: &mut [u8], links: bool) {
    let Some((header, mut batches)) = segment.split_at_mut_checked(SEGMENT_HEADER) else {
        return;
    };
    header[16..24].copy_from_slice(&1_u64.to_le_bytes());
    header[24..32].copy_from_slice(&MARKER.to_le_bytes());
    mend_head(header);
    let mut last = links.then(BTreeMap::new);
    while let Some((header, rest)) = batches.split_at_mut_checked(BATCH_HEADER) {
        let length = u32_at(header, 32).min(rest.len());
        header[..8].copy_from_slice(&MARKER.to_le_bytes());
        header[32..36].copy_from_slice(&(length as u32).to_le_bytes());
        let checksum = crc32c::crc32c(&header[..40]);
        header[40..44].copy_from_slice(&checksum.to_le_bytes());
        let (records, rest) = rest.split_at_mut(length);
        mend_records(records, crc32c::crc32c(&header[..16]), last.as_mut());
        batches = rest;
    }
}

/// The last record of each group.
type Links = BTreeMap<Vec<u8>, Link>;

/// Writes lengths that end where the bytes do, and all checksums.
fn mend_records(mut records: &mut [u8], seed: u32, mut links: Option<&mut Links>) {
    while records.len() >= RECORD_HEADER {
        let length = u32_at(records, 4).min(records.len() - RECORD_HEADER);
        let (record, rest) = records.split_at_mut(RECORD_HEADER + length);
        record[4..8].copy_from_slice(&(length as u32).to_le_bytes());
        let group = record[9..RECORD_HEADER].to_vec();
        if let Some(links) = &links
            && record[8] & 0x80 != 0
            && let Some(link) = record[RECORD_HEADER..].first_chunk_mut()
        {
            *link = links.get(&group).map_or([0; 16], |last| last.0);
        }
        let checksum = crc32c::crc32c_append(seed, &record[4..]);
        record[..4].copy_from_slice(&checksum.to_le_bytes());
        if let Some(links) = &mut links {
            links.insert(group, Link::to(record));
        }
        records = rest;
    }
}

fn u32_at(bytes: &[u8], at: usize) -> usize {
    let word = bytes[at..].first_chunk().expect("it is within a header");
    u32::from_le_bytes(*word) as usize
}

/// One entry of each kind that there is in a log.
fn entries() -> Vec<Entry> {
    let client = ClientSequence {
        client: Index(4),
        sequence: 2,
        open: 1,
    };
    let named = SessionCommand {
        client,
        at: Wall(6),
        bytes: Bytes::from_static(b"named"),
    };
    let marker = Marker {
        requesters: vec![Requester {
            member: member(2),
            session: SessionId(3),
            have: Cursor::ZERO,
        }],
        requested_at: Wall(7),
    };
    let bodies = [
        Body::Noop,
        Body::Command(Bytes::from_static(b"command")),
        Body::Register { at: Wall(5) },
        Body::Named(Box::new(named)),
        Body::Configuration(Box::new(configuration())),
        Body::Marker(Box::new(marker)),
        Body::Upgrade { version: 1 },
        Body::Command(Bytes::from_static(b"last")),
    ];
    let term = Term(2);
    bodies
        .into_iter()
        .map(|body| Entry { term, body })
        .collect()
}

fn member(number: u8) -> Member {
    Member {
        peer: PeerId([number; 32]),
        incarnation: Incarnation(number.into()),
    }
}

fn configuration() -> Configuration {
    Configuration::of_voters(vec![member(1), member(2)])
}

fn directory() -> Directory {
    let (mut store, _) = MemoryStore::new(options());
    let read = |store: &MemoryStore, name| store.files().content(name).expect("it is there");
    let before = read(&store, NAMES[0]);
    let group = group();
    let genesis = Genesis {
        group,
        nonce: 1,
        voters: vec![member(1)],
    };
    let (id, previous) = (genesis.id(), Genesis::CURSOR);
    let ballot = HardState {
        term: Term(2),
        voted_for: Some(member(1)),
    };
    let base = DiskWrite::Base {
        base: Cursor::new(Term(2), Index(3)),
        configuration: Box::new(configuration()),
        genesis: id,
        keep: true,
    };
    let entries = entries().into();
    let other = GroupId([2; 16]);
    let (gone, into) = (GenesisId([8; 16]), GenesisId([9; 16]));
    let writes = [
        (group, DiskWrite::Genesis(genesis)),
        (group, DiskWrite::Append { previous, entries }),
        (group, DiskWrite::Ballot(ballot)),
        (group, base),
        (other, DiskWrite::Refuse(into)),
        (
            other,
            DiskWrite::Dissolve {
                genesis: gone,
                into,
            },
        ),
    ];
    for (number, (group, write)) in (0..).zip(writes) {
        let id = DiskId(number);
        store.submit(DiskOp { id, group, write });
    }
    let mut segment = read(&store, SEGMENT);
    let mut end = SEGMENT_HEADER;
    while segment[end..].starts_with(&MARKER.to_le_bytes()) {
        end += BATCH_HEADER + u32_at(&segment[end..], 32);
    }
    // What follows is room for more.
    segment.truncate(end);
    Directory {
        superblocks: [before, read(&store, NAMES[0])],
        segment,
    }
}

pub(crate) fn record_samples() -> Vec<(String, Vec<u8>)> {
    let segment = DIRECTORY.with(|directory| directory.segment.clone());
    let mut batches = &segment[SEGMENT_HEADER..];
    let mut samples = Vec::new();
    while batches.len() > BATCH_HEADER {
        let (records, rest) = batches[BATCH_HEADER..].split_at(u32_at(batches, 32));
        samples.push((format!("batch-{}", samples.len()), records.to_vec()));
        batches = rest;
    }
    samples
}

pub(crate) fn superblock_samples() -> Vec<(String, Vec<u8>)> {
    let [before, after] = DIRECTORY.with(|directory| directory.superblocks.clone());
    vec![("new".to_owned(), before), ("used".to_owned(), after)]
}

pub(crate) fn log_samples() -> Vec<(String, Vec<u8>)> {
    let segment = DIRECTORY.with(|directory| directory.segment.clone());
    let log = |mode: u8| [&[mode], &segment[..]].concat();
    vec![
        ("as-written".to_owned(), log(3)),
        ("mended".to_owned(), log(0)),
        ("mended-and-sealed".to_owned(), log(2)),
        ("as-written-not-sealed".to_owned(), log(1)),
    ]
}
