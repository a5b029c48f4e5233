//! Looks at what a directory holds and changes nothing.
//!
//! The same judgement as at a start (see [`crate::recovery`]): what would be cut as a torn tail,
//! what is damage and whose it is, where each group's log begins and ends. Only the mending is
//! left out. So it needs no requests: the caller reads the files and hands the bytes in.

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

/// What a directory holds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Inspection {
    /// Which life of the directory it is; nothing if both copies of the superblock are bad, or if
    /// there is none yet.
    pub incarnation: Option<Incarnation>,
    /// Whether the log has not begun: the next start begins a new peer.
    pub unborn: bool,
    /// The latest start of this life, counting those that a member has talked to.
    pub boot: u64,
    /// Whether this life is over: the next start begins another one.
    pub ended: bool,
    /// Copies of the superblock that are bad or missing.
    pub bad_copies: usize,
    /// The segments of the log, in order.
    pub segments: Vec<SegmentFound>,
    /// The groups, in order of their ids.
    pub groups: Vec<GroupFound>,
    /// What the next start would cut: nobody was told that it is durable.
    pub torn: Option<Torn>,
    /// Bytes that had been synced and are bad or gone.
    pub damage: Vec<Damage>,
}

/// A segment of the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct SegmentFound {
    /// Its number.
    pub number: u64,
    /// Its length in bytes, without the room that is kept for more.
    pub bytes: u64,
    /// Whether it is left over from a log that was written anew: the next start removes it.
    pub left_over: bool,
    /// Whether it is no segment but for its name: the next start sets it aside.
    pub foreign: bool,
}

/// What the log holds of a group.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct GroupFound {
    /// The group.
    pub group: GroupId,
    /// The history it takes part in.
    pub genesis: Option<GenesisId>,
    /// Its ballot.
    pub ballot: HardState,
    /// The cursor before the first entry.
    pub base: Cursor,
    /// The cursor of the last entry.
    pub last: Cursor,
    /// Where the log once ended, if damage has taken the end of it and it does not end there again.
    pub floor: Option<Cursor>,
}

impl Inspection {
    /// Tells whether something that had been promised is bad or gone, or was and is not there again
    /// yet. (One bad copy of the superblock loses nothing: the other one has it all.)
    pub fn is_damaged(&self) -> bool {
        let lacks_its_end = |group: &GroupFound| group.floor.is_some();
        !self.damage.is_empty() || self.is_forgotten() || self.groups.iter().any(lacks_its_end)
    }

    /// Tells whether what the superblock held is gone: the next start begins another life.
    pub fn is_forgotten(&self) -> bool {
        self.incarnation.is_none() && !self.unborn
    }
}

/// Returns the number of the segment that a file is by its name, if it is one.
pub fn segment_number(name: &str) -> Option<u64> {
    segment::number(name)
}

/// Looks at a directory: at the copies of its superblock (nothing where there is no such file), and
/// at its segments in the order of their numbers. `lived_in` is as in
/// [`StoreOptions`](crate::StoreOptions::lived_in).
///
/// # Errors
/// [`RecoveryError::Format`] for a newer version's; whatever reading a segment ended in.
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
    // As at a start: a peer that has only just been set up has written the first copy at most.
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
