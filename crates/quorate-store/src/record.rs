//! The record format: what a segment of the log looks like, byte by byte.
//!
//! All integers are little-endian. `crc32c` is the Castagnoli CRC. The *marker* is eight random
//! bytes, generated with the data directory and stored in the superblock. Recovery searches for it
//! to find the next batch after bad bytes. A client does not know the marker, so it cannot forge a
//! batch inside a command.
//!
//! A segment file `log-N` (N in decimal, at least ten digits) is a header followed by batches
//! without gaps. The last segment may end in preallocated zeros, so that a sync need not change the
//! length of the file.
//!
//! ```text
//! segment header, 40 bytes
//!  0  8  "quorlog" and a zero byte
//!  8  4  format, 2
//! 12  4  crc32c of bytes 16..40, continued over bytes 0..12
//! 16  8  the segment's number N
//! 24  8  marker
//! 32  8  sequence number of the segment's first batch
//!
//! batch header, 44 bytes
//!  0  8  marker
//!  8  8  sequence number: one more than that of the batch before it in the log
//! 16  8  seal: segment ...
//! 24  8  ... and offset; every byte of the log before it had been synced when this was written
//! 32  4  length of the batch's records in bytes
//! 36  4  number of records
//! 40  4  crc32c of bytes 0..40
//!
//! record, 41 bytes and its body
//!  0  4  crc32c of the rest, continued from the crc32c of the batch's bytes 0..16
//!  4  4  length of what follows the group
//!  8  1  kind, and 128
//!  9 16  group
//! 25 16  link: the first bytes of the BLAKE3 of the group's whole record before this one; zeros
//!        where there is none
//! 41     body
//! ```
//!
//! In format 1, records have no link, and their kind lacks the 128. They are still read, because
//! the log continues in the segment that an older version started.
//!
//! Bodies (`varint` and entries as in `quorate_core::wire`; a member is 32 bytes of peer and
//! 8 of incarnation; a list is a varint count and that many members; a cursor is 8 bytes of term
//! and 8 of index):
//!
//! ```text
//! 1 genesis   8 bytes of nonce, list of voters: the log restarts with this genesis entry
//! 2 refuse    16 bytes of genesis id, 1 byte drop: this history is never accepted (again); if
//!             drop is 1 it is the one the log belongs to, and the log is dropped
//! 3 append    cursor of the entry before, 4 bytes of count, entries: whatever followed is dropped
//! 4 base      cursor of the base, cursor of the log's end, 16 bytes of genesis id, 1 byte keep,
//!             lists of voters, outgoing voters, learners: the log starts after the base
//! 5 dissolve  16 bytes of genesis id, 16 bytes of the id it dissolved into, 1 byte drop: this
//!             history is no more; drop as in refuse
//! ```
//!
//! A batch is atomic: it is one write and one sync, and recovery accepts it only if all its records
//! are valid. Each record still has its own checksum, so that damage can be reported by group and
//! index. The checksums are seeded with the batch's marker and sequence number, which detects a
//! stale sector of an older batch inside a newer one.
//!
//! A `base` record repeats the log's end, and `keep` is 1 only if that end is above the base. The
//! record that last set the end may have been removed with its segment, while another group still
//! pins an older segment. Without the end, replay would resurrect overwritten entries from that
//! older segment.

use bytes::Bytes;
use quorate_core::{
    Configuration, Cursor, Entry, Genesis, GenesisId, GroupId, Incarnation, Index, Member, PeerId,
    Term,
    limits::{LEARNERS, VOTERS},
    wire::{Malformed, Reader, decode_entry, encode_entry, put_varint},
};

use crate::{limits, link::Link};

/// The version of the record format; older ones are read, too.
pub const FORMAT: u32 = 2;

/// Bytes of a segment's header.
pub const SEGMENT_HEADER: usize = 40;

/// Bytes of a batch's header.
pub const BATCH_HEADER: usize = 44;

/// Bytes of a record's header up to the link.
pub const RECORD_HEADER: usize = 25;

const MAGIC: [u8; 8] = *b"quorlog\0";
const GENESIS: u8 = 1;
const REFUSE: u8 = 2;
const APPEND: u8 = 3;
const BASE: u8 = 4;
const DISSOLVE: u8 = 5;

/// Set in a record's kind if a link comes before the body.
const LINKED: u8 = 0x80;

/// A place in the log: a byte of a segment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Position {
    /// The segment's number.
    pub segment: u64,
    /// The byte within it.
    pub offset: u64,
}

/// The header of a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct SegmentHeader {
    /// The segment's number.
    pub number: u64,
    /// The store's marker.
    pub marker: u64,
    /// The sequence number of its first batch.
    pub first: u64,
}

/// The header of a batch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct BatchHeader {
    /// The batch's sequence number.
    pub sequence: u64,
    /// The log was synced up to this position when the batch was written.
    pub seal: Position,
    /// Bytes of its records.
    pub length: u32,
    /// How many records it has.
    pub count: u32,
}

/// One change to one group's log, as recovery reads it.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Record {
    /// The log restarts with this genesis entry.
    Genesis(Genesis),
    /// A history is refused for ever.
    Refuse {
        /// The refused history.
        genesis: GenesisId,
        /// Whether the log belongs to it and is dropped.
        drop: bool,
    },
    /// A history has dissolved into another one.
    Dissolve {
        /// The dissolved history.
        genesis: GenesisId,
        /// The history that it dissolved into.
        into: GenesisId,
        /// Whether the log belongs to it and is dropped.
        drop: bool,
    },
    /// Entries follow `previous`; whatever followed it is dropped.
    Append {
        /// The cursor before the first entry.
        previous: Cursor,
        /// The entries. Empty if the log was only truncated.
        entries: Vec<Entry>,
    },
    /// The log starts after `base`.
    Base(Base),
}

/// A base record: where a log starts, and where it ended when the record was written.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Base {
    /// The last cursor that the log does not hold.
    pub base: Cursor,
    /// The last cursor of the log; `base` itself if nothing follows it.
    pub end: Cursor,
    /// The history.
    pub genesis: GenesisId,
    /// Whether entries after `base` were kept.
    pub keep: bool,
    /// The configuration at `base`.
    pub configuration: Configuration,
}

impl SegmentHeader {
    /// Returns the header's bytes.
    pub fn encode(&self) -> [u8; SEGMENT_HEADER] {
        let mut bytes = [0; SEGMENT_HEADER];
        bytes[..8].copy_from_slice(&MAGIC);
        bytes[8..12].copy_from_slice(&FORMAT.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.number.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.marker.to_le_bytes());
        bytes[32..40].copy_from_slice(&self.first.to_le_bytes());
        let checksum = segment_checksum(&bytes);
        bytes[12..16].copy_from_slice(&checksum.to_le_bytes());
        bytes
    }

    /// Returns true if `bytes` start neither with the segment magic nor with a partly or wholly
    /// unwritten (zeroed) magic.
    pub(crate) fn is_foreign(bytes: &[u8]) -> bool {
        let mut both = bytes.iter().zip(MAGIC);
        both.any(|(byte, magic)| *byte != 0 && *byte != magic)
    }

    /// Decodes a header from the front of `bytes`. A header of a newer format is malformed.
    pub fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let header: &[u8; SEGMENT_HEADER] = front(bytes)?;
        if header[..8] != MAGIC
            || !(1..=FORMAT).contains(&u32_at(header, 8))
            || u32_at(header, 12) != segment_checksum(header)
        {
            return Err(Malformed("not a segment header"));
        }
        Ok(Self {
            number: u64_at(header, 16),
            marker: u64_at(header, 24),
            first: u64_at(header, 32),
        })
    }
}

fn segment_checksum(bytes: &[u8; SEGMENT_HEADER]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&bytes[16..]), &bytes[..12])
}

impl BatchHeader {
    /// Writes the header over the front of `bytes`, which has room for it.
    pub fn encode(&self, marker: u64, bytes: &mut [u8]) {
        bytes[..8].copy_from_slice(&marker.to_le_bytes());
        bytes[8..16].copy_from_slice(&self.sequence.to_le_bytes());
        bytes[16..24].copy_from_slice(&self.seal.segment.to_le_bytes());
        bytes[24..32].copy_from_slice(&self.seal.offset.to_le_bytes());
        bytes[32..36].copy_from_slice(&self.length.to_le_bytes());
        bytes[36..40].copy_from_slice(&self.count.to_le_bytes());
        let checksum = crc32c::crc32c(&bytes[..40]);
        bytes[40..44].copy_from_slice(&checksum.to_le_bytes());
    }

    /// Reads a header of the store with `marker` from the front of `bytes`.
    pub fn decode(marker: u64, bytes: &[u8]) -> Result<Self, Malformed> {
        let header: &[u8; BATCH_HEADER] = front(bytes)?;
        if u64_at(header, 0) != marker || u32_at(header, 40) != crc32c::crc32c(&header[..40]) {
            return Err(Malformed("not a batch header"));
        }
        Ok(Self {
            sequence: u64_at(header, 8),
            seal: Position {
                segment: u64_at(header, 16),
                offset: u64_at(header, 24),
            },
            length: u32_at(header, 32),
            count: u32_at(header, 36),
        })
    }
}

/// Returns the initial CRC value for the records of a batch.
pub fn seed(marker: u64, sequence: u64) -> u32 {
    crc32c::crc32c_append(
        crc32c::crc32c(&marker.to_le_bytes()),
        &sequence.to_le_bytes(),
    )
}

/// The inputs to a record's header, other than its kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Head {
    /// The initial value of the checksum; see [`seed`].
    pub seed: u32,
    /// The group whose log the record changes.
    pub group: GroupId,
    /// The link to the group's previous record.
    pub link: Link,
}

/// Appends a genesis record.
pub fn put_genesis(out: &mut Vec<u8>, head: Head, genesis: &Genesis) {
    let start = begin(out, GENESIS, head);
    out.extend_from_slice(&genesis.nonce.to_le_bytes());
    put_members(out, &genesis.voters);
    finish(out, start, head.seed);
}

/// Appends a refuse record.
pub fn put_refuse(out: &mut Vec<u8>, head: Head, genesis: GenesisId, drop: bool) {
    let start = begin(out, REFUSE, head);
    out.extend_from_slice(&genesis.0);
    out.push(u8::from(drop));
    finish(out, start, head.seed);
}

/// Appends a dissolve record.
pub fn put_dissolve(
    out: &mut Vec<u8>,
    head: Head,
    (genesis, into): (GenesisId, GenesisId),
    drop: bool,
) {
    let start = begin(out, DISSOLVE, head);
    out.extend_from_slice(&genesis.0);
    out.extend_from_slice(&into.0);
    out.push(u8::from(drop));
    finish(out, start, head.seed);
}

/// Appends an append record with as many of `entries` as fit, and returns their number.
///
/// The record takes at least one entry, unless `entries` is empty.
pub fn put_append(out: &mut Vec<u8>, head: Head, previous: Cursor, entries: &[Entry]) -> usize {
    let start = begin(out, APPEND, head);
    put_cursor(out, previous);
    let count_at = out.len();
    out.extend_from_slice(&[0; 4]);
    let mut count = 0_usize;
    for entry in entries {
        if count > 0 && out.len() - start >= limits::RECORD_BYTES {
            break;
        }
        encode_entry(out, entry);
        count += 1;
    }
    // A record holds at most `RECORD_BYTES` entries, since each takes at least one byte.
    out[count_at..count_at + 4].copy_from_slice(&(count as u32).to_le_bytes());
    finish(out, start, head.seed);
    count
}

/// Appends a base record.
pub fn put_base(out: &mut Vec<u8>, head: Head, base: &Base) {
    let start = begin(out, BASE, head);
    put_cursor(out, base.base);
    put_cursor(out, base.end);
    out.extend_from_slice(&base.genesis.0);
    out.push(u8::from(base.keep));
    put_members(out, &base.configuration.voters);
    put_members(out, &base.configuration.outgoing);
    put_members(out, &base.configuration.learners);
    finish(out, start, head.seed);
}

/// A decoded record.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Taken {
    /// The group whose log the record changes.
    pub group: GroupId,
    /// The change.
    pub record: Record,
    /// The stored link to the group's previous record. `None` in format 1.
    pub before: Option<Link>,
    /// The link that the group's next record must hold.
    pub link: Link,
}

/// A record that could not be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct BadRecord {
    /// The group in the header, if the header is complete. The value may be corrupt.
    pub group: Option<GroupId>,
    /// The record's length according to its header, if that many bytes are present.
    pub length: Option<usize>,
}

/// Takes a record off the front of `records`; commands are slices of it, not copies.
pub fn take_record(records: &mut Bytes, seed: u32) -> Result<Taken, BadRecord> {
    let header: Result<&[u8; RECORD_HEADER], _> = front(records);
    let Ok(header) = header else {
        return Err(BadRecord {
            group: None,
            length: None,
        });
    };
    let mut group = GroupId([0; 16]);
    group.0.copy_from_slice(&header[9..]);
    let (checksum, kind) = (u32_at(header, 0), header[8]);
    let length = RECORD_HEADER.saturating_add(u32_at(header, 4) as usize);
    let bad = BadRecord {
        group: Some(group),
        length: (length <= records.len()).then_some(length),
    };
    if bad.length.is_none() || crc32c::crc32c_append(seed, &records[4..length]) != checksum {
        return Err(bad);
    }
    let whole = records.slice(..length);
    let mut reader = Reader::new(whole.slice(RECORD_HEADER..));
    let linked = (kind & LINKED != 0).then(|| reader.array().map(Link));
    let before = linked.transpose().map_err(|_| bad)?;
    let record = take_body(kind & !LINKED, group, reader).map_err(|_| bad)?;
    *records = records.slice(length..);
    Ok(Taken {
        group,
        record,
        before,
        link: Link::to(&whole),
    })
}

/// Planted bug: overwrites the first record's checksum with a matching one, which hides corruption.
pub(crate) fn forge_checksum(records: &mut Bytes, seed: u32) {
    let length = front(records).map(|header: &[u8; RECORD_HEADER]| u32_at(header, 4));
    let end = RECORD_HEADER.saturating_add(length.unwrap_or(u32::MAX) as usize);
    let mut bytes = records.to_vec();
    if let Some(record) = bytes.get_mut(..end) {
        let checksum = crc32c::crc32c_append(seed, &record[4..]);
        record[..4].copy_from_slice(&checksum.to_le_bytes());
        *records = Bytes::from(bytes);
    }
}

fn take_body(kind: u8, group: GroupId, mut reader: Reader) -> Result<Record, Malformed> {
    let record = match kind {
        GENESIS => Record::Genesis(Genesis {
            group,
            nonce: u64::from_le_bytes(reader.array()?),
            voters: take_members(&mut reader, VOTERS)?,
        }),
        REFUSE => Record::Refuse {
            genesis: GenesisId(reader.array()?),
            drop: reader.u8()? != 0,
        },
        DISSOLVE => Record::Dissolve {
            genesis: GenesisId(reader.array()?),
            into: GenesisId(reader.array()?),
            drop: reader.u8()? != 0,
        },
        APPEND => {
            let previous = take_cursor(&mut reader)?;
            let count = u32::from_le_bytes(reader.array()?);
            let mut entries = Vec::with_capacity(reader.remaining().min(count as usize));
            for _ in 0..count {
                entries.push(decode_entry(&mut reader)?);
            }
            Record::Append { previous, entries }
        }
        BASE => Record::Base(Base {
            base: take_cursor(&mut reader)?,
            end: take_cursor(&mut reader)?,
            genesis: GenesisId(reader.array()?),
            keep: reader.u8()? != 0,
            configuration: Configuration {
                voters: take_members(&mut reader, VOTERS)?,
                outgoing: take_members(&mut reader, VOTERS)?,
                learners: take_members(&mut reader, LEARNERS)?,
            },
        }),
        _ => return Err(Malformed("unknown kind of record")),
    };
    reader.finish()?;
    Ok(record)
}

fn begin(out: &mut Vec<u8>, kind: u8, head: Head) -> usize {
    let start = out.len();
    out.extend_from_slice(&[0; 8]);
    out.push(kind | LINKED);
    out.extend_from_slice(&head.group.0);
    out.extend_from_slice(&head.link.0);
    start
}

fn finish(out: &mut [u8], start: usize, seed: u32) {
    let length = u32::try_from(out.len() - start - RECORD_HEADER)
        .expect("a record is bounded by the limits of records and entries");
    out[start + 4..start + 8].copy_from_slice(&length.to_le_bytes());
    let checksum = crc32c::crc32c_append(seed, &out[start + 4..]);
    out[start..start + 4].copy_from_slice(&checksum.to_le_bytes());
}

pub(crate) fn put_cursor(out: &mut Vec<u8>, cursor: Cursor) {
    out.extend_from_slice(&cursor.term.0.to_le_bytes());
    out.extend_from_slice(&cursor.index.0.to_le_bytes());
}

pub(crate) fn take_cursor(reader: &mut Reader) -> Result<Cursor, Malformed> {
    let term = Term(u64::from_le_bytes(reader.array()?));
    let index = Index(u64::from_le_bytes(reader.array()?));
    Ok(Cursor::new(term, index))
}

pub(crate) fn put_member(out: &mut Vec<u8>, member: Member) {
    out.extend_from_slice(&member.peer.0);
    out.extend_from_slice(&member.incarnation.0.to_le_bytes());
}

pub(crate) fn take_member(reader: &mut Reader) -> Result<Member, Malformed> {
    Ok(Member {
        peer: PeerId(reader.array()?),
        incarnation: Incarnation(u64::from_le_bytes(reader.array()?)),
    })
}

fn put_members(out: &mut Vec<u8>, members: &[Member]) {
    put_varint(out, members.len() as u64);
    for member in members {
        put_member(out, *member);
    }
}

fn take_members(reader: &mut Reader, limit: usize) -> Result<Vec<Member>, Malformed> {
    let count = reader.varint()?;
    if count > limit as u64 {
        return Err(Malformed("more members than a configuration may have"));
    }
    (0..count).map(|_| take_member(reader)).collect()
}

fn front<const N: usize>(bytes: &[u8]) -> Result<&[u8; N], Malformed> {
    bytes.first_chunk().ok_or(Malformed("cut short"))
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    let mut word = [0; 4];
    word.copy_from_slice(&bytes[at..at + 4]);
    u32::from_le_bytes(word)
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    let mut word = [0; 8];
    word.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(word)
}
