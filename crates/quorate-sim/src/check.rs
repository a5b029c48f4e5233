//! The invariant checkers, which run after every step. Each file checks one invariant.
//!
//! Checkers look at a peer after each of its steps through its view, at what it sends and writes,
//! and at what its clients are told. They keep their own books and trust nothing that a peer says
//! of itself. What one finds is a [`Violation`]; a run ends with the first.

mod amplification;
pub(crate) mod bounds;
mod change_detector;
mod clients;
mod commit_quorum;
mod config_overlap;
pub(crate) mod dissolved;
mod effective;
mod election;
mod history_recorder;
mod ledger;
mod matching;
pub(crate) mod member_changes;
mod message_rate;
mod new_history;
mod order;
pub(crate) mod promises;
mod sessions;
mod snapshots;
mod state_machine_safety;
pub(crate) mod synced;
mod table;
pub(crate) mod tasks;
mod upgrades;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{
    Applied, Configuration, Cursor, DiskId, DiskOp, DiskWrite, Entry, GenesisId, GroupId,
    GroupProfile, GroupView, HistoryStatus, Index, Lane, Member, PeerId, Recovered, Reply,
    StateDone, StateOp, Versions, wire,
};
use quorate_state::{ClientLimits, Replica};

use self::{
    bounds::Bounds,
    change_detector::ChangeDetector,
    commit_quorum::CommitQuorum,
    config_overlap::ConfigOverlap,
    effective::Effective,
    election::Elections,
    matching::{Matching, Mirror},
    message_rate::MessageRate,
    snapshots::Snapshots,
    state_machine_safety::StateModel,
    synced::DurableLog,
    tasks::{Commit, TaskChecker},
    upgrades::Upgrades,
};
use crate::{
    util::{text::text, violation::Violation},
    workload::{
        machine::{self, BuiltIn},
        subject::{NO_PANIC, Tested},
    },
};

pub(crate) use crate::util::violation::{Found, Spot};
pub(crate) use amplification::Amplification;
pub use clients::ClientResult;
pub(crate) use clients::{Asked, Clients};
pub(crate) use order::Cursors;
pub(crate) use synced::Synced;

/// Everything the checkers know of one history.
#[derive(Debug)]
struct History {
    matching: Matching,
    elections: Elections,
    config_overlap: ConfigOverlap,
    fold: StateModel,
}

/// Everything the checkers know of one start of a peer.
#[derive(Debug, Default)]
struct Life {
    member: Option<Member>,
    versions: Option<Versions>,
    genesis: Option<GenesisId>,
    /// The history that the replica is of: it follows the peer's.
    state: Option<GenesisId>,
    /// What it looked like when it was last looked at.
    glance: Option<ChangeDetector>,
    bounds: Bounds,
    /// Where its log began then.
    base: Index,
    mirror: Mirror,
    cursors: Cursors,
    copies: CommitQuorum,
    effective: Effective,
    message_rate: MessageRate,
    /// Whether its disk failed under it.
    disk_failed: bool,
    /// Whether its machine is to fail more than once.
    machine_fails: bool,
}

/// The checkers of a run.
#[derive(Debug)]
pub(crate) struct Checkers {
    group: GroupId,
    histories: BTreeMap<GenesisId, History>,
    lives: Vec<Life>,
    /// Peers whose disk was damaged since they were last started.
    damaged: BTreeSet<usize>,
    /// Peers on a limited volume, whose free space also limits what snapshots may pin.
    pub(crate) limited_volumes: BTreeSet<usize>,
    /// Whose directory it is that a machine was started with, if that is a copy.
    copied: BTreeMap<usize, Member>,
    /// By member; what it acknowledged stays in its own book, whatever a copy of it holds.
    synced: BTreeMap<Member, Synced>,
    twin: BTreeMap<Member, Synced>,
    upgrades: Upgrades,
    pub(crate) snapshots: Snapshots,
    /// Peers whose state was made to differ from what the log gives.
    pub(crate) diverged: BTreeSet<usize>,
    limits: ClientLimits,
    /// The user's machine, if there is one.
    tested: Option<Tested>,
    /// Whether the group may be founded more than once.
    apart: bool,
    // Kept to keep its memory.
    messages: Vec<wire::Control>,
    /// The clients' operations.
    pub(crate) clients: Clients,
    /// The built-in machine that the models run.
    pub(crate) built_in: BuiltIn,
    /// The checker of transactions, leases and locks, in a scenario that has them.
    pub(crate) tasks: Option<TaskChecker>,
    /// The first thing that did not hold.
    pub(crate) violation: Option<Violation>,
}

impl Checkers {
    /// Makes the checkers for `peers` peers that share one group.
    pub(crate) fn new(
        group: GroupId,
        peers: usize,
        limits: ClientLimits,
        apart: bool,
        tested: Option<Tested>,
    ) -> Self {
        let mut clients = Clients::new(limits);
        clients.has_map = tested.is_none();
        Self {
            group,
            histories: BTreeMap::new(),
            lives: (0..peers).map(|_| Life::default()).collect(),
            damaged: BTreeSet::new(),
            limited_volumes: BTreeSet::new(),
            synced: BTreeMap::new(),
            copied: BTreeMap::new(),
            twin: BTreeMap::new(),
            upgrades: Upgrades::default(),
            snapshots: Snapshots::default(),
            diverged: BTreeSet::new(),
            limits,
            apart,
            messages: Vec::new(),
            clients,
            built_in: BuiltIn::Map,
            tasks: None,
            tested,
            violation: None,
        }
    }

    /// Notes what a checker found.
    pub(crate) fn note(&mut self, spot: Spot, result: Result<(), Found>) {
        if let (Err(found), None) = (result, &self.violation) {
            self.violation = Some(found.at(spot, self.lives.len()));
        }
    }

    /// Takes the start of a peer and what its disk held.
    pub(crate) fn started(
        &mut self,
        spot: Spot,
        member: Member,
        versions: Versions,
        recovered: &Recovered,
    ) {
        self.upgrades.started(member, versions);
        let life = &mut self.lives[spot.peer];
        *life = Life {
            member: Some(member),
            versions: Some(versions),
            ..Life::default()
        };
        let damaged = self.damaged.remove(&spot.peer);
        let result = self
            .book(spot.peer, member)
            .recovered(&recovered.groups, damaged)
            .map_err(|detail| Found::new("synced-is-recovered", detail));
        self.note(spot, result);
    }

    /// Takes note that a peer's disk was damaged: what it recovers may be less than was synced.
    pub(crate) fn damaged(&mut self, peer: usize) {
        self.damaged.insert(peer);
    }

    /// Takes note that a peer's disk failed under it; tells whether that is news.
    pub(crate) fn disk_failed(&mut self, peer: usize) -> bool {
        !std::mem::replace(&mut self.lives[peer].disk_failed, true)
    }

    /// Takes note that a peer's machine is to fail so often that the peer is poisoned.
    pub(crate) fn machine_fails(&mut self, peer: usize) {
        self.lives[peer].machine_fails = true;
    }

    /// Returns how far the history that lives is committed.
    pub(crate) fn committed(&self) -> Index {
        self.living()
            .map_or(Index(0), |history| history.matching.committed())
    }

    /// Tells whether a peer would start, from what its disk holds for sure, with the end of its log
    /// missing.
    pub(crate) fn lacks_its_end(&self, member: Member) -> bool {
        let book = self.synced.get(&member);
        let log = book.and_then(|book| book.log(self.group));
        log.is_some_and(DurableLog::lacks_its_end)
    }

    /// Returns who votes in the genesis that is on its way to the disk of a peer, in this life.
    pub(crate) fn founding(&self, peer: usize, member: Member) -> Option<Configuration> {
        let copied = self.copied.get(&peer) == Some(&member);
        let ghost = if copied { &self.twin } else { &self.synced };
        let genesis = ghost.get(&member)?.founding(self.group)?;
        Some(genesis.configuration())
    }

    /// Returns what the disk of a machine holds for sure.
    fn book(&mut self, peer: usize, member: Member) -> &mut Synced {
        let copied = self.copied.get(&peer) == Some(&member);
        let ghost = if copied {
            &mut self.twin
        } else {
            &mut self.synced
        };
        ghost.entry(member).or_default()
    }

    /// Returns what the disk of a peer holds for sure, for when an older state of it comes back.
    pub(crate) fn copy_book(&self, member: Member) -> Synced {
        self.synced.get(&member).cloned().unwrap_or_default()
    }

    /// Takes note that a machine's disk holds what `member`'s held when the book was copied.
    pub(crate) fn put_book_back(&mut self, peer: usize, member: Member, book: Synced) {
        self.copied.insert(peer, member);
        self.twin.insert(member, book);
    }

    /// Takes the end of a peer.
    pub(crate) fn died(&mut self, peer: usize) {
        self.clients.died(peer);
    }

    /// Takes a disk operation that a peer asked for.
    pub(crate) fn submitted(&mut self, spot: Spot, op: &DiskOp) {
        let peer = spot.peer;
        if let Some(member) = self.lives[peer].member {
            let book = self.book(peer, member);
            let result = dissolved::judge_founding(member, &op.write, book.log(op.group));
            book.submitted(op);
            self.note(spot, result);
        }
        if op.group != self.group {
            return;
        }
        self.snapshots.submitted(spot.at, &op.write);
        if let DiskWrite::Dissolve { genesis, into } = op.write {
            let result = dissolved::judge_burial(genesis, into, self.fate(genesis));
            self.note(spot, result);
        }
    }

    fn fate(&self, genesis: GenesisId) -> Option<HistoryStatus> {
        Some(self.histories.get(&genesis)?.fold.fate())
    }

    /// Returns the history that a peer takes part in, or took part in last.
    pub(crate) fn genesis(&self, peer: usize) -> Option<GenesisId> {
        self.lives.get(peer)?.genesis
    }

    /// Takes a disk operation that has finished well.
    pub(crate) fn finished(&mut self, peer: usize, id: DiskId) {
        if let Some(member) = self.lives[peer].member {
            self.book(peer, member).finished(id);
        }
    }

    /// Tells whether a peer has changed, at a glance, since this was asked last.
    #[inline(always)]
    pub(crate) fn has_changed(&mut self, peer: usize, view: &GroupView<'_>) -> bool {
        let glance = Some(ChangeDetector::at(view));
        let before = &mut self.lives[peer].glance;
        let changed = *before != glance;
        if changed {
            *before = glance;
        }
        changed
    }

    /// Looks at a peer that has changed in a step.
    pub(crate) fn observe(&mut self, spot: Spot, view: &GroupView<'_>) {
        let before = std::mem::replace(&mut self.lives[spot.peer].base, view.base.index);
        if !self.limited_volumes.contains(&spot.peer) {
            self.note(spot, snapshots::judge_tail(view, before));
        }
        let result = self.look(spot.peer, view);
        self.note(spot, result);
    }

    fn look(&mut self, peer: usize, view: &GroupView<'_>) -> Result<(), Found> {
        if let Some(reason) = view.poisoned {
            // Until then it is looked at: what was synced before may commit at the same moment.
            if self.lives[peer].disk_failed || self.lives[peer].machine_fails {
                return Ok(());
            }
            return Err(Found::new("not-poisoned", reason.to_owned()));
        }
        self.lives[peer].bounds.observe(view)?;
        let Some(genesis) = view.genesis else {
            return Ok(());
        };
        let life = &mut self.lives[peer];
        if life.member != Some(view.me) {
            let detail = text!("the running peer {} became {}", life.member, view.me);
            return Err(Found::new("one-life", detail));
        }
        let (limits, tested, built_in) = (self.limits, self.tested.as_ref(), self.built_in);
        if life.genesis != Some(genesis) {
            // A genesis that was accepted and came to nothing leaves no trace.
            life.mirror = Mirror::default();
            life.cursors = Cursors::default();
            life.copies = CommitQuorum::default();
            life.effective = Effective::default();
            life.genesis = Some(genesis);
            self.histories.entry(genesis).or_insert_with(|| History {
                matching: Matching::new(genesis),
                elections: Elections::default(),
                config_overlap: ConfigOverlap::default(),
                fold: StateModel::new(genesis, limits, tested, built_in),
            });
        }
        let history = self.histories.get_mut(&genesis);
        let history = history.expect("created when the incarnation was first seen");
        history.elections.observe(view)?;
        let (before, fate) = (history.matching.committed(), history.fold.fate());
        let mut folded = Ok(());
        let (fold, clients) = (&mut history.fold, &mut self.clients);
        let (upgrades, tasks) = (&self.upgrades, &mut self.tasks);
        history
            .matching
            .observe(&mut life.mirror, view, |cursor, entry| {
                if folded.is_ok() {
                    folded = commit(fold, clients, tasks.as_mut(), genesis, cursor, entry)
                        .and_then(|()| upgrades.commit(cursor, entry, fold));
                }
            })?;
        folded?;
        life.cursors.observe(view)?;
        life.effective
            .observe(view, &mut history.config_overlap, |index| {
                history.fold.configuration_at(index)
            })?;
        let (synced, twin) = (&self.synced, &self.twin);
        let book = |member: Member| synced.get(&member).or_else(|| twin.get(&member));
        life.copies.observe(self.group, view, book)?;
        let more = history.matching.committed() > before;
        let ended = history.fold.fate().dissolved_into();
        if let Some(into) = ended.filter(|_| fate == HistoryStatus::Empty) {
            dissolved::judge_end(genesis, into, self.fate(into))?;
        }
        if more {
            self.one_history()?;
        }
        Ok(())
    }

    /// At most one history of the group lives (has committed more than its genesis), unless it was
    /// founded by peers that could not see each other.
    fn one_history(&self) -> Result<(), Found> {
        if self.apart {
            return Ok(());
        }
        let living: Vec<GenesisId> = self
            .histories
            .iter()
            .filter(|(_, history)| history.matching.committed() > Index(1))
            .map(|(genesis, _)| *genesis)
            .collect();
        if living.len() > 1 {
            return Err(Found::new(
                "one-history",
                text!("several histories are active at once: {}", living),
            ));
        }
        Ok(())
    }

    /// Counts a frame that a peer sends.
    pub(crate) fn count_frame(&mut self, spot: Spot) {
        let result = self.lives[spot.peer].message_rate.count(spot.at);
        self.note(spot, result);
    }

    /// Looks at a frame that a peer sends to another.
    pub(crate) fn sent(&mut self, spot: Spot, to: PeerId, lane: Lane, frame: &Bytes) {
        let Some(from) = self.lives[spot.peer].member else {
            return;
        };
        if lane != Lane::Control {
            return;
        }
        let copied = self.copied.get(&spot.peer) == Some(&from);
        let synced = if copied { &self.twin } else { &self.synced }.get(&from);
        let log = synced.and_then(|synced| synced.log(self.group));
        let judge = |message: &wire::Control| {
            if message.group().is_some_and(|group| group != self.group) {
                return Ok(());
            }
            self.snapshots.sent(from.peer, message);
            if let wire::Control::Group(wire::Envelope { address, message }) = message
                && let wire::Message::Voted { term, granted } = message
                && *granted
                && let Some(history) = self.histories.get_mut(&address.genesis)
            {
                history.elections.vote_sent(*term, from, to);
            }
            dissolved::judge_promise(from, message, log)?;
            promises::judge(from, to, message, log)
        };
        let mut messages = std::mem::take(&mut self.messages);
        messages.clear();
        let result = match wire::decode_control_into(&mut messages, frame) {
            Ok(()) => messages.iter().try_for_each(judge),
            Err(error) => Err(Found::new(
                "frames-are-readable",
                text!("{} sends a malformed frame to {}: {error}", from, to),
            )),
        };
        self.messages = messages;
        self.note(spot, result);
    }

    /// Looks at a replica that has carried out an operation.
    pub(crate) fn executed(
        &mut self,
        spot: Spot,
        replica: &Replica,
        before: Cursor,
        done: &StateDone,
    ) {
        if let StateDone::Begun {
            genesis, restored, ..
        } = done
        {
            let life = &mut self.lives[spot.peer];
            life.state = Some(*genesis);
            let kept = restored.as_ref().map(|restored| restored.anchor);
            life.cursors.begins(kept.unwrap_or_default());
            life.copies.begins(kept.unwrap_or_default());
        }
        if let StateDone::Failed { text, .. } = done
            && text != machine::FAILS
        {
            self.note(spot, Err(Found::new(NO_PANIC, text.clone())));
        }
        let genesis = self.lives[spot.peer].state;
        let history = genesis.and_then(|genesis| self.histories.get_mut(&genesis));
        if matches!(done, StateDone::Installed { .. }) {
            self.diverged.remove(&spot.peer);
        }
        if let Some(history) = history.filter(|_| !self.diverged.contains(&spot.peer)) {
            let result = history.fold.observe(replica, before, done);
            self.note(spot, result);
        }
    }

    /// Looks at what a replica is about to do.
    pub(crate) fn asked(&mut self, spot: Spot, replica: &Replica, op: &StateOp) {
        if let Some(versions) = self.lives[spot.peer].versions {
            let result = upgrades::judge(versions, replica, op);
            self.note(spot, result);
        }
    }

    /// Looks at what a client is told.
    pub(crate) fn replied(&mut self, spot: Spot, number: usize, reply: &Reply, replica: &Replica) {
        let genesis = self.genesis(spot.peer).unwrap_or(GenesisId([0; 16]));
        let result = self.clients.reply(number, genesis, reply, replica);
        self.note(spot, result);
    }

    /// Compares all of a peer's log and state, not only what has changed.
    pub(crate) fn verify(&mut self, spot: Spot, view: &GroupView<'_>, replica: &Replica) {
        let history = view
            .genesis
            .and_then(|genesis| self.histories.get_mut(&genesis));
        if let Some(history) = history {
            let result = history
                .matching
                .verify(view)
                .and_then(|()| history.fold.observe_state(replica.applied(), replica));
            self.note(spot, result);
        }
    }

    /// Allows a peer only what one with nothing to do needs to say.
    pub(crate) fn rest(&mut self, peer: usize, profile: &GroupProfile) {
        let others = self.lives.len();
        self.lives[peer]
            .message_rate
            .rest(others, profile.heartbeat);
    }

    /// Looks at what a peer keeps after it had nothing to do for a while.
    pub(crate) fn observe_idle(
        &mut self,
        spot: Spot,
        view: &GroupView<'_>,
        profile: &GroupProfile,
    ) {
        let result = bounds::observe_idle(view, profile);
        self.note(spot, result);
    }

    /// Returns the configuration after the last committed entry of the history that lives.
    pub(crate) fn configuration(&self) -> Option<&Configuration> {
        self.living()?.fold.configurations().next_back()
    }

    /// Returns the configuration after the last committed entry of one history.
    pub(crate) fn configuration_in(&self, genesis: GenesisId) -> Option<&Configuration> {
        self.histories
            .get(&genesis)?
            .fold
            .configurations()
            .next_back()
    }

    /// Returns every committed configuration of one history, in order.
    pub(crate) fn configurations_in(&self, genesis: GenesisId) -> Vec<&Configuration> {
        let history = self.histories.get(&genesis).into_iter();
        history
            .flat_map(|history| history.fold.configurations())
            .collect()
    }

    /// Returns every committed configuration of the history that lives, in order.
    pub(crate) fn configurations(&self) -> Vec<Configuration> {
        let fold = self.living().map(|history| &history.fold);
        fold.into_iter()
            .flat_map(StateModel::configurations)
            .cloned()
            .collect()
    }

    fn living(&self) -> Option<&History> {
        self.histories.values().max_by_key(|history| {
            let fate = history.fold.fate();
            let dissolved = fate.dissolved_into().is_some();
            (fate.is_used(), !dissolved, history.matching.committed())
        })
    }

    /// Returns the one history that has committed more than its genesis, if there is one.
    pub(crate) fn living_one(&self) -> Option<GenesisId> {
        let lives = |history: &History| history.matching.committed() > Index(1);
        let mut living = self.histories.iter().filter(|(_, history)| lives(history));
        match (living.next(), living.next()) {
            (Some((genesis, _)), None) => Some(*genesis),
            _ => None,
        }
    }

    /// Returns how many states were compared with the fold of the log, and how many could not be.
    pub(crate) fn compared(&self) -> (u64, u64) {
        self.histories.values().fold((0, 0), |sum, history| {
            let (compared, missed) = history.fold.counts();
            (sum.0 + compared, sum.1 + missed)
        })
    }
}

/// Applies a committed entry to the model, and shows its result to the clients' checkers.
fn commit(
    fold: &mut StateModel,
    clients: &mut Clients,
    tasks: Option<&mut TaskChecker>,
    genesis: GenesisId,
    cursor: Cursor,
    entry: &Entry,
) -> Result<(), Found> {
    let applied = fold.commit(cursor, entry)?;
    let operation = clients.commit(genesis, cursor, entry, &applied)?;
    let (Some(tasks), Some(operation), Applied::Outcome(outcome)) = (tasks, operation, &applied)
    else {
        return Ok(());
    };
    let commit = Commit {
        genesis,
        cursor,
        operation,
        outcome,
        at: clients.at,
    };
    tasks.commit(commit, fold.replica())
}
