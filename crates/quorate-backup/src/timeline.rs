//! The stored clock readings of one history, and what they prove. This module has no IO.
//!
//! A reading says that an index was committed by a time, on some member's wall clock. Readings are
//! stored as they were taken, so a wrong clock shows as a time that goes back, or that is in the
//! future. Two readings that contradict each other do not show which one is wrong. A time is
//! therefore mapped to an index only if both explanations give the same index.
//!
//! Rejected alternative: clamping times so that they never decrease. One reading that is a year
//! ahead then replaces all readings of that year, and the evidence is gone.

use std::collections::BTreeMap;

use quorate_core::Index;
use serde::{Deserialize, Serialize};

use crate::{
    Time,
    catalog::history::{History, Span},
    limits::{CLOCK_AHEAD, CLOCK_TOLERANCE, EARLIEST_TIME},
};

/// The prefix of the attributes that hold notes. Attributes survive the summaries and compactions
/// of release 0.1.1, which would drop a new field.
const NOTES: &str = "quorate.times.";

/// An index and the time by which it was committed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub(crate) struct Reading {
    pub(crate) index: Index,
    pub(crate) time: Time,
}

/// A fact about a segment's marks that the catalog's first and last times do not show.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Note {
    /// The time went back between two marks.
    Step { before: Reading, after: Reading },
    /// The entries were committed at any time between `since` and their marks.
    Late {
        first: Index,
        last: Index,
        since: Option<Time>,
    },
}

fn parse(text: &str) -> Vec<Note> {
    serde_json::from_str(text).unwrap_or_default()
}

impl History {
    /// Returns the reading that a new segment from `first` on follows.
    pub(crate) fn reading_before(&self, first: Index) -> Option<Reading> {
        let snapshot = self.snapshots.iter().rfind(|it| it.index() < first);
        let snapshot = snapshot.map(|it| Reading {
            index: it.index(),
            time: it.about.created,
        });
        self.tip.as_ref().map(|tip| ends(tip)[1]).or(snapshot)
    }

    fn earliest_time(&self) -> Time {
        let snapshots = self.snapshots.iter().map(|it| it.about.created);
        let log = self.log.iter().flat_map(ends).map(|it| it.time);
        snapshots.chain(log).min().unwrap_or(Time::MAX_UTC)
    }

    /// Returns the attribute that adds `notes`, or `None` if they are stored. An attribute cannot
    /// be removed, so the name of one whose entries were pruned is used again.
    pub(crate) fn attribute_for(&self, notes: &[Note]) -> Option<BTreeMap<String, String>> {
        let (stored, text) = (&self.info.attributes, serde_json::to_string(notes).ok()?);
        if notes.is_empty() || stored.values().any(|it| *it == text) {
            return None;
        }
        let oldest = self.log.first().map_or(Index(0), |span| span.first.index);
        let earliest = self.earliest_time();
        let is_obsolete = |note: &Note| match note {
            Note::Step { before, after } => after.index < oldest && before.time <= earliest,
            Note::Late { last, .. } => *last < oldest,
        };
        let is_free = |name: &String| {
            let notes = stored.get(name).map(|text| parse(text));
            notes.unwrap_or_default().iter().all(is_obsolete)
        };
        let name = (0_u64..).map(|n| format!("{NOTES}{n}")).find(is_free)?;
        Some([(name, text)].into())
    }
}

/// The answer to the question which index a history had reached at a time.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Located {
    /// The reading is the last one at or before the time, and the next entry came after the time.
    At(Reading),
    /// The reading is the history's last, and is before the time.
    AfterEnd(Reading),
    /// The history has no readings up to the time.
    Outside,
    /// The index cannot be told. The state at the time is probably between the two indexes.
    Uncertain(&'static str, Index, Index),
}

/// The readings of a history that are known so far, in the order of their indexes.
#[derive(Debug)]
pub(crate) struct Timeline {
    readings: Vec<Reading>,
    notes: Vec<Note>,
    /// Readings after this time are wrong.
    latest: Time,
}

impl Timeline {
    /// Collects the readings in the catalog. They include every maximum and minimum, so the marks
    /// within a segment only add precision. Readings after `now` count as wrong.
    pub(crate) fn new(history: &History, now: Option<Time>) -> Self {
        let attributes = history.info.attributes.iter();
        let notes = attributes.filter(|it| it.0.starts_with(NOTES));
        let mut timeline = Self {
            readings: Vec::new(),
            notes: notes.flat_map(|it| parse(it.1)).collect(),
            latest: now.map_or(Time::MAX_UTC, |now| now + CLOCK_AHEAD),
        };
        let mut readings = Vec::from_iter(history.snapshots.iter().map(|it| Reading {
            index: it.index(),
            time: it.about.created,
        }));
        let earliest = history.earliest_time();
        for note in &timeline.notes {
            if let Note::Step { before, after } = *note {
                let is_stored = |it: &Reading| !history.spans(it.index, it.index).is_empty();
                readings.extend([before, after].into_iter().filter(is_stored));
                // A pruned reading still contradicts the earlier times that were stored after it.
                let is_pruned = !is_stored(&before) && Some(before.index) <= history.log_end();
                if is_pruned && earliest < before.time && before.time <= timeline.latest {
                    readings.push(before);
                }
            }
        }
        timeline.add(
            readings
                .into_iter()
                .chain(history.log.iter().flat_map(ends)),
        );
        timeline
    }

    pub(crate) fn add(&mut self, readings: impl Iterator<Item = Reading>) {
        self.readings.extend(readings);
        self.readings.sort_unstable();
    }

    /// Yields each reading with whether it can be right. A clock that was reset shows a date that
    /// is older than this program.
    fn judged(&self) -> impl Iterator<Item = (Reading, bool)> {
        let mut saw_recent = false;
        self.readings.iter().map(move |it| {
            let is_recent = it.time.timestamp() >= EARLIEST_TIME;
            saw_recent |= is_recent;
            (*it, it.time <= self.latest && is_recent == saw_recent)
        })
    }

    fn plausible(&self) -> Vec<Reading> {
        self.judged().filter(|it| it.1).map(|it| it.0).collect()
    }

    /// Returns true if the readings show that some clock was wrong.
    pub(crate) fn has_errors(&self) -> bool {
        let goes_back = |it: &[Reading]| it[1].time < it[0].time - CLOCK_TOLERANCE;
        self.judged().any(|it| !it.1) || self.readings.windows(2).any(goes_back)
    }

    /// Returns each entry that follows a reading up to `time` and precedes a later reading.
    pub(crate) fn crossings(&self, time: Time) -> Vec<Index> {
        let pairs = self.readings.windows(2);
        let crossing = pairs.filter(|it| it[0].time <= time && time < it[1].time);
        crossing.map(|it| it[0].index.next()).collect()
    }

    /// Returns the bound on the commit time of a late entry, or `None` if its mark was in time.
    fn late_since(&self, index: Index) -> Option<(Index, Option<Time>)> {
        let covering = self.notes.iter().filter_map(|note| match *note {
            Note::Late { first, last, since } if first <= index && index <= last => {
                Some((last, since))
            }
            _ => None,
        });
        covering.min_by_key(|it| it.1)
    }

    /// Finds the index at `time`. The marks around [`Self::crossings`] must have been added.
    pub(crate) fn locate(&self, time: Time) -> Located {
        const WRONG_CLOCK: &str = "a member's clock was wrong around that time";
        let readings = self.plausible();
        let is_crossing = |at: &usize| readings[at - 1].time <= time && time < readings[*at].time;
        let crossings: Vec<usize> = (1..readings.len()).filter(is_crossing).collect();
        let split = match crossings[..] {
            [] if readings.last().is_some_and(|it| it.time <= time) => readings.len(),
            [] => return Located::Outside,
            [split] => split,
            [first, .., last] => {
                let (first, last) = (readings[first - 1].index, readings[last - 1].index);
                return Located::Uncertain(WRONG_CLOCK, first, last);
            }
        };
        let (earlier, later) = readings.split_at(split);
        let (lower, upper) = (readings[split - 1], later.first());
        let end = self.readings.last().map_or(lower.index, |it| it.index);
        let end = upper.map_or(end, |it| it.index);
        // Either end of the interval may come from a clock that another reading contradicts.
        let above = |it: &&Reading| it.time > lower.time + CLOCK_TOLERANCE;
        let below = |it: &Reading| {
            it.time > time && upper.is_some_and(|upper| it.time < upper.time - CLOCK_TOLERANCE)
        };
        let is_between = |it: Reading| lower.index < it.index && it.index <= end;
        if let Some(highest) = earlier.iter().rfind(above) {
            return Located::Uncertain(WRONG_CLOCK, highest.index, end);
        }
        if later.iter().any(below) || self.judged().any(|it| !it.1 && is_between(it.0)) {
            return Located::Uncertain(WRONG_CLOCK, lower.index, end);
        }
        match self.late_since(lower.index.next()) {
            _ if upper.is_none() => Located::AfterEnd(lower),
            Some((mut last, since)) if time > since.unwrap_or_default() + CLOCK_TOLERANCE => {
                // Each segment has a note of its own.
                while let Some((later, _)) = self.late_since(last.next()) {
                    last = later;
                }
                let reason = "the writer of the backup was stopped or cut off then";
                Located::Uncertain(reason, lower.index, last)
            }
            _ => Located::At(lower),
        }
    }

    /// Returns the time of the newest point that was observed in time.
    pub(crate) fn newest(&self) -> Option<Time> {
        let readings = self.plausible();
        let timely = readings
            .iter()
            .rfind(|it| self.late_since(it.index).is_none());
        timely.or(readings.first()).map(|it| it.time)
    }

    /// Returns the times on both sides of the first step over `time`.
    pub(crate) fn step_over(&self, time: Time) -> Option<(Time, Time)> {
        let readings = self.plausible();
        let upper = readings.iter().position(|it| it.time > time)?;
        Some((readings[upper.checked_sub(1)?].time, readings[upper].time))
    }

    /// Returns the newest snapshot that is certainly not after `cutoff`.
    pub(crate) fn snapshot_by(&self, history: &History, cutoff: Time) -> Option<Index> {
        let (mut highest, mut found) = (Time::UNIX_EPOCH, None);
        for reading in self.plausible().iter().take_while(|it| it.time <= cutoff) {
            highest = highest.max(reading.time);
            let snapshots = &history.snapshots;
            let snapshot = snapshots.binary_search_by_key(&reading.index, |it| it.index());
            let is_own = snapshot.is_ok_and(|at| snapshots[at].about.created == reading.time);
            if is_own && reading.time >= highest - CLOCK_TOLERANCE {
                found = Some(reading.index);
            }
        }
        found
    }
}

/// Returns the readings that the catalog has of a segment or a page.
pub(crate) fn ends(span: &Span) -> [Reading; 2] {
    let ends = [(span.first, span.first_time), (span.last, span.last_time)];
    ends.map(|(cursor, time)| Reading {
        index: cursor.index,
        time,
    })
}
