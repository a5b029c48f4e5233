//! Read-only inspection of a data directory.
//!
//! Inspection makes the same diagnosis as [`crate::recovery`]: where the torn tail is, which bytes
//! and groups are damaged, and where each group's log begins and ends. It repairs nothing, so it
//! needs no file requests: the caller reads the files and passes in their bytes.

use bytes::Bytes;
use quorate_core::{Cursor, GenesisId, GroupId, HardState, Incarnation, Planted, RecoveredGroup};

use crate::{
    found::Found,
    gap::FindCheckpoint,
    mirror::{self, Mirror},
    recovery::RecoveryError,
    report::{Damage, Torn},
    segment::{self, end_of},
    superblock::{BadCopy, Superblock},
};

/// The contents and the health of a data directory.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Inspection {
    /// The directory's incarnation. `None` if both superblock copies are bad or not yet written.
    pub incarnation: Option<Incarnation>,
    /// Whether the directory has never been used, so the next start creates a new peer.
    pub unborn: bool,
    /// The latest boot number of this incarnation. Only starts that a member has talked to count.
    pub boot: u64,
    /// Whether this incarnation has ended, so the next start begins a new one.
    pub ended: bool,
    /// The number of superblock copies that are bad or missing.
    pub bad_copies: usize,
    /// The segments of the log, in order.
    pub segments: Vec<SegmentFound>,
    /// The groups, in order of their ids.
    pub groups: Vec<GroupFound>,
    /// The torn tail that the next start would truncate. It was never reported durable.
    pub torn: Option<Torn>,
    /// Synced bytes that are now corrupt or missing.
    pub damage: Vec<Damage>,
}

/// A segment of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct SegmentFound {
    /// Its number.
    pub number: u64,
    /// Its length in bytes, without preallocated space.
    pub bytes: u64,
    /// Whether it is left over from a log rewrite. The next start removes it.
    pub left_over: bool,
    /// Whether the file is only named like a segment. The next start renames it.
    pub foreign: bool,
}

/// A summary of one group's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct GroupFound {
    /// The group.
    pub group: GroupId,
    /// The history that the log belongs to.
    pub genesis: Option<GenesisId>,
    /// The hard state: the current term and vote.
    pub ballot: HardState,
    /// The cursor before the first entry.
    pub base: Cursor,
    /// The cursor of the last entry.
    pub last: Cursor,
    /// The log's former end, if damage has shortened the log and it has not grown back yet.
    pub floor: Option<Cursor>,
}

impl Inspection {
    /// Returns true if durable data is corrupt or missing, or was lost earlier and has not been
    /// replicated again. One bad superblock copy does not count, because the other is complete.
    pub fn is_damaged(&self) -> bool {
        let lacks_its_end = |group: &GroupFound| group.floor.is_some();
        !self.damage.is_empty() || self.is_forgotten() || self.groups.iter().any(lacks_its_end)
    }

    /// Returns true if the superblock is lost, so the next start begins a new incarnation.
    pub fn is_forgotten(&self) -> bool {
        self.incarnation.is_none() && !self.unborn
    }
}

/// Parses the segment number from a file name. Returns `None` for any other name.
pub fn segment_number(name: &str) -> Option<u64> {
    segment::number(name)
}

/// Inspects a directory, given its two superblock copies (`None` for a missing file) and its
/// segments in ascending order. `lived_in` is as in
/// [`StoreOptions`](crate::StoreOptions::lived_in).
///
/// # Errors
/// [`RecoveryError::Format`] if a newer version wrote the directory, or the first error that
/// `segments` yields.
pub fn inspect<E: From<RecoveryError>>(
    copies: [Option<Bytes>; 2],
    segments: impl IntoIterator<Item = Result<(u64, Bytes), E>>,
    lived_in: bool,
) -> Result<Inspection, E> {
    Ok(read_logs(copies, segments, lived_in, &mut |_| None)?.0)
}

/// Inspects a directory like [`inspect`], and also returns each group's log as the next start would
/// recover it. `find` is called for each gap in a damaged log.
///
/// # Errors
/// As [`inspect`].
pub fn read_logs<E: From<RecoveryError>>(
    copies: [Option<Bytes>; 2],
    segments: impl IntoIterator<Item = Result<(u64, Bytes), E>>,
    lived_in: bool,
    find: &mut FindCheckpoint<'_>,
) -> Result<(Inspection, Vec<RecoveredGroup>), E> {
    // As in recovery: an interrupted first start has written at most the first copy.
    let begun = lived_in || copies[1].as_ref().is_some_and(|bytes| !bytes.is_empty());
    let copies = copies.map(|bytes| match bytes {
        Some(bytes) => Superblock::decode(&bytes),
        None => Err(BadCopy::Unreadable),
    });
    for copy in &copies {
        if let Err(BadCopy::Format(format)) = copy {
            return Err(RecoveryError::Format(*format).into());
        }
    }
    let bad_copies = copies.iter().filter(|copy| copy.is_err()).count();
    let [a, b] = &copies;
    let chosen = mirror::first_to_write([a.as_ref().ok(), b.as_ref().ok()]);
    let chosen = chosen.and_then(|(counts, first)| {
        let superblock = copies.into_iter().nth(counts)?.ok()?;
        Some((superblock, first))
    });
    let Some((superblock, first)) = chosen else {
        return Ok((without_superblock(begun, bad_copies, segments)?, Vec::new()));
    };
    let mut inspection = Inspection {
        incarnation: Some(superblock.incarnation),
        boot: superblock.lineage.present().number,
        ended: superblock.ended,
        bad_copies,
        ..Inspection::default()
    };
    let mirror = Mirror::new(superblock.version, first, Planted::default());
    let mut found = Found::new(superblock, mirror, Planted::default());
    for segment in segments {
        let (number, bytes) = segment?;
        inspection.push(number, &bytes);
        found.read(number, bytes);
    }
    for segment in &mut inspection.segments {
        segment.left_over = found.left_over.contains(&segment.number);
        segment.foreign = found.foreign.contains(&segment.number);
        if !segment.left_over && !segment.foreign {
            segment.bytes = found.scan.length(segment.number);
        }
    }
    let (verdict, damage) = found.judge(Planted::default(), find);
    inspection.damage = damage;
    inspection.torn = verdict.torn.map(|at| {
        let is_own = |segment: &&SegmentFound| !segment.left_over && !segment.foreign;
        let own = inspection.segments.iter().filter(is_own);
        let behind = own.filter(|segment| segment.number >= at.segment);
        let bytes: u64 = behind.map(|segment| segment.bytes).sum();
        let bytes = bytes.saturating_sub(at.offset);
        Torn { at, bytes }
    });
    found.take();
    inspection.groups = found.recovered.iter().map(GroupFound::of).collect();
    if inspection.ended {
        found.recovered.clear();
    }
    Ok((inspection, found.recovered))
}

fn without_superblock<E>(
    begun: bool,
    bad_copies: usize,
    segments: impl IntoIterator<Item = Result<(u64, Bytes), E>>,
) -> Result<Inspection, E> {
    let mut inspection = Inspection {
        bad_copies,
        ..Inspection::default()
    };
    for segment in segments {
        let (number, bytes) = segment?;
        inspection.push(number, &bytes);
    }
    inspection.unborn = !begun && inspection.segments.is_empty();
    Ok(inspection)
}

impl Inspection {
    fn push(&mut self, number: u64, bytes: &Bytes) {
        self.segments.push(SegmentFound {
            number,
            bytes: bytes.len() as u64,
            left_over: false,
            foreign: false,
        });
    }
}

impl GroupFound {
    fn of(group: &RecoveredGroup) -> Self {
        Self {
            group: group.group,
            genesis: group.genesis,
            ballot: group.ballot,
            base: group.base,
            last: end_of(group.base, &group.entries),
            floor: group.floor,
        }
    }
}
