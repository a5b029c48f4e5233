//! The restorable ranges of a backup and the gaps between them. This module has no IO.

use quorate_core::Index;
use serde::Serialize;

use crate::{
    Time,
    catalog::{
        Catalog,
        history::{History, Pin, Snapshot, Span},
    },
};

/// Consecutive indexes, each of which can be restored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct Range {
    /// The first index.
    pub first: Index,
    /// The last index.
    pub last: Index,
    /// The time of the first index, on the clock of the member that stored it.
    pub first_time: Time,
    /// The time of the last index, on the clock of the member that stored it.
    pub last_time: Time,
}

/// Indexes that cannot be restored, after the first restorable one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct Gap {
    /// The first index.
    pub first: Index,
    /// The last index.
    pub last: Index,
    /// The reason for the gap.
    pub cause: GapCause,
}

/// The reason for a [`Gap`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum GapCause {
    /// The group compacted its log before the entries were uploaded.
    Skipped,
    /// A snapshot is ahead of the stored log. The entries may still be uploaded.
    NotUploaded,
    /// The entries were pruned, and a pin keeps an earlier point.
    Pruned,
}

/// A summary of one history.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct HistoryStatus {
    /// The history's id in hexadecimal.
    pub history: String,
    /// The newest index that can be restored.
    pub restorable_index: Option<Index>,
    /// The time of that index.
    pub restorable_time: Option<Time>,
    /// The restorable ranges, oldest first.
    pub ranges: Vec<Range>,
    /// The gaps, oldest first.
    pub gaps: Vec<Gap>,
    /// The number of snapshots.
    pub snapshots: u64,
    /// The index of the newest snapshot.
    pub snapshot_index: Option<Index>,
    /// The number of segments.
    pub segments: u64,
    /// The stored size of the segments.
    pub segment_bytes: u64,
    /// The pins.
    pub pins: Vec<Pin>,
}

/// A summary of a backup. The first four fields describe the history that a restore uses by
/// default.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
#[non_exhaustive]
pub struct Status {
    /// The history's id in hexadecimal.
    pub history: Option<String>,
    /// The newest index that can be restored.
    pub restorable_index: Option<Index>,
    /// The restorable ranges.
    pub ranges: Vec<Range>,
    /// The gaps.
    pub gaps: Vec<Gap>,
    /// The network's name.
    pub network: Option<String>,
    /// The group's name.
    pub group: Option<String>,
    /// The holder of the lease; see [`Catalog::writer`].
    pub writer: Option<String>,
    /// All histories. The one that held the lease most recently is last.
    pub histories: Vec<HistoryStatus>,
}

impl Catalog {
    /// Summarizes the backup.
    pub fn status(&self) -> Status {
        let default = self.history(None).ok();
        let newest = self.histories.last().map(|history| &history.info);
        Status {
            history: default.map(|history| history.info.id.to_string()),
            restorable_index: default.and_then(History::restorable_index),
            ranges: default.map(History::ranges).unwrap_or_default(),
            gaps: default.map(History::gaps).unwrap_or_default(),
            network: newest.map(|info| info.network.clone()),
            group: newest.map(|info| info.group_name.clone()),
            writer: self.writer().map(str::to_owned),
            histories: self.histories.iter().map(History::status).collect(),
        }
    }
}

impl History {
    /// Returns true if the log can be replayed on an empty state.
    pub(crate) fn replays_from_empty(&self) -> bool {
        self.info.starts_empty
            && self
                .log
                .first()
                .is_some_and(|it| it.first.index == Index(1))
    }

    /// Returns the restorable ranges, oldest first. A range starts at a snapshot and continues as
    /// far as the log does.
    pub fn ranges(&self) -> Vec<Range> {
        let runs = self.log.chunk_by(Span::precedes);
        let runs: Vec<_> = runs.filter_map(|it| it.first().zip(it.last())).collect();
        let start = self.log.first().filter(|_| self.replays_from_empty());
        let start = start.map(|span| (Index(1), span.first_time));
        let snapshots = self.snapshots.iter();
        let snapshots = snapshots.map(|it| (it.index(), it.about.created));
        let mut ranges: Vec<Range> = Vec::new();
        let mut bases: Vec<(Index, Time)> = start.into_iter().chain(snapshots).collect();
        bases.sort_unstable();
        for (first, first_time) in bases {
            let (mut last, mut last_time) = (first, first_time);
            let run = runs.get(runs.partition_point(|run| run.1.last.index < first));
            let run = run.filter(|run| run.0.first.index <= first.next());
            if let Some((_, end)) = run.filter(|run| run.1.last.index > first) {
                (last, last_time) = (end.last.index, end.last_time);
            }
            match ranges.last_mut().filter(|it| it.last.next() >= first) {
                Some(range) => {
                    if last >= range.last {
                        (range.last, range.last_time) = (last, last_time);
                    }
                }
                None => ranges.push(Range {
                    first,
                    last,
                    first_time,
                    last_time,
                }),
            }
        }
        ranges
    }

    /// Returns the newest index that can be restored.
    pub fn restorable_index(&self) -> Option<Index> {
        self.ranges().last().map(|range| range.last)
    }

    /// Returns the gaps between the restorable ranges, and after the last range if the log has
    /// resumed but its snapshot is not stored yet.
    pub fn gaps(&self) -> Vec<Gap> {
        let ranges = self.ranges();
        let ends = ranges.iter().skip(1).map(|it| Index(it.first.0 - 1));
        let holes = ranges.iter().map(|it| it.last.next());
        let holes = holes.zip(ends.chain(self.log_end()));
        let gap = |(first, last): (Index, Index)| {
            let is_skipped = |it: &(Index, Index)| it.0 <= last && first <= it.1;
            let cause = if self.skipped.iter().any(is_skipped) {
                GapCause::Skipped
            } else if self.log_end() < Some(last) {
                GapCause::NotUploaded
            } else {
                GapCause::Pruned
            };
            (first <= last).then_some(Gap { first, last, cause })
        };
        holes.filter_map(gap).collect()
    }

    /// Summarizes the history.
    pub fn status(&self) -> HistoryStatus {
        let ranges = self.ranges();
        HistoryStatus {
            history: self.info.id.to_string(),
            restorable_index: ranges.last().map(|range| range.last),
            restorable_time: ranges.last().map(|range| range.last_time),
            ranges,
            gaps: self.gaps(),
            snapshots: self.snapshots.len() as u64,
            snapshot_index: self.snapshots.last().map(Snapshot::index),
            segments: self.log.iter().map(|span| span.segments).sum(),
            segment_bytes: self.log.iter().map(|span| span.bytes).sum(),
            pins: self.pins.clone(),
        }
    }
}
