//! The explorer's disk model, which works on logical disk operations.
//!
//! The simulator covers records, torn writes and recovery. Here an operation has either reached the
//! disk or not. The log and the hard state are separate, as in the store. Each applies its writes
//! in order, and neither waits for the other. A crash keeps the finished writes, and any prefix of
//! the pending writes of each.

use std::{collections::VecDeque, fmt};

use quorate_core::{
    Boot, Configuration, Cursor, DiskId, DiskOp, DiskWrite, Entry, GenesisId, GroupId, HardState,
    Index, Member, RecoveredGroup,
};
use quorate_store::genesis_entry;

/// The target of a disk operation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) enum Place {
    /// The log, with the accepted and the refused histories.
    Log,
    /// The hard state.
    Ballot,
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Log => "log",
            Self::Ballot => "hard state",
        })
    }
}

/// One group's durable log and hard state, and the pending writes.
#[derive(Clone, Hash, Debug)]
pub(super) struct ModelDisk {
    kept: RecoveredGroup,
    /// The boots of other peers. They are durable at once.
    remembered: Vec<(Member, Boot)>,
    log: VecDeque<(DiskId, DiskWrite)>,
    ballots: VecDeque<(DiskId, HardState)>,
}

impl ModelDisk {
    /// Creates an empty disk.
    pub(super) fn new(group: GroupId) -> Self {
        Self {
            kept: RecoveredGroup {
                group,
                genesis: None,
                founding: None,
                refused: Vec::new(),
                tombstones: Vec::new(),
                ballot: HardState::default(),
                base: Cursor::ZERO,
                configuration: Configuration::default(),
                entries: Vec::new(),
                floor: None,
            },
            remembered: Vec::new(),
            log: VecDeque::new(),
            ballots: VecDeque::new(),
        }
    }

    /// Stores the boots of other peers.
    pub(super) fn remember(&mut self, boots: Vec<(Member, Boot)>) {
        self.remembered = boots;
    }

    /// Returns the boots of other peers.
    pub(super) fn remembered(&self) -> &[(Member, Boot)] {
        &self.remembered
    }

    /// Returns the durable data.
    pub(super) fn kept(&self) -> &RecoveredGroup {
        &self.kept
    }

    /// Queues an operation.
    pub(super) fn submit(&mut self, op: DiskOp) {
        match op.write {
            DiskWrite::Ballot(ballot) => self.ballots.push_back((op.id, ballot)),
            write => self.log.push_back((op.id, write)),
        }
    }

    /// Returns the number of pending writes to `place`.
    pub(super) fn under_way(&self, place: Place) -> usize {
        match place {
            Place::Log => self.log.len(),
            Place::Ballot => self.ballots.len(),
        }
    }

    /// Finishes the oldest pending write to `place`.
    pub(super) fn finish(&mut self, place: Place) -> Option<DiskId> {
        match place {
            Place::Log => {
                let (id, write) = self.log.pop_front()?;
                self.apply(write);
                Some(id)
            }
            Place::Ballot => {
                let (id, ballot) = self.ballots.pop_front()?;
                self.kept.ballot = ballot;
                Some(id)
            }
        }
    }

    /// Crashes. The first `log` log writes and `ballots` hard state writes that were pending
    /// survive.
    pub(super) fn crash(&mut self, log: usize, ballots: usize) {
        for _ in 0..log {
            self.finish(Place::Log);
        }
        for _ in 0..ballots {
            self.finish(Place::Ballot);
        }
        self.log.clear();
        self.ballots.clear();
        // As in recovery, the current term is at least the term of the last entry.
        let heard = self.last().term;
        if heard > self.kept.ballot.term {
            self.kept.ballot = HardState {
                term: heard,
                voted_for: None,
            };
        }
    }

    fn last(&self) -> Cursor {
        let RecoveredGroup { base, entries, .. } = &self.kept;
        let index = Index(base.index.0 + entries.len() as u64);
        entries
            .last()
            .map_or(*base, |last| Cursor::new(last.term, index))
    }

    /// Drops the log, if it is of this history.
    fn drop_history(&mut self, genesis: GenesisId) {
        let kept = &mut self.kept;
        if kept.genesis == Some(genesis) {
            kept.genesis = None;
            kept.founding = None;
            kept.base = Cursor::ZERO;
            kept.configuration = Configuration::default();
            kept.entries.clear();
        }
    }

    fn apply(&mut self, write: DiskWrite) {
        let kept = &mut self.kept;
        match write {
            DiskWrite::Genesis(genesis) => {
                kept.genesis = Some(genesis.id());
                kept.base = Cursor::ZERO;
                kept.configuration = Configuration::default();
                kept.entries = vec![genesis_entry(&genesis)];
                kept.founding = Some(genesis);
            }
            DiskWrite::Refuse(genesis) => {
                if !kept.refused.contains(&genesis) {
                    kept.refused.push(genesis);
                }
                self.drop_history(genesis);
            }
            DiskWrite::Dissolve { genesis, into } => {
                kept.tombstones.push((genesis, into));
                self.drop_history(genesis);
            }
            DiskWrite::Append { previous, entries } => {
                let place = previous.index.since(kept.base.index);
                kept.entries
                    .truncate(usize::try_from(place).unwrap_or(usize::MAX));
                kept.entries.extend(entries.iter().cloned());
                kept.founding = None;
            }
            DiskWrite::CopyForward { base, entries } => {
                kept.base = base.cursor;
                kept.configuration = base.configuration;
                kept.entries = entries.to_vec();
            }
            DiskWrite::Base {
                base,
                configuration,
                genesis,
                keep,
            } => {
                kept.entries = entries_after(kept, base, keep);
                kept.base = base;
                kept.configuration = *configuration;
                kept.genesis = Some(genesis);
                kept.founding = None;
            }
            DiskWrite::Ballot(ballot) => kept.ballot = ballot,
            DiskWrite::Whole => kept.floor = None,
            DiskWrite::Taken => {}
        }
    }
}

fn entries_after(kept: &RecoveredGroup, base: Cursor, keep: bool) -> Vec<Entry> {
    let gone = usize::try_from(base.index.since(kept.base.index)).unwrap_or(usize::MAX);
    if keep && gone <= kept.entries.len() {
        kept.entries[gone..].to_vec()
    } else {
        Vec::new()
    }
}
