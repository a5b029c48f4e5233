//! The list of segments: which groups need each one, and which can be removed.
//!
//! A segment is removed whole, once no group needs it. A group needs a segment that holds its last
//! base record, or a live entry above its base. To decide this, each segment tracks the highest
//! live index of each group; an append after entry `p` lowers that index to `p` in all segments.
//! Each group tracks its base and the segment of its base record. These numbers reflect only
//! *synced* records, because a base that a crash can still undo must not free anything.
//!
//! Overwritten entries above the base are kept until the base passes them, because replay needs
//! them to apply the later records, even those that are overwritten too.
//!
//! **Copying forward.** A group that rarely writes pins a segment with a few records until its log
//! is compacted. If only such *cold* groups pin old segments, and their logs are at most half the
//! size of those segments, the logs are appended again. The core holds the entries, so the store
//! asks it for them ([`StoreEffects::cold`]). This adds at most half a byte per byte written, and
//! bounds the space that cold groups pin beyond their own logs. Reading the records back from the
//! old segments was rejected, because the reads would block the thread that syncs.
//!
//! [`StoreEffects::cold`]: crate::StoreEffects::cold
//!
//! Removals are not synced. If a crash undoes one, the segment is replayed again with the same
//! result (see `replay`), and is removed again. The segment with the end of the synced log is never
//! removed, because a missing last segment counts as damage.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Canary, Cursor, Entry, Genesis, GenesisId, GroupId, Index, Planted, limits::COPIED_LOG,
    wire::entry_size,
};

use crate::{
    file::FileId,
    limits,
    record::{Base, Position, Record},
    stored_log::Extent,
    superblock::Facts,
};

/// What one record changed, once its batch is synced.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Change {
    /// The log restarted with its genesis entry.
    Genesis { genesis: GenesisId, end: Cursor },
    /// A history is refused permanently. With `drop`, the log belonged to it and is dropped.
    Refused { genesis: GenesisId, drop: bool },
    /// A history has dissolved. With `drop`, the log belonged to it and is dropped.
    Dissolved {
        genesis: GenesisId,
        into: GenesisId,
        drop: bool,
    },
    /// Entries follow `previous` up to `end`.
    Appended {
        previous: Index,
        end: Cursor,
        /// The approximate size of the entries.
        bytes: u64,
    },
    /// The log starts after `base` and ends at `end`.
    Based {
        genesis: GenesisId,
        base: Index,
        end: Cursor,
        keep: bool,
    },
}

/// The segments of a log, the newest last.
#[derive(Debug, Default)]
pub(crate) struct Segments {
    list: Vec<Segment>,
    bases: BTreeMap<GroupId, BaseAt>,
}

#[derive(Debug)]
struct Segment {
    number: u64,
    /// Where the next batch goes, if this is the newest.
    end: u64,
    /// The entries that the segment holds, per group.
    held: BTreeMap<GroupId, Held>,
}

/// A summary of one group's entries in a segment.
#[derive(Clone, Copy, Debug, Default)]
struct Held {
    /// The highest index that has not been overwritten.
    highest: Index,
    /// Bytes of entries, including superseded ones.
    bytes: u64,
}

/// A group's base, and the segment that holds its base record.
#[derive(Clone, Copy, Debug, Default)]
struct BaseAt {
    base: Index,
    segment: Option<u64>,
}

/// Returns the name of segment `number`.
pub(crate) fn name(number: u64) -> String {
    format!("log-{number:010}")
}

/// Returns the name under which segment `number` is set aside. `time` is a unique value that keeps
/// the names from different recoveries apart.
pub(crate) fn name_aside(time: u64, number: u64) -> String {
    format!("lost-{time:016x}-{number:010}")
}

/// Returns the number of the segment called `name`, if it is one.
pub(crate) fn number(name: &str) -> Option<u64> {
    let number = name.strip_prefix("log-")?.parse().ok()?;
    (self::name(number) == name).then_some(number)
}

/// Returns the file id of segment `number`. Ids 0 and 1 are the superblock copies.
pub(crate) fn file(number: u64) -> FileId {
    FileId(number.saturating_add(2))
}

impl Change {
    /// Returns the change that `record` makes.
    pub(crate) fn of(record: &Record) -> Self {
        match record {
            Record::Genesis(genesis) => Self::Genesis {
                genesis: genesis.id(),
                end: Genesis::CURSOR,
            },
            Record::Refuse { genesis, drop } => Self::Refused {
                genesis: *genesis,
                drop: *drop,
            },
            Record::Dissolve {
                genesis,
                into,
                drop,
            } => Self::Dissolved {
                genesis: *genesis,
                into: *into,
                drop: *drop,
            },
            Record::Append { previous, entries } => Self::Appended {
                previous: previous.index,
                end: end_of(*previous, entries),
                bytes: entries.iter().map(|entry| entry_size(entry) as u64).sum(),
            },
            Record::Base(base) => Self::based(base),
        }
    }

    /// Returns what a base record changes.
    pub(crate) fn based(base: &Base) -> Self {
        Self::Based {
            genesis: base.genesis,
            base: base.base.index,
            end: base.end,
            keep: base.keep,
        }
    }

    /// Applies the change to its group's facts. Returns true if the superblock must be rewritten.
    pub(crate) fn note(self, sequence: u64, facts: &mut Facts) -> bool {
        match self {
            Self::Appended { end, .. } => facts.reach(end),
            Self::Genesis { genesis, end } => {
                facts.genesis = Some(genesis);
                facts.since = sequence;
                facts.sealed = end;
                facts.floor = None;
                true
            }
            Self::Refused { genesis, drop } => {
                facts.refuse(genesis);
                if drop {
                    facts.drop_log(sequence);
                }
                true
            }
            Self::Dissolved {
                genesis,
                into,
                drop,
            } => {
                facts.add_tombstone(genesis, into);
                if drop {
                    facts.drop_log(sequence);
                }
                true
            }
            Self::Based {
                genesis, end, keep, ..
            } => {
                let begins = facts.genesis != Some(genesis);
                facts.genesis = Some(genesis);
                if begins {
                    facts.floor = None;
                }
                if begins && !keep {
                    facts.since = sequence;
                }
                facts.reach(end) || begins
            }
        }
    }
}

/// Returns the cursor of the last of `entries`, which follow `previous`.
pub(crate) fn end_of(previous: Cursor, entries: &[Entry]) -> Cursor {
    let index = previous.index.0.saturating_add(entries.len() as u64);
    entries
        .last()
        .map_or(previous, |last| Cursor::new(last.term, Index(index)))
}

impl Segments {
    /// Adds a segment as the newest.
    pub(crate) fn push(&mut self, number: u64, end: u64) {
        self.list.push(Segment {
            number,
            end,
            held: BTreeMap::new(),
        });
    }

    /// Returns where the next batch goes, if there is a segment at all.
    pub(crate) fn end(&self) -> Option<Position> {
        self.list.last().map(|segment| Position {
            segment: segment.number,
            offset: segment.end,
        })
    }

    /// Moves the end of the newest segment.
    pub(crate) fn set_end(&mut self, offset: u64) {
        if let Some(segment) = self.list.last_mut() {
            segment.end = offset;
        }
    }

    /// Takes segments after `number` off the list and returns their numbers.
    pub(crate) fn drop_after(&mut self, number: u64) -> Vec<u64> {
        let at = self
            .list
            .partition_point(|segment| segment.number <= number);
        self.list
            .drain(at..)
            .map(|segment| segment.number)
            .collect()
    }

    /// Returns the segments that have entries of `group`, oldest first.
    pub(crate) fn extents(&self, group: GroupId) -> impl Iterator<Item = Extent> {
        self.list.iter().filter_map(move |segment| {
            let end = Position {
                segment: segment.number,
                offset: segment.end,
            };
            let highest = segment.held.get(&group)?.highest;
            Some(Extent { end, highest })
        })
    }

    /// Returns how many segments there are.
    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }

    /// Applies a synced record in the newest segment to a log that ended at `end`. Returns true if
    /// a segment may have become removable.
    ///
    /// Cost: O(log groups) for an append that follows the log's end, else O(segments).
    pub(crate) fn apply(&mut self, group: GroupId, change: Change, end: Index) -> bool {
        match change {
            Change::Appended {
                previous,
                end: last,
                bytes,
            } => {
                let cuts = previous < end;
                if cuts {
                    self.cut(group, previous);
                }
                // An empty append pins its segment like one entry. Until the base passes that
                // index, only this record shows that the log was truncated.
                self.hold(group, last.index.max(previous.next()), bytes);
                cuts
            }
            Change::Genesis { end, .. } => {
                self.forget(group);
                self.hold(group, end.index, 0);
                true
            }
            Change::Refused { drop, .. } | Change::Dissolved { drop, .. } => {
                if drop {
                    self.forget(group);
                }
                drop
            }
            Change::Based {
                base, end, keep, ..
            } => {
                if keep {
                    self.cut(group, end.index);
                } else {
                    self.forget(group);
                }
                let segment = self.list.last().map(|segment| segment.number);
                self.bases.insert(group, BaseAt { base, segment });
                true
            }
        }
    }

    /// Takes the segments that nothing needs off the list and returns their numbers.
    ///
    /// `sealed` is the segment in which the synced part of the log ends; it and later ones stay.
    /// Cost: O(segments * groups in them).
    pub(crate) fn sweep(&mut self, sealed: u64, planted: Planted) -> Vec<u64> {
        let bases = &self.bases;
        let told_in: BTreeSet<u64> = bases.values().filter_map(|at| at.segment).collect();
        let mut free = Vec::new();
        self.list.retain(|segment| {
            let keep = segment.number >= sealed
                || told_in.contains(&segment.number)
                || segment.holds_above(bases, planted);
            if !keep {
                free.push(segment.number);
            }
            keep
        });
        free
    }

    /// Returns cold groups whose logs should be copied forward to free segments before `sealed`, up
    /// to `COPIED_LOG` bytes in total. If copying is not worthwhile, returns the `slow` groups.
    ///
    /// Cost: O(segments * groups in them).
    pub(crate) fn cold(&self, sealed: u64, segment_bytes: u64) -> Vec<GroupId> {
        let mut logs: BTreeMap<GroupId, Held> = BTreeMap::new();
        for (group, held) in self.list.iter().flat_map(|segment| &segment.held) {
            if held.highest > self.base_of(*group) {
                let log = logs.entry(*group).or_insert(Held {
                    highest: Index(0),
                    bytes: limits::COPIED_BASE,
                });
                log.highest = log.highest.max(held.highest);
                log.bytes += held.bytes;
            }
        }
        let is_cold = |group: &GroupId| {
            // A log with only its genesis is not copied, because the genesis is a special record.
            let begun = |log: &Held| log.highest > Genesis::CURSOR.index;
            let log = logs.get(group).filter(|log| begun(log));
            log.is_some_and(|log| log.bytes <= COPIED_LOG)
        };
        let (mut cold, mut bytes, mut freed) = (BTreeSet::new(), 0, 0);
        for segment in self.list.iter().filter(|one| one.number < sealed) {
            let holders = self.holders(segment);
            if holders.iter().all(is_cold) {
                freed += segment.end;
                let new = holders.into_iter().filter(|group| cold.insert(*group));
                bytes += new.map(|group| logs[&group].bytes).sum::<u64>();
            }
        }
        if freed < limits::COLD_SEGMENTS * segment_bytes || bytes > freed / 2 {
            return self.slow(&logs, sealed, segment_bytes);
        }
        let mut together = 0;
        let fits = |group: &GroupId| {
            together += logs[group].bytes;
            together <= COPIED_LOG
        };
        cold.into_iter().take_while(fits).collect()
    }

    /// Returns the groups whose logs are too long to copy forward, but pin many segments with a few
    /// records each. Only a checkpoint can shorten such a log.
    fn slow(
        &self,
        logs: &BTreeMap<GroupId, Held>,
        sealed: u64,
        segment_bytes: u64,
    ) -> Vec<GroupId> {
        let old = self.list.iter().filter(|one| one.number < sealed);
        let mut spread: BTreeMap<GroupId, u64> = BTreeMap::new();
        for segment in old {
            for group in self.holders(segment) {
                *spread.entry(group).or_default() += segment.end;
            }
        }
        let is_slow = |(group, held): &(GroupId, u64)| {
            let log = logs.get(group).map_or(0, |log| log.bytes);
            log > COPIED_LOG && *held >= (2 * log).max(limits::COLD_SEGMENTS * segment_bytes)
        };
        let slow = spread.into_iter().filter(is_slow);
        slow.map(|(group, _)| group).collect()
    }

    /// Returns the groups that need a segment.
    fn holders(&self, segment: &Segment) -> BTreeSet<GroupId> {
        let held = segment.held.iter();
        let held = held.filter(|(group, held)| held.highest > self.base_of(**group));
        let told = self
            .bases
            .iter()
            .filter(|(_, at)| at.segment == Some(segment.number));
        held.map(|(group, _)| *group)
            .chain(told.map(|(group, _)| *group))
            .collect()
    }

    fn base_of(&self, group: GroupId) -> Index {
        self.bases.get(&group).map_or(Index(0), |at| at.base)
    }

    fn hold(&mut self, group: GroupId, index: Index, bytes: u64) {
        if let Some(segment) = self.list.last_mut() {
            let held = segment.held.entry(group).or_default();
            held.highest = index.max(held.highest);
            held.bytes += bytes;
        }
    }

    /// Marks the group's entries above `index` as overwritten.
    fn cut(&mut self, group: GroupId, index: Index) {
        for segment in &mut self.list {
            if let Some(held) = segment.held.get_mut(&group) {
                held.highest = index.min(held.highest);
            }
        }
    }

    /// Marks all of the group's records so far as superseded.
    fn forget(&mut self, group: GroupId) {
        self.bases.remove(&group);
        for segment in &mut self.list {
            segment.held.remove(&group);
        }
    }
}

impl Segment {
    fn holds_above(&self, bases: &BTreeMap<GroupId, BaseAt>, planted: Planted) -> bool {
        let mut held = self.held.iter().map(|(group, held)| {
            let base = bases.get(group).map_or(Index(0), |at| at.base);
            held.highest > base
        });
        if planted.has(Canary::BusyGroupFrees) {
            return !self.held.is_empty() && held.all(|above| above);
        }
        held.any(|above| above)
    }
}
