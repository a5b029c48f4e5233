//! Parses segments, and distinguishes a torn tail from damage.
//!
//! A crash can tear only the last batch, which was not synced and so was never reported durable.
//! That is a *torn tail*, and it is truncated. Synced bytes that are now bad are *damage*, because
//! they were reported durable. The bad bytes look the same in both cases, so the *seal* decides.
//! Every batch header, and the superblock, records how far the log was synced when it was written.
//! Bad bytes before the highest seal found anywhere are damage. To find the seals after bad bytes,
//! the scan searches for the store's marker.
//!
//! Batches have consecutive sequence numbers, and each is synced before the next is written. A
//! skipped number is therefore damage too: a misdirected write, or a missing or truncated segment.
//! The exception is missing batches that the superblock reflects, because the store removes only
//! segments up to that point.
//!
//! A record whose link does not match the group's previous record (see `link`) is bad, even if its
//! checksum is valid. One of the two records comes from another log, as do the records chained to
//! it. The scan can detect this only if the previous batch is present.
//!
//! A segment with a valid header but a different marker is left over from a log rewrite (see
//! `rewrite`), and is ignored.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{Canary, GroupId, Planted};

use crate::{
    link::Links,
    record::{self, BATCH_HEADER, BatchHeader, Position, Record, SEGMENT_HEADER, SegmentHeader},
};

/// A place where the log violates the format.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Bad {
    /// The start of the batch that contains the bad bytes.
    pub(crate) batch: Position,
    /// The start of the bad bytes.
    pub(crate) at: Position,
    /// The group in the record's header, if any.
    pub(crate) group: Option<GroupId>,
    /// Whether the record is intact but has the wrong link. Only then is `group` reliable.
    pub(crate) astray: bool,
}

/// The findings from the segments read so far.
#[derive(Debug)]
pub(crate) struct Scan {
    marker: u64,
    /// Planted bug: checksums and links are ignored.
    ignores_checksums: bool,
    /// The last batch that the superblock reflects.
    known: u64,
    /// The sequence number of the last valid batch.
    sequence: u64,
    /// The links to each group's last record, within the current run of consecutive batches.
    links: Links,
    /// `links` as of the first bad byte. Set once the scan has found a batch after that byte.
    before_bad: Option<Links>,
    /// For each segment, the highest offset that any seal states as synced.
    seals: BTreeMap<u64, u64>,
    /// The length of each segment, without preallocated space.
    lengths: BTreeMap<u64, u64>,
    bad: Vec<Bad>,
    /// Where batches are missing.
    gaps: Vec<Bad>,
    /// The position and sequence number of each valid batch after the first bad byte or gap.
    behind: Vec<(Position, u64)>,
}

/// The classification of a log's bad bytes.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Verdict {
    /// Where the torn tail begins, if there is one.
    pub(crate) torn: Option<Position>,
    /// Synced bytes that are now corrupt or missing.
    pub(crate) damage: Vec<Bad>,
    /// An upper bound on the sequence numbers of the damaged batches.
    pub(crate) damaged_upto: u64,
}

/// The records of one good batch.
pub(crate) type Records = Vec<(GroupId, Record)>;

/// The bad places in a batch: the offset, and `Bad::group` and `Bad::astray`.
type BadPlaces = Vec<(usize, Option<GroupId>, bool)>;

impl Scan {
    /// Starts a scan from the superblock's marker, seal and sequence number.
    pub(crate) fn new(marker: u64, seal: Position, known: u64, planted: Planted) -> Self {
        let mut scan = Self {
            marker,
            ignores_checksums: planted.has(Canary::ChecksumIgnored),
            known,
            sequence: 0,
            links: Links::default(),
            before_bad: None,
            seals: BTreeMap::new(),
            lengths: BTreeMap::new(),
            bad: Vec::new(),
            gaps: Vec::new(),
            behind: Vec::new(),
        };
        scan.note_seal(seal);
        scan
    }

    /// Returns the sequence number of the last good batch.
    pub(crate) fn sequence(&self) -> u64 {
        self.sequence
    }

    /// Tells whether nothing bad has been found so far.
    pub(crate) fn is_sound(&self) -> bool {
        self.bad.is_empty() && self.gaps.is_empty()
    }

    /// Returns the position before which everything had been synced.
    pub(crate) fn seal(&self) -> Position {
        self.seals
            .last_key_value()
            .map(|(segment, offset)| Position {
                segment: *segment,
                offset: *offset,
            })
            .unwrap_or_default()
    }

    /// Takes the links to each group's last record before the first bad byte. After a torn tail is
    /// truncated, the log continues from those records.
    pub(crate) fn take_links(&mut self) -> Links {
        let links = std::mem::take(&mut self.links);
        self.before_bad.take().unwrap_or(links)
    }

    /// Returns the segments read.
    pub(crate) fn segments(&self) -> impl Iterator<Item = u64> {
        self.lengths.keys().copied()
    }

    /// Returns the length of a segment.
    pub(crate) fn length(&self, number: u64) -> u64 {
        self.lengths.get(&number).copied().unwrap_or(0)
    }

    /// Returns true if a segment is left over from a log rewrite.
    pub(crate) fn is_left_over(&self, number: u64, bytes: &[u8]) -> bool {
        SegmentHeader::decode(bytes)
            .is_ok_and(|header| header.number == number && header.marker != self.marker)
    }

    /// Returns true if a file is not a segment: it has the wrong magic and no batch of this log.
    pub(crate) fn is_foreign(&self, bytes: &[u8]) -> bool {
        SegmentHeader::is_foreign(bytes) && self.find(bytes, 0) == bytes.len()
    }

    /// Scans the next segment, and calls `visit` with each valid batch and its position.
    ///
    /// The caller must ignore the batches after a torn tail.
    pub(crate) fn segment(
        &mut self,
        number: u64,
        bytes: &Bytes,
        mut visit: impl FnMut(Position, u64, Records),
    ) {
        let last = self.lengths.last_key_value().map_or(0, |(last, _)| *last);
        // Trailing zeros are preallocated space, unless they are the end of a valid batch.
        let written = written(bytes);
        let at = |offset: usize| Position {
            segment: number,
            offset: offset as u64,
        };
        let mut expected = None;
        let mut offset = 0;
        if let Some(first) = self.header(number, bytes) {
            expected = Some(first);
            offset = SEGMENT_HEADER;
            if first > self.sequence.saturating_add(1) && first.saturating_sub(1) > self.known {
                let gone = number.saturating_sub(1).max(last);
                let length = self.lengths.get(&gone).copied().unwrap_or(0);
                self.gaps.push(Bad::at(Position {
                    segment: gone,
                    offset: length,
                }));
            }
        } else if written > 0 {
            self.bad.push(Bad::at(at(0)));
            offset = self.find(&bytes[..written], 0);
        }
        while offset < written {
            let start = offset;
            match self.batch(bytes, start) {
                Ok((header, records)) => {
                    offset = start + BATCH_HEADER + header.length as usize;
                    if expected.is_some_and(|expected| expected != header.sequence) {
                        // The skipped batches were synced before this one was written, so this one
                        // is a misdirected write that has overwritten them.
                        self.gaps.push(Bad::at(at(start)));
                    }
                    expected = header.sequence.checked_add(1);
                    self.sequence = header.sequence;
                    if !self.bad.is_empty() || !self.gaps.is_empty() {
                        self.behind.push((at(start), header.sequence));
                    }
                    visit(at(start), header.sequence, records);
                }
                Err(bad) => {
                    for (place, group, astray) in bad {
                        self.bad.push(Bad {
                            batch: at(start),
                            at: at(place),
                            group,
                            astray,
                        });
                    }
                    expected = None;
                    offset = self.find(&bytes[..written], start + 1);
                }
            }
        }
        self.lengths.insert(number, offset as u64);
    }

    /// Classifies the bad bytes as a torn tail or as damage. `told` is the superblock's seal.
    pub(crate) fn verdict(&self, told: Position) -> Verdict {
        let seal = self.seal();
        // A seal lies between two batches. A batch that begins before it and claims bytes after it
        // is a misdirected write, and those bytes belong to a later batch that may be intact.
        let torn = self.bad.iter().find(|bad| bad.batch >= seal);
        let mut damage = self.gaps.clone();
        damage.extend(self.bad.iter().filter(|bad| bad.batch < seal));
        let mut cut_short = Vec::new();
        for (segment, sealed) in &self.seals {
            let length = self.lengths.get(segment).copied();
            // A missing segment was either removed on purpose or shows up as a gap. But the store
            // never removes the segment of the superblock's seal, or a later one.
            let needed = *sealed > 0 && *segment >= told.segment;
            let short = length.map_or(needed, |length| length < *sealed);
            if short {
                cut_short.push(Bad::at(Position {
                    segment: *segment,
                    offset: length.unwrap_or(0),
                }));
            }
        }
        damage.extend(&cut_short);
        damage.sort_by_key(|bad| bad.at);
        let damaged_upto = damage.last().map_or(0, |last| {
            let next = self.behind.iter().find(|(at, _)| *at >= last.batch);
            match next {
                Some((_, sequence)) => sequence.saturating_sub(1),
                // A truncated file may have lost more than the sealed bytes.
                None if last.at < told && !cut_short.contains(last) => self.known,
                None => u64::MAX,
            }
        });
        Verdict {
            torn: torn.map(|bad| bad.batch),
            damage,
            damaged_upto,
        }
    }

    fn header(&self, number: u64, bytes: &[u8]) -> Option<u64> {
        let header = SegmentHeader::decode(bytes).ok()?;
        let good =
            header.number == number && header.marker == self.marker && header.first > self.sequence;
        good.then_some(header.first)
    }

    /// Parses the batch at `start`. The error lists each bad place in it.
    fn batch(&mut self, bytes: &Bytes, start: usize) -> Result<(BatchHeader, Records), BadPlaces> {
        let header = BatchHeader::decode(self.marker, &bytes[start..])
            .map_err(|_| vec![(start, None, false)])?;
        self.note_seal(header.seal);
        let end = start + BATCH_HEADER + header.length as usize;
        if header.sequence <= self.sequence || end > bytes.len() {
            return Err(vec![(start, None, false)]);
        }
        if header.sequence != self.sequence.saturating_add(1) {
            self.lose_track();
        }
        let mut rest = bytes.slice(start + BATCH_HEADER..end);
        let seed = record::seed(self.marker, header.sequence);
        let (mut records, mut bad) = (Vec::new(), BadPlaces::new());
        let mut links = Links::default();
        while !rest.is_empty() {
            let place = end - rest.len();
            if self.ignores_checksums {
                record::forge_checksum(&mut rest, seed);
            }
            match record::take_record(&mut rest, seed) {
                Ok(taken) => {
                    let group = taken.group;
                    let last = links.last(group).or_else(|| self.links.last(group));
                    let astray = taken.before.zip(last).is_some_and(|(says, is)| says != is);
                    if astray && !self.ignores_checksums {
                        bad.push((place, Some(group), true));
                    }
                    links.note(group, taken.link);
                    records.push((group, taken.record));
                }
                Err(broken) => {
                    bad.push((place, broken.group, false));
                    rest = broken
                        .length
                        .map_or_else(Bytes::new, |length| rest.slice(length..));
                }
            }
        }
        if bad.is_empty() && records.len() != header.count as usize {
            bad.push((start, None, false));
        }
        if bad.is_empty() {
            self.links.extend(links);
            Ok((header, records))
        } else {
            Err(bad)
        }
    }

    /// Resets the links after a missing batch, because the next records' predecessors are unknown.
    fn lose_track(&mut self) {
        let links = std::mem::take(&mut self.links);
        if !self.is_sound() {
            self.before_bad.get_or_insert(links);
        }
    }

    /// Returns where the next batch header begins, or the end.
    fn find(&self, bytes: &[u8], from: usize) -> usize {
        let marker = self.marker.to_le_bytes();
        let rest = bytes.get(from..).unwrap_or_default();
        rest.windows(marker.len())
            .enumerate()
            .filter(|(_, window)| *window == marker)
            .map(|(distance, _)| from + distance)
            .find(|offset| BatchHeader::decode(self.marker, &bytes[*offset..]).is_ok())
            .unwrap_or(bytes.len())
    }

    fn note_seal(&mut self, seal: Position) {
        let offset = self.seals.entry(seal.segment).or_default();
        *offset = seal.offset.max(*offset);
    }
}

/// Returns the length of a segment without its trailing zeros.
fn written(bytes: &[u8]) -> usize {
    const STEP: usize = 4 << 10;
    let blank = |part: &&[u8]| part.iter().fold(0, |all, byte| all | byte) == 0;
    let steps = bytes.rchunks(STEP).take_while(blank).count();
    let rest = &bytes[..bytes.len().saturating_sub(steps * STEP)];
    rest.iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |last| last + 1)
}

impl Bad {
    /// Returns bad bytes at `at` whose group is unknown.
    fn at(at: Position) -> Self {
        Self {
            batch: at,
            at,
            group: None,
            astray: false,
        }
    }
}
