//! Takes segments apart and tells a torn tail from damage.
//!
//! A crash leaves at most the last batch in pieces, and nothing was ever promised about a batch
//! that was not synced: it is a *torn tail* and is cut. Bytes that had been synced and are bad now
//! are *damage*: somebody was told that they are durable. Nothing in the bad bytes themselves tells
//! which of the two they are. The *seal* does: every batch header (and the superblock) states up to
//! where the log had been synced when it was written, so bad bytes before the greatest seal found
//! anywhere are damage. To find seals behind bad bytes, the scan looks on for the store's marker.
//!
//! Batches are numbered without a gap, and each is synced before the next is written. So a number
//! that is left out is damage too: a batch that lies in the place of another, or a segment that is
//! gone or was cut short, unless the superblock reflects what is missing: only segments up to there
//! are ever removed.
//!
//! A record that does not continue the group's record before it (see `link`) is bad, whole as it
//! may be: one of the two is of another log, and with it whatever it continues, or what continues
//! it. It shows only where the batch before is there.
//!
//! A segment that is well headed by *another* marker is left over from a log that was written anew
//! (see `rewrite`): it says nothing.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{Canary, GroupId, Planted};

use crate::{
    link::Links,
    record::{self, BATCH_HEADER, BatchHeader, Position, Record, SEGMENT_HEADER, SegmentHeader},
};

/// Bytes that are not what the format says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Bad {
    /// Where the batch begins whose bytes they are.
    pub(crate) batch: Position,
    /// Where they begin.
    pub(crate) at: Position,
    /// The group that they name, if they name one.
    pub(crate) group: Option<GroupId>,
    /// Whether that is for sure: the bytes are whole, and do not continue the group's log.
    pub(crate) astray: bool,
}

/// What the segments read so far have told.
#[derive(Debug)]
pub(crate) struct Scan {
    marker: u64,
    /// For a planted bug.
    believes: bool,
    /// The last batch that the superblock reflects.
    known: u64,
    /// The last good batch.
    sequence: u64,
    /// The last records of the groups up to there, as far as batches lie in a row.
    links: Links,
    /// The same before the first bad byte, once there is something behind it.
    before_bad: Option<Links>,
    /// Per segment, up to where some header says that it was synced.
    seals: BTreeMap<u64, u64>,
    /// Per segment, how long it is.
    lengths: BTreeMap<u64, u64>,
    bad: Vec<Bad>,
    /// Where batches are missing.
    gaps: Vec<Bad>,
    /// Where each good batch behind the first bad byte or gap begins, and its number.
    behind: Vec<(Position, u64)>,
}

/// What the bad bytes of a log are.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Verdict {
    /// Where the torn tail begins, if there is one.
    pub(crate) torn: Option<Position>,
    /// What had been synced and is bad or gone.
    pub(crate) damage: Vec<Bad>,
    /// The damaged batches have at most this number.
    pub(crate) damaged_upto: u64,
}

/// The records of one good batch.
pub(crate) type Records = Vec<(GroupId, Record)>;

/// The bad places of a batch, the group that each names, and whether it is astray.
type BadPlaces = Vec<(usize, Option<GroupId>, bool)>;

impl Scan {
    /// Starts with what the superblock says.
    pub(crate) fn new(marker: u64, seal: Position, known: u64, planted: Planted) -> Self {
        let mut scan = Self {
            marker,
            believes: planted.has(Canary::ChecksumIgnored),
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

    /// Takes the last record of each group before the first bad byte: where that is a torn tail,
    /// the log goes on from there.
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

    /// Tells whether a segment is left over from a log that was written anew.
    pub(crate) fn is_left_over(&self, number: u64, bytes: &[u8]) -> bool {
        SegmentHeader::decode(bytes)
            .is_ok_and(|header| header.number == number && header.marker != self.marker)
    }

    /// Tells whether a file is none of the store's: it begins otherwise, and holds nothing of this
    /// log.
    pub(crate) fn is_foreign(&self, bytes: &[u8]) -> bool {
        SegmentHeader::is_foreign(bytes) && self.find(bytes, 0) == bytes.len()
    }

    /// Reads the next segment and hands out its good batches, each with where it begins.
    ///
    /// Those behind the torn tail, if the log has one, do not count.
    pub(crate) fn segment(
        &mut self,
        number: u64,
        bytes: &Bytes,
        mut visit: impl FnMut(Position, u64, Records),
    ) {
        let last = self.lengths.last_key_value().map_or(0, |(last, _)| *last);
        // What follows in zeros is room for more, except where a good batch ends in them.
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
                        // Those left out were synced before this one was written: what lies here
                        // in their place was meant for another.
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

    /// Tells the torn tail from damage; `told` is the superblock's seal.
    pub(crate) fn verdict(&self, told: Position) -> Verdict {
        let seal = self.seal();
        let torn = self.bad.iter().find(|bad| bad.at >= seal);
        let mut damage = self.gaps.clone();
        damage.extend(self.bad.iter().filter(|bad| bad.at < seal));
        let mut cut_short = Vec::new();
        for (segment, sealed) in &self.seals {
            let length = self.lengths.get(segment).copied();
            // One that is not there was removed for good reason, or it leaves a gap; but never the
            // one in which the superblock's seal is, or a later one.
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
            let next = self.behind.iter().find(|(at, _)| *at >= last.at);
            match next {
                Some((_, sequence)) => sequence.saturating_sub(1),
                // What a file lost with its end may be more than what was sealed.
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

    /// Reads the batch at `start`; `Err` tells each bad place in it.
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
            if self.believes {
                record::believe(&mut rest, seed);
            }
            match record::take_record(&mut rest, seed) {
                Ok(taken) => {
                    let group = taken.group;
                    let last = links.last(group).or_else(|| self.links.last(group));
                    let astray = taken.before.zip(last).is_some_and(|(says, is)| says != is);
                    if astray && !self.believes {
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

    /// The batch before the next one is not there: nothing is known of what its records continue.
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

/// Returns how much of a segment there is before it goes on in zeros to its end.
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
    /// Bad from here on, whoever's it was.
    fn at(at: Position) -> Self {
        Self {
            batch: at,
            at,
            group: None,
            astray: false,
        }
    }
}
