//! The explorer's invariants, and the ghost state that they need.
//!
//! Most invariants need only the current state of the three hosts. The others need the ghost state,
//! which records the past: the leader of each term, the committed entries, and the content of lost
//! disks. It is part of the cluster state, so equal hosts with different ghost states are different
//! states.
//!
//! | Invariant | Meaning |
//! |---|---|
//! | one-leader-per-term | Election Safety (Raft, figure 3), in each history |
//! | log-matching | Logs that agree at a cursor agree before it |
//! | committed-same, committed-immutable | All hosts commit the same entry at an index |
//! | leader-completeness | A leader has the committed entries of earlier terms (figure 3) |
//! | commits-its-own-term, committed-on-a-quorum | The commit rule, checked against the disks |
//! | configuration-is-the-logs-latest | A host uses its log's latest one, or that of its base |
//! | changes-overlap | Voters change by joint consensus; a half has one incarnation per peer |
//! | state-machine | Every state, even an installed one, results from the committed log |
//! | one-history | At most one history commits more than its genesis, except in a split brain |
//! | Invariants of dissolves and conflicts | See [`endings`] |
//!
//! [`super::host`] checks the invariants of a single peer: monotonic cursors, promises only after
//! their fsync, and resource bounds.

mod endings;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{
    Body, Configuration, Cursor, Digest, Entry, GenesisId, HistoryStatus, Index, Member, Role,
    StateOp, Term, canary::Planted,
};
use quorate_state::{ClientLimits, Replica};

use super::{
    host::{Config, Host},
    stable::Stable,
};
use crate::{
    check::synced::DurableLog,
    util::{
        text::{list, text},
        violation::Found,
    },
    workload::machine,
};

/// The term and the hash of an entry, which suffice to compare logs.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct EntrySummary {
    term: Term,
    hash: u128,
}

impl EntrySummary {
    fn of(entry: &Entry) -> Self {
        Self {
            term: entry.term,
            hash: Stable::of(entry),
        }
    }
}

/// The part of a host's state that is compared with the other hosts and the ghost state.
#[derive(Clone, Debug)]
pub(super) struct Facts {
    /// A hash of the other fields.
    pub(super) name: u128,
    pub(super) me: Member,
    genesis: Option<GenesisId>,
    term: Term,
    leads: bool,
    base: Cursor,
    entries: Vec<Entry>,
    log: Vec<EntrySummary>,
    commit: Index,
    pub(super) configuration: Configuration,
    applied: Cursor,
    digest: Digest,
    durable: DurableLog,
    /// The dissolved histories that the host knows, each with the history that it dissolved into.
    tombstones: BTreeMap<GenesisId, GenesisId>,
    /// The histories that the host reports as conflicting with its own.
    conflicts: BTreeSet<GenesisId>,
}

impl Facts {
    /// Extracts the facts of a host.
    pub(super) fn of(host: &Host, config: &Config) -> Self {
        let durable = DurableLog::of(host.model_disk.kept());
        let replica = &host.kept.replica;
        let view = host.view(config);
        let mut facts = Self {
            name: 0,
            me: host.member(),
            genesis: None,
            term: Term(0),
            leads: false,
            base: Cursor::ZERO,
            entries: Vec::new(),
            log: Vec::new(),
            commit: Index(0),
            configuration: Configuration::default(),
            applied: Cursor::ZERO,
            digest: replica.peek_tree().digest(),
            durable,
            tombstones: BTreeMap::new(),
            conflicts: BTreeSet::new(),
        };
        if let Some(view) = view {
            facts.genesis = view.genesis;
            if view.genesis == host.kept.genesis {
                facts.applied = replica.applied();
            }
            facts.term = view.ballot.term;
            facts.leads = view.role == Role::Leader;
            facts.base = view.base;
            facts.entries = view.entries.iter().cloned().collect();
            facts.log = view.entries.iter().map(EntrySummary::of).collect();
            facts.commit = view.commit;
            facts.configuration = view.configuration.clone();
            facts.tombstones = view.tombstones().clone();
            facts.conflicts = view.conflicts().clone();
        }
        facts.name = Stable::of(&(
            (facts.me, facts.genesis, facts.term, facts.leads),
            (facts.base, &facts.log, facts.commit, &facts.configuration),
            (facts.applied, facts.digest, &facts.durable),
            (&facts.tombstones, &facts.conflicts),
        ));
        facts
    }

    fn at(&self, index: Index) -> Option<EntrySummary> {
        let offset = index.0.checked_sub(self.base.index.0 + 1)?;
        self.log.get(usize::try_from(offset).ok()?).copied()
    }

    fn entry(&self, index: Index) -> Option<&Entry> {
        let offset = index.0.checked_sub(self.base.index.0 + 1)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }

    fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        self.at(index).map(|trace| trace.term)
    }

    fn last(&self) -> Index {
        Index(self.base.index.0 + self.log.len() as u64)
    }
}

/// An entry that at least one host has committed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Committed {
    trace: EntrySummary,
    /// A hash over this entry and all before it.
    chain: u128,
    /// The term of the first host seen to commit the entry: the committing leader's, or a later
    /// one.
    seen: Term,
    /// A hash of the latest configuration up to and including this entry.
    configuration: u128,
    /// The status of the history after this entry.
    fate: HistoryStatus,
    /// The written value, if the entry is a client's write that takes effect.
    writes: Option<u8>,
}

/// The facts about the path to a state that the invariants need.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct GhostState {
    leaders: BTreeMap<(GenesisId, Term), Member>,
    histories: BTreeMap<GenesisId, Vec<Committed>>,
    /// The last content of each lost disk. It still counts for the quorums that it was part of.
    lost: BTreeMap<Member, DurableLog>,
    /// The history and the cursor of each acknowledged write, by its value.
    acknowledged: BTreeMap<u8, (GenesisId, Cursor)>,
    /// The values of the writes that were reported as superseded, and must never take effect.
    superseded: BTreeSet<u8>,
}

/// The model's state after each committed log prefix, by chain hash. All cluster states share it.
#[derive(Clone, Default)]
pub(super) struct PrefixModels {
    states: BTreeMap<u128, (Replica, Digest)>,
}

impl PrefixModels {
    /// Applies `entry` to the state with the chain hash `before`, and stores it under `after`.
    fn apply(
        &mut self,
        genesis: GenesisId,
        before: u128,
        after: u128,
        first: Cursor,
        entry: &Entry,
    ) {
        if self.states.contains_key(&after) {
            return;
        }
        let mut replica = match self.states.get(&before) {
            Some((replica, _)) => replica.clone(),
            None => {
                let mut empty = machine::replica(None, ClientLimits::default(), Planted::default());
                empty.execute(StateOp::Begin { genesis });
                empty
            }
        };

        replica.execute(StateOp::Apply {
            first,
            entries: vec![entry.clone()].into(),
            outcomes: false,
        });
        let digest = replica.tree().digest();
        self.states.insert(after, (replica, digest));
    }
}

impl GhostState {
    /// Records the content of a disk that is being lost.
    pub(super) fn lose(&mut self, facts: &Facts) {
        self.lost.insert(facts.me, facts.durable.clone());
    }

    /// Checks the invariants after the facts of the host `changed` have changed from `before`.
    pub(super) fn judge(
        &mut self,
        changed: usize,
        before: &Facts,
        all: &[&Facts],
        models: &mut PrefixModels,
    ) -> Result<(), Found> {
        let facts = all[changed];
        self.judge_burials(facts, before)?;
        let Some(genesis) = facts.genesis else {
            return Ok(());
        };
        self.judge_leader(genesis, facts)?;
        for (number, other) in all.iter().enumerate() {
            if number != changed && other.genesis == facts.genesis {
                matches(facts, other)?;
            }
        }
        overlap(&facts.entries)?;
        self.commit(genesis, facts, before, all, models)?;
        let same = before.genesis == facts.genesis && before.me == facts.me;
        if facts.leads && !(same && facts.commit <= before.commit) {
            self.judge_copies(facts, all)?;
        }
        self.judge_completeness(genesis, facts)?;
        self.judge_configuration(genesis, facts)?;
        self.judge_state(genesis, facts, models)?;
        self.judge_conflicts(genesis, facts)
    }

    fn judge_leader(&mut self, genesis: GenesisId, facts: &Facts) -> Result<(), Found> {
        if !facts.leads {
            return Ok(());
        }
        let first = *self
            .leaders
            .entry((genesis, facts.term))
            .or_insert(facts.me);
        if first == facts.me {
            return Ok(());
        }
        let detail = text!("{} has two leaders: {} and {}", facts.term, first, facts.me);
        Err(Found::new("one-leader-per-term", detail))
    }

    /// Compares a host's committed entries with the recorded ones, and records the new ones.
    fn commit(
        &mut self,
        genesis: GenesisId,
        facts: &Facts,
        before: &Facts,
        all: &[&Facts],
        models: &mut PrefixModels,
    ) -> Result<(), Found> {
        let fate = self.fate(genesis);
        let committed = self.histories.entry(genesis).or_default();
        // An entry committed and compacted in one step is found in `before`, or at another host.
        let known_at = |index: Index| {
            [facts, before]
                .into_iter()
                .chain(all.iter().copied())
                .filter(|one| one.genesis == Some(genesis))
                .find_map(|one| Some((one.at(index)?, one.entry(index)?)))
        };
        let from = (committed.len() as u64).min(facts.base.index.0);
        for index in from + 1..=facts.commit.0 {
            let index = Index(index);
            let place = usize::try_from(index.0 - 1).unwrap_or(usize::MAX);
            let Some((trace, entry)) = known_at(index) else {
                let detail = text!("{} is committed, but is not in the log", index);
                return Err(Found::new("committed-same", detail));
            };
            if let Some(known) = committed.get(place) {
                if known.trace != trace {
                    let detail = text!(
                        "two different entries are committed at {}, of {} and of {}",
                        index,
                        known.trace.term,
                        trace.term
                    );
                    return Err(Found::new("committed-same", detail));
                }
                continue;
            }
            let before = committed
                .last()
                .map_or_else(|| Stable::of(&genesis), |last| last.chain);
            let chain = Stable::of(&(before, trace));
            let cursor = Cursor::new(trace.term, index);
            models.apply(genesis, before, chain, cursor, entry);
            let last = committed.last();
            let fate = last.map_or(HistoryStatus::Empty, |last| last.fate);
            let configuration = match &entry.body {
                Body::Configuration(configuration) => Stable::of(&**configuration),
                _ => last.map_or(0, |last| last.configuration),
            };
            committed.push(Committed {
                trace,
                chain,
                seen: facts.term,
                configuration,
                fate: fate.after(&entry.body),
                writes: endings::written(fate, entry),
            });
        }
        let base = usize::try_from(facts.base.index.0).unwrap_or(usize::MAX);
        let at_base = base.checked_sub(1).map(|place| committed.get(place));
        if at_base.is_some_and(|at| at.is_none_or(|at| at.trace.term != facts.base.term)) {
            let detail = text!("a log starts after {}, which no peer committed", facts.base);
            return Err(Found::new("committed-same", detail));
        }
        self.judge_end(genesis, fate)
    }

    /// Checks that a leader commits only an entry of its own term that is durable on a quorum.
    fn judge_copies(&self, facts: &Facts, all: &[&Facts]) -> Result<(), Found> {
        let Some(term) = facts.term_at(facts.commit) else {
            return Ok(());
        };
        let cursor = Cursor::new(term, facts.commit);
        if term != facts.term {
            let detail = text!(
                "the leader of {} commits {cursor}, an entry of an earlier term",
                facts.term
            );
            return Err(Found::new("commits-its-own-term", detail));
        }
        let holds = |member: Member| {
            let durable = all
                .iter()
                .find(|other| other.me == member)
                .map(|other| &other.durable)
                .or_else(|| self.lost.get(&member));
            durable.is_some_and(|log| {
                // A tombstone counts too, because entries after the dissolve have no effect.
                let buried = |genesis| log.tombstones.contains(&genesis);
                (log.genesis == facts.genesis && log.covers(cursor))
                    || facts.genesis.is_some_and(buried)
            })
        };
        if facts.configuration.quorum(holds) {
            return Ok(());
        }
        let detail = text!(
            "the leader commits {cursor} without a quorum of {}",
            facts.configuration
        );
        Err(Found::new("committed-on-a-quorum", detail))
    }

    /// Checks that a leader has every entry that was committed in an earlier term.
    fn judge_completeness(&self, genesis: GenesisId, facts: &Facts) -> Result<(), Found> {
        let committed = self.histories.get(&genesis).filter(|_| facts.leads);
        for (place, known) in committed.into_iter().flatten().enumerate() {
            let index = Index(place as u64 + 1);
            let has = index <= facts.base.index || facts.at(index) == Some(known.trace);
            if known.seen < facts.term && !has {
                let detail = text!(
                    "{} leads {} without {}, which was committed in {}",
                    facts.me,
                    facts.term,
                    index,
                    known.seen
                );
                return Err(Found::new("leader-completeness", detail));
            }
        }
        Ok(())
    }

    /// Checks that a host uses the latest configuration in its log, or else the one at its base.
    fn judge_configuration(&self, genesis: GenesisId, facts: &Facts) -> Result<(), Found> {
        let in_log = facts
            .entries
            .iter()
            .rev()
            .find_map(|entry| match &entry.body {
                Body::Configuration(configuration) => Some(Stable::of(&**configuration)),
                _ => None,
            });
        let at_base = || {
            let place = usize::try_from(facts.base.index.0.checked_sub(1)?).ok()?;
            Some(self.histories.get(&genesis)?.get(place)?.configuration)
        };
        let latest = in_log.or_else(at_base);
        let latest = latest.unwrap_or_else(|| Stable::of(&Configuration::default()));
        if latest == Stable::of(&facts.configuration) {
            return Ok(());
        }
        let detail = text!(
            "{} uses {}, which is not the latest in its log",
            facts.me,
            facts.configuration
        );
        Err(Found::new("configuration-is-the-logs-latest", detail))
    }

    /// Checks that a host's state equals the result of applying the committed log up to its cursor.
    fn judge_state(
        &self,
        genesis: GenesisId,
        facts: &Facts,
        models: &PrefixModels,
    ) -> Result<(), Found> {
        let Some(place) = facts.applied.index.0.checked_sub(1) else {
            return Ok(());
        };
        let committed = self.histories.get(&genesis);
        let known = committed.and_then(|known| known.get(usize::try_from(place).ok()?));
        let model = known.and_then(|known| Some((known, models.states.get(&known.chain)?)));
        let agrees = model.is_some_and(|(known, (_, digest))| {
            known.trace.term == facts.applied.term && *digest == facts.digest
        });
        if agrees {
            return Ok(());
        }
        let detail = text!(
            "the state of {} at {} differs from the log's",
            facts.me,
            facts.applied
        );
        Err(Found::new("state-machine", detail))
    }

    /// Checks that at most one history commits more than its genesis. Not valid in a split brain.
    pub(super) fn judge_histories(&self) -> Result<(), Found> {
        let histories = self.histories.values();
        let living = histories.filter(|log| log.len() > 1).count();
        if living <= 1 {
            return Ok(());
        }
        let detail = format!(
            "several histories are active at once: {}",
            list(self.histories.keys())
        );
        Err(Found::new("one-history", detail))
    }
}

/// Checks Log Matching: two logs of one history that agree at a cursor agree before it.
fn matches(one: &Facts, other: &Facts) -> Result<(), Found> {
    let first = one.base.index.max(other.base.index).next();
    let mut agreed = false;
    for index in (first.0..=one.last().min(other.last()).0).rev() {
        let index = Index(index);
        let (Some(left), Some(right)) = (one.at(index), other.at(index)) else {
            continue;
        };
        agreed |= left.term == right.term;
        if agreed && left != right {
            let detail = text!(
                "the logs of {} and {} differ at {} and agree after it",
                one.me,
                other.me,
                index
            );
            return Err(Found::new("log-matching", detail));
        }
    }
    Ok(())
}

/// Checks that the quorums of consecutive configurations in a log always intersect.
fn overlap(entries: &[Entry]) -> Result<(), Found> {
    let mut before: Option<&Configuration> = None;
    for entry in entries {
        let Body::Configuration(next) = &entry.body else {
            continue;
        };
        for half in [&next.voters, &next.outgoing] {
            if half.windows(2).any(|pair| pair[0].peer == pair[1].peer) {
                let detail = text!("two incarnations of one peer vote in {}", next);
                return Err(Found::new("changes-overlap", detail));
            }
        }
        if let Some(before) = before {
            let same = before.voters == next.voters && before.outgoing == next.outgoing;
            let enters = !before.is_joint() && next.outgoing == before.voters;
            let leaves = before.is_joint() && !next.is_joint() && before.voters == next.voters;
            if !(same || enters || leaves) {
                let detail = text!("{} is followed by {}", before, next);
                return Err(Found::new("changes-overlap", detail));
            }
        }
        before = Some(next);
    }
    Ok(())
}
