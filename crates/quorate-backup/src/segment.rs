//! Log segments and their hash chain.
//!
//! ```text
//! first index | number of entries | number of marks            varints
//! marks: offset from the first index | microseconds since 1970   varints
//! entries, in the encoding of the WAL
//! ```
//!
//! The chain advances per entry, not per segment, so merging segments does not change it.

use bytes::Bytes;
use chrono::DateTime;
use quorate_core::{
    Cursor, Entry, GenesisId, Index,
    wire::{self, Malformed, decode_entry, encode_entry, entry_size, put_varint},
};
use serde::{Deserialize, Serialize};

use crate::{
    Time,
    catalog::history::Span,
    error::{Result, StoreError},
    hash::Hash,
    limits,
    name::Kind,
    objects::Objects,
    task::blocking,
    timeline::{Note, Reading},
};

/// A link of the hash chain. It covers all entries since the log's start or its last gap.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Chain(Hash);

impl Chain {
    /// Returns the link before the entry at `first`, where the stored log starts or resumes.
    pub(crate) fn start(history: GenesisId, first: Index) -> Self {
        Self(Hash::of(&[&history.0[..], &first.0.to_le_bytes()].concat()))
    }

    /// Returns the link after `entry`, which has the index `index`.
    #[must_use]
    pub fn next(self, index: Index, entry: &Entry) -> Self {
        let mut encoded = Vec::new();
        encode_entry(&mut encoded, entry);
        self.next_encoded(index.0, &encoded, &mut Vec::new())
    }

    fn next_encoded(self, index: u64, entry: &[u8], scratch: &mut Vec<u8>) -> Self {
        scratch.clear();
        scratch.extend_from_slice(&index.to_le_bytes());
        scratch.extend_from_slice(entry);
        Self(Hash(*blake3::keyed_hash(&self.0.0, scratch).as_bytes()))
    }
}

/// A statement that all entries up to `index` were committed by `time`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Mark {
    /// The newest committed entry.
    pub index: Index,
    /// The writer's wall clock. It is stored in whole microseconds.
    pub time: Time,
    /// For a late mark, the earliest time at which its entries may have been committed, if known.
    late: Option<Option<Time>>,
}

impl Mark {
    /// Creates a mark.
    pub fn new(index: Index, time: Time) -> Self {
        let late = None;
        Self { index, time, late }
    }

    /// States that the entries since the previous mark were committed at any time from `since` on,
    /// and not just before this mark. A plan refuses the times in between.
    #[must_use]
    pub fn late(mut self, since: Option<Time>) -> Self {
        self.late = Some(since);
        self
    }
}

/// Consecutive log entries.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Segment {
    /// The index of the first entry.
    pub first: Index,
    /// The entries; never empty.
    pub entries: Vec<Entry>,
    /// The marks within the entries, in order.
    pub marks: Vec<Mark>,
    /// The size of the download.
    pub bytes: u64,
}

impl Segment {
    /// Returns the index of the last entry.
    pub fn last(&self) -> Index {
        Index(self.first.0 + self.entries.len() as u64 - 1)
    }

    /// Takes the entries for one segment from the front of `entries`.
    ///
    /// The segment gets a mark at its last entry, at `now` if `marks` has none. `previous` is the
    /// history's last stored reading. The notes must be stored before the segment.
    pub(crate) fn cut(
        first: Index,
        entries: &[Entry],
        marks: &[Mark],
        previous: Option<Reading>,
        now: Time,
    ) -> (Self, Vec<Note>) {
        let mut bytes = 0;
        let fitting = entries
            .iter()
            .take(limits::SEGMENT_ENTRIES)
            .take_while(|entry| {
                let fits = bytes < limits::SEGMENT_CUT_BYTES;
                bytes += entry_size(entry);
                fits
            });
        let mut segment = Self {
            first,
            entries: fitting.cloned().collect(),
            marks: Vec::new(),
            bytes: 0,
        };
        let last = segment.last();
        let mut marks: Vec<Mark> = marks
            .iter()
            .filter(|it| it.index >= first)
            .copied()
            .collect();
        marks.sort_by_key(|mark| (mark.index, mark.time));
        marks.push(Mark::new(last, now));
        let (mut notes, mut previous) = (Vec::new(), previous);
        for mark in marks {
            let index = mark.index.min(last);
            if segment.marks.last().is_some_and(|it| it.index >= index) {
                continue;
            }
            let micros = mark.time.timestamp_micros().max(0);
            let time = DateTime::from_timestamp_micros(micros).unwrap_or_default();
            let mut after = Reading { index, time };
            // The first reading of a history has no earlier time that a restore could ask for.
            if let Some(before) = previous {
                if time < before.time - limits::CLOCK_TOLERANCE {
                    notes.push(Note::Step { before, after });
                } else {
                    after.time = time.max(before.time);
                }
                let first = before.index.next().max(first);
                match (mark.late, notes.last_mut()) {
                    (None, _) => {}
                    (Some(_), Some(Note::Late { last, .. })) if last.next() == first => {
                        *last = index;
                    }
                    (Some(since), _) => {
                        let last = index;
                        notes.push(Note::Late { first, last, since });
                    }
                }
            }
            segment.marks.push(Mark::new(index, after.time));
            previous = Some(after);
        }
        (segment, notes)
    }

    /// Drops the entries outside `first..=last`, which must overlap the segment.
    pub(crate) fn trim(mut self, first: Index, last: Index) -> Self {
        let (first, last) = (first.max(self.first), last.min(self.last()));
        self.entries.truncate((last.0 - self.first.0 + 1) as usize);
        self.entries.drain(..(first.0 - self.first.0) as usize);
        self.marks
            .retain(|mark| (first..=last).contains(&mark.index));
        self.first = first;
        self
    }

    /// Returns the segment's bytes, and the link after its last entry.
    fn encode(&self, mut chain: Chain) -> (Bytes, Chain) {
        let (mut out, mut scratch) = (Vec::new(), Vec::new());
        put_varint(&mut out, self.first.0);
        put_varint(&mut out, self.entries.len() as u64);
        put_varint(&mut out, self.marks.len() as u64);
        for mark in &self.marks {
            put_varint(&mut out, mark.index.0 - self.first.0);
            put_varint(&mut out, mark.time.timestamp_micros().unsigned_abs());
        }
        for (index, entry) in (self.first.0..).zip(&self.entries) {
            let start = out.len();
            encode_entry(&mut out, entry);
            chain = chain.next_encoded(index, &out[start..], &mut scratch);
        }
        (out.into(), chain)
    }

    fn decode(content: &Bytes, mut chain: Chain) -> Result<(Self, Chain), Malformed> {
        let mut reader = wire::Reader::new(content.clone());
        let (first, entries, marks) = (reader.varint()?, reader.varint()?, reader.varint()?);
        let most = limits::SEGMENT_ENTRIES.min(reader.remaining() / 2) as u64;
        if !(1..=most).contains(&entries) || marks > entries || first >= 1 << 63 {
            return Err(Malformed("its counts are out of range"));
        }
        let mut segment = Self {
            first: Index(first),
            entries: Vec::with_capacity(entries as usize),
            marks: Vec::new(),
            bytes: 0,
        };
        for _ in 0..marks {
            let (offset, micros) = (reader.varint()?, i64::try_from(reader.varint()?).ok());
            let time = micros.and_then(DateTime::from_timestamp_micros);
            let time = time.filter(|_| offset < entries);
            let time = time.ok_or(Malformed("a mark is out of range"))?;
            segment.marks.push(Mark::new(Index(first + offset), time));
        }
        let mut scratch = Vec::new();
        for index in first..first + entries {
            let start = content.len() - reader.remaining();
            segment.entries.push(decode_entry(&mut reader)?);
            let encoded = &content[start..content.len() - reader.remaining()];
            chain = chain.next_encoded(index, encoded, &mut scratch);
        }
        reader.finish()?;
        Ok((segment, chain))
    }

    fn cursors(&self) -> Option<(Cursor, Cursor)> {
        let first = Cursor::new(self.entries.first()?.term, self.first);
        Some((first, Cursor::new(self.entries.last()?.term, self.last())))
    }

    /// Uploads the segment, and returns its line for the catalog.
    pub(crate) async fn write(
        self,
        objects: &Objects,
        generation: u64,
        chain_in: Chain,
    ) -> Result<Span> {
        let times = self.marks.first().zip(self.marks.last());
        let times = times.map(|(first, last)| (first.time, last.time));
        let Some(((first, last), (first_time, last_time))) = self.cursors().zip(times) else {
            return Err(StoreError::Invalid("a segment is empty".to_owned()));
        };
        let (content, chain_out) = blocking(move || self.encode(chain_in)).await;
        let raw_bytes = content.len() as u64;
        let object = objects.write(Kind::Segment, generation, content).await?;
        Ok(Span {
            first,
            last,
            first_time,
            last_time,
            chain_in,
            chain_out,
            segments: 1,
            bytes: object.bytes,
            raw_bytes,
            object,
        })
    }

    /// Downloads a segment and checks it against its line in the catalog.
    pub(crate) async fn read(objects: &Objects, span: &Span) -> Result<Self> {
        let content = objects.read(Kind::Segment, span.object).await?;
        let chain_in = span.chain_in;
        let decoded = blocking(move || Self::decode(&content, chain_in)).await;
        let damaged = |reason| objects.client.damaged(span.name(), reason);
        let (mut segment, chain_out) = decoded.map_err(|error| damaged(error.0))?;
        if segment.cursors() != Some((span.first, span.last)) || chain_out != span.chain_out {
            return Err(damaged("its entries do not match the hash chain"));
        }
        segment.bytes = span.bytes;
        Ok(segment)
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*};
    use quorate_core::{Body, Term};

    use super::*;

    fn segment(commands: Vec<Vec<u8>>) -> Segment {
        let entry = |command: Vec<u8>| Entry {
            term: Term(2),
            body: Body::Command(command.into()),
        };
        let entries: Vec<Entry> = commands.into_iter().map(entry).collect();
        Segment::cut(Index(5), &entries, &[], None, Time::default()).0
    }

    proptest! {
        #[test]
        fn a_segment_reads_back_with_the_chain_of_its_entries(
            commands in vec(vec(any::<u8>(), 0..40), 1..20),
        ) {
            let (segment, start) = (segment(commands), Chain(Hash([1; 32])));
            let (content, chain) = segment.encode(start);
            let entries = (5..).map(Index).zip(&segment.entries);
            prop_assert_eq!(entries.fold(start, |link, (at, entry)| link.next(at, entry)), chain);
            prop_assert_eq!(Segment::decode(&content, start).unwrap(), (segment, chain));
        }

        #[test]
        fn altered_content_never_decodes_to_the_same_segment_and_never_panics(
            commands in vec(vec(any::<u8>(), 0..8), 1..6), at: usize, change in 1..=255_u8,
            noise in vec(any::<u8>(), 0..40),
        ) {
            let (segment, start) = (segment(commands), Chain(Hash([1; 32])));
            let (content, chain) = segment.encode(start);
            let (at, mut altered) = (at % content.len(), content.to_vec());
            altered[at] ^= change;
            let extended = [&content[..at], &noise[..], &[0xff]].concat();
            for bytes in [altered.into(), content.slice(..at), extended.into()] {
                let is_same = Segment::decode(&bytes, start).ok() == Some((segment.clone(), chain));
                prop_assert!(!is_same || bytes == content);
            }
        }
    }
}
