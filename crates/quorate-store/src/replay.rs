//! Rebuilds the groups' logs from the remaining records.
//!
//! Records are replayed in write order, but some are missing. A segment is removed once all its
//! records are superseded, while an older one may remain because another group needs it or because
//! a crash undid its removal. A record may therefore follow a missing entry, or entries that a
//! removed record had overwritten.
//!
//! Replay is still sound. Every record that wrote or truncated the log above a group's last base is
//! in a remaining segment, and an append drops everything after the entry that it follows. So the
//! only stale entries that could survive are those after the log's end at the time of the last
//! base, and the base record stores that end.
//!
//! During replay a log may have a *hole*: it is known up to one cursor, and again from a later one.
//! A later base record closes the hole. If none does, records are missing, which is damage. The
//! part before the hole is then the log, and the part after it only shows where the log once ended.
//!
//! A cursor identifies an entry and all earlier ones (log matching). An append that follows a known
//! cursor therefore fits, whichever records were lost in between.

use std::collections::BTreeMap;

use quorate_core::{
    Body, Configuration, Cursor, Entry, Genesis, GenesisId, GroupId, Index, RecoveredGroup, Term,
};

use crate::{
    gap::{FindCheckpoint, LogGap},
    record::{Base, Record},
    segment::end_of,
    superblock::Facts,
};

/// The logs of all groups as far as they have been replayed.
#[derive(Debug, Default)]
pub(crate) struct ReplayedLogs {
    logs: BTreeMap<GroupId, Log>,
}

/// One group's log as far as it has been replayed.
#[derive(Debug, Default)]
struct Log {
    base: Cursor,
    configuration: Configuration,
    /// The entries after `base`, without a gap.
    entries: Vec<Entry>,
    /// The known entries after a hole.
    beyond: Option<Run>,
    /// The genesis record, if one was replayed.
    genesis: Option<Genesis>,
    /// The last batch with a record of the group.
    sequence: u64,
}

/// Consecutive entries.
#[derive(Clone, Debug)]
struct Run {
    /// The cursor before the first one.
    start: Cursor,
    entries: Vec<Entry>,
}

/// Returns the first log entry of the history that `genesis` starts.
pub fn genesis_entry(genesis: &Genesis) -> Entry {
    Entry {
        term: Genesis::CURSOR.term,
        body: Body::Configuration(Box::new(genesis.configuration())),
    }
}

impl ReplayedLogs {
    /// Applies a record of the batch with this sequence number.
    pub(crate) fn apply(&mut self, sequence: u64, group: GroupId, record: Record) {
        let log = self.logs.entry(group).or_default();
        log.sequence = sequence;
        match record {
            Record::Genesis(genesis) => {
                *log = Log {
                    entries: vec![genesis_entry(&genesis)],
                    genesis: Some(genesis),
                    sequence,
                    ..Log::default()
                }
            }
            Record::Refuse { drop: false, .. } | Record::Dissolve { drop: false, .. } => {}
            Record::Refuse { drop: true, .. } | Record::Dissolve { drop: true, .. } => {
                *log = Log {
                    sequence,
                    ..Log::default()
                }
            }
            Record::Append { previous, entries } => log.append(previous, entries),
            Record::Base(base) => log.rebase(base),
        }
    }

    /// Discards a group's entries, because an unknown subset of them comes from another log.
    pub(crate) fn discard_entries(&mut self, group: GroupId) {
        if let Some(log) = self.logs.get_mut(&group) {
            log.beyond = Some(Run::after(log.end()));
            log.entries.clear();
        }
    }

    /// Starts a group's log after a checkpoint, if `find` has one that closes its last gap.
    pub(crate) fn close_gap(
        &mut self,
        group: GroupId,
        genesis: GenesisId,
        find: &mut FindCheckpoint<'_>,
    ) {
        let Some(log) = self.logs.get_mut(&group) else {
            return;
        };
        let Some(intact) = &log.beyond else {
            return;
        };
        let gap = LogGap {
            group,
            genesis,
            base: log.base,
            start: intact.start,
            entries: &intact.entries,
        };
        let found = find(&gap).filter(|it| it.genesis == genesis && gap.is_closed_by(it.cursor));
        if let Some(checkpoint) = found {
            log.rebase(Base {
                base: checkpoint.cursor,
                end: log.end(),
                genesis,
                keep: true,
                configuration: checkpoint.configuration,
            });
        }
    }

    /// Returns the end of the group's log.
    pub(crate) fn end(&self, group: GroupId) -> Cursor {
        self.logs.get(&group).map(Log::end).unwrap_or_default()
    }

    /// Returns the last batch with a record of the group.
    pub(crate) fn touched(&self, group: GroupId) -> u64 {
        self.logs.get(&group).map_or(0, |log| log.sequence)
    }

    /// Returns the end of the group's log before any hole.
    pub(crate) fn whole(&self, group: GroupId) -> Cursor {
        self.logs.get(&group).map(Log::whole).unwrap_or_default()
    }

    /// Returns the index of the group's first missing entry, if any.
    ///
    /// `sequence` is the last batch that `facts` reflect.
    pub(crate) fn hole(&self, group: GroupId, sequence: u64, facts: &Facts) -> Option<Index> {
        let log = self.logs.get(&group);
        let whole = self.whole(group);
        if let Some(beyond) = log.and_then(|log| log.beyond.as_ref()) {
            return Some(whole.index.min(beyond.start.index).next());
        }
        // Without records newer than the facts, the log must end at `facts.sealed`.
        let untouched = self.touched(group) <= sequence;
        (untouched && whole != facts.sealed).then(|| whole.index.min(facts.sealed.index).next())
    }

    /// Removes and returns a group's recovered log, without any entries after a hole.
    ///
    /// If the log's end or its floor has a higher term than the hard state, the hard state's term
    /// is raised. The entries reached the disk before the hard state did, and a peer that holds
    /// entries of a term has seen that term.
    pub(crate) fn take(&mut self, group: GroupId, facts: &mut Facts) -> RecoveredGroup {
        let log = self.logs.remove(&group).unwrap_or_default();
        let end = log.whole();
        facts.sealed = end;
        facts.floor = facts.floor.filter(|floor| end < *floor);
        let heard = match facts.floor {
            Some(floor) => floor.term.max(end.term),
            None => end.term,
        };
        if heard > facts.ballot.term {
            facts.ballot.term = heard;
            facts.ballot.voted_for = None;
        }
        let bare = log.base == Cursor::ZERO && end == Genesis::CURSOR;
        RecoveredGroup {
            group,
            genesis: facts.genesis,
            founding: log.genesis.filter(|_| bare),
            refused: facts.refused.clone(),
            tombstones: facts.tombstones.clone(),
            ballot: facts.ballot,
            base: log.base,
            configuration: log.configuration,
            entries: log.entries,
            floor: facts.floor,
        }
    }
}

impl Log {
    /// Returns the end of the log, including the entries after a hole.
    fn end(&self) -> Cursor {
        match &self.beyond {
            Some(beyond) => end_of(beyond.start, &beyond.entries),
            None => self.whole(),
        }
    }

    /// Returns the end of the log before any hole.
    fn whole(&self) -> Cursor {
        end_of(self.base, &self.entries)
    }

    fn append(&mut self, previous: Cursor, entries: Vec<Entry>) {
        if let Some(position) = position(self.base, &self.entries, previous) {
            self.entries.truncate(position);
            self.entries.extend(entries);
            self.beyond = None;
            return;
        }
        let beyond = self.beyond.get_or_insert_with(|| Run::after(previous));
        match beyond.position(previous) {
            Some(position) => beyond.entries.truncate(position),
            None => *beyond = Run::after(previous),
        }
        beyond.entries.extend(entries);
    }

    /// Applies a base record. Keeps the entries after the base that are contiguous with the
    /// record's end, and any entries before a hole that directly follow the base.
    fn rebase(&mut self, base: Base) {
        let (at, end) = (base.base, base.end);
        let mut before = Run {
            start: self.base,
            entries: std::mem::take(&mut self.entries),
        };
        let beyond = self.beyond.take();
        self.base = at;
        self.configuration = base.configuration;
        if !base.keep {
            return;
        }
        let mut run = match beyond.filter(|run| run.position(end).is_some()) {
            Some(run) => run,
            None if before.position(end).is_some() => {
                std::mem::replace(&mut before, Run::after(at))
            }
            None => Run::after(end),
        };
        let last = run.position(end).unwrap_or(0);
        run.entries.truncate(last);
        match run.position(at) {
            Some(first) => self.entries = run.entries.split_off(first),
            None => {
                let first = before.position(at).unwrap_or(before.entries.len());
                self.entries = before.entries.split_off(first);
                self.beyond = Some(run);
            }
        }
    }
}

impl Run {
    fn after(start: Cursor) -> Self {
        Self {
            start,
            entries: Vec::new(),
        }
    }

    fn position(&self, cursor: Cursor) -> Option<usize> {
        position(self.start, &self.entries, cursor)
    }
}

/// Returns how many of `entries`, which follow `start`, lie at or before `cursor`. Returns `None`
/// if `cursor` is neither `start` nor the cursor of one of the entries.
pub(crate) fn position(start: Cursor, entries: &[Entry], cursor: Cursor) -> Option<usize> {
    if cursor == start {
        return Some(0);
    }
    let distance = cursor.index.0.checked_sub(start.index.0)?;
    let position = usize::try_from(distance).ok()?;
    let term: Term = entries.get(position.checked_sub(1)?)?.term;
    (term == cursor.term).then_some(position)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId([1; 16]);

    fn at(term: u64, index: u64) -> Cursor {
        Cursor::new(Term(term), Index(index))
    }

    fn append(replay: &mut ReplayedLogs, previous: Cursor, term: u64, count: usize) {
        let entry = Entry {
            term: Term(term),
            body: Body::Noop,
        };
        let entries = vec![entry; count];
        replay.apply(1, GROUP, Record::Append { previous, entries });
    }

    fn rebase(replay: &mut ReplayedLogs, base: Cursor, end: Cursor) {
        let base = Base {
            base,
            end,
            genesis: GenesisId([7; 16]),
            keep: end.index > base.index,
            configuration: Configuration::default(),
        };
        replay.apply(1, GROUP, Record::Base(base));
    }

    /// Returns base, end and whether anything is missing.
    fn state(replay: &ReplayedLogs) -> (Cursor, Cursor, Option<Index>) {
        let facts = Facts::default();
        let base = replay.logs[&GROUP].base;
        (base, replay.end(GROUP), replay.hole(GROUP, 0, &facts))
    }

    #[test]
    fn a_log_without_its_beginning_has_a_hole_until_a_base_lands_behind_it() {
        let mut replay = ReplayedLogs::default();
        append(&mut replay, at(1, 100), 1, 5);
        assert_eq!(state(&replay), (at(0, 0), at(1, 105), Some(Index(1))));
        // An older base, whose entries are gone, does not close the gap.
        rebase(&mut replay, at(1, 90), at(1, 105));
        assert_eq!(state(&replay), (at(1, 90), at(1, 105), Some(Index(91))));
        append(&mut replay, at(1, 105), 2, 5);
        rebase(&mut replay, at(1, 103), at(2, 110));
        assert_eq!(state(&replay), (at(1, 103), at(2, 110), None));
    }

    #[test]
    fn a_base_drops_what_lies_above_the_end_it_tells() {
        let mut replay = ReplayedLogs::default();
        append(&mut replay, at(0, 0), 1, 10);
        rebase(&mut replay, at(1, 3), at(1, 6));
        assert_eq!(state(&replay), (at(1, 3), at(1, 6), None));
        rebase(&mut replay, at(1, 6), at(1, 6));
        assert_eq!(state(&replay), (at(1, 6), at(1, 6), None));
    }

    #[test]
    fn a_base_over_other_entries_takes_none_of_them() {
        let mut replay = ReplayedLogs::default();
        append(&mut replay, at(0, 0), 1, 10);
        // The log ended in an entry of term 2, so what is here had been overwritten.
        rebase(&mut replay, at(2, 4), at(2, 8));
        assert_eq!(state(&replay), (at(2, 4), at(2, 8), Some(Index(5))));
        append(&mut replay, at(2, 8), 2, 1);
        rebase(&mut replay, at(2, 9), at(2, 9));
        assert_eq!(state(&replay), (at(2, 9), at(2, 9), None));
    }

    #[test]
    fn an_append_of_an_entry_that_is_not_there_leaves_a_hole() {
        let mut replay = ReplayedLogs::default();
        append(&mut replay, at(0, 0), 1, 10);
        append(&mut replay, at(2, 8), 2, 1);
        assert_eq!(state(&replay), (at(0, 0), at(2, 9), Some(Index(9))));
        append(&mut replay, at(2, 30), 2, 1);
        assert_eq!(state(&replay), (at(0, 0), at(2, 31), Some(Index(11))));
        // What is before the hole is kept, and is the log from there on.
        assert_eq!(replay.whole(GROUP), at(1, 10));
        append(&mut replay, at(1, 6), 3, 2);
        assert_eq!(state(&replay), (at(0, 0), at(3, 8), None));
    }

    #[test]
    fn a_log_that_nothing_touched_ends_where_the_facts_say() {
        let mut replay = ReplayedLogs::default();
        append(&mut replay, at(0, 0), 1, 10);
        let facts = |sealed| Facts {
            sealed,
            ..Facts::default()
        };
        assert_eq!(replay.hole(GROUP, 1, &facts(at(1, 10))), None);
        assert_eq!(replay.hole(GROUP, 1, &facts(at(1, 12))), Some(Index(11)));
        assert_eq!(replay.hole(GROUP, 0, &facts(at(1, 12))), None);
        let other = GroupId([2; 16]);
        assert_eq!(replay.hole(other, 1, &facts(at(1, 12))), Some(Index(1)));
    }

    #[test]
    fn a_ballot_is_at_least_of_the_term_of_the_log() {
        let mut replay = ReplayedLogs::default();
        append(&mut replay, at(0, 0), 4, 1);
        let mut facts = Facts::default();
        assert_eq!(replay.take(GROUP, &mut facts).ballot.term, Term(4));
        assert_eq!(facts.sealed, at(4, 1));
    }

    #[test]
    fn a_floor_stands_until_the_log_ends_there_again() {
        for (floor, stands) in [(at(4, 1), false), (at(3, 9), false), (at(4, 2), true)] {
            let mut replay = ReplayedLogs::default();
            append(&mut replay, at(0, 0), 4, 1);
            let mut facts = Facts {
                floor: Some(floor),
                ..Facts::default()
            };
            let recovered = replay.take(GROUP, &mut facts);
            assert_eq!(recovered.floor, stands.then_some(floor));
            assert_eq!(facts.floor, recovered.floor);
        }
    }
}
