//! The invariant checkers, which run after every step. Each file checks one invariant.
//!
//! The checkers see a peer's view after each of its steps, its messages and disk writes, and the
//! replies to its clients. They keep their own records and do not trust a peer's claims about
//! itself. A failed check is a [`Violation`], and the first violation ends the run.

pub(crate) mod access;
mod amplification;
pub(crate) mod bounds;
mod change_detector;
mod clients;
mod commit_quorum;
mod config_overlap;
mod copies;
pub(crate) mod dissolved;
mod effective;
mod election;
mod guards;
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
pub(crate) mod voter_rules;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{
    Applied, Configuration, Cursor, DiskId, DiskOp, DiskWrite, Entry, GenesisId, GroupId,
    GroupProfile, GroupView, HistoryStatus, Index, Lane, Member, PeerId, Recovered, Reply,
    StateDone, StateOp, Versions, wire,
};
use quorate_state::{ClientLimits, Replica};

use self::{
    access::AccessChecker,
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
pub(crate) use clients::{ClientRequest, Clients};
pub(crate) use copies::Copies;
pub(crate) use order::Cursors;
pub(crate) use synced::Synced;

/// The checkers' state for one history of the group.
#[derive(Debug)]
struct HistoryChecks {
    matching: Matching,
    elections: Elections,
    config_overlap: ConfigOverlap,
    fold: StateModel,
}

/// The checkers' state for one peer, from a start until the next crash or stop.
#[derive(Debug, Default)]
struct ProcessChecks {
    member: Option<Member>,
    versions: Option<Versions>,
    genesis: Option<GenesisId>,
    /// The history that the replica belongs to. It can lag behind `genesis`.
    state: Option<GenesisId>,
    /// A summary of the peer's view at the last check.
    glance: Option<ChangeDetector>,
    bounds: Bounds,
    /// The base index of the peer's log at the last check.
    base: Index,
    mirror: Mirror,
    cursors: Cursors,
    copies: CommitQuorum,
    effective: Effective,
    message_rate: MessageRate,
    /// Whether the peer's disk has failed since the start.
    disk_failed: bool,
    /// Whether the state machine is set to panic more than once, which poisons the group.
    machine_fails: bool,
}

/// The checkers of a run.
#[derive(Debug)]
pub(crate) struct Checkers {
    group: GroupId,
    histories: BTreeMap<GenesisId, HistoryChecks>,
    processes: Vec<ProcessChecks>,
    /// Peers whose disk was damaged since they were last started.
    damaged: BTreeSet<usize>,
    /// Peers on a limited volume, whose free space also limits what snapshots may pin.
    pub(crate) limited_volumes: BTreeSet<usize>,
    /// For each peer that runs from a copied data directory, the member that was copied.
    copied: BTreeMap<usize, Member>,
    /// Each member's durable data. Copied directories are tracked in `twin`, so that a copy does
    /// not change the record of what the original acknowledged.
    synced: BTreeMap<Member, Synced>,
    twin: BTreeMap<Member, Synced>,
    upgrades: Upgrades,
    pub(crate) snapshots: Snapshots,
    /// Peers whose state was made to diverge from the log.
    pub(crate) diverged: BTreeSet<usize>,
    limits: ClientLimits,
    /// The user's machine, if there is one.
    tested: Option<Tested>,
    /// Whether the scenario allows a split bootstrap.
    apart: bool,
    // A decoding buffer, reused to avoid allocations.
    messages: Vec<wire::Control>,
    /// The clients' operations.
    pub(crate) clients: Clients,
    /// The built-in machine that the models run.
    pub(crate) built_in: BuiltIn,
    /// The checker of transactions, leases and locks, in a scenario that has them.
    pub(crate) tasks: Option<TaskChecker>,
    pub(crate) access: AccessChecker,
    /// The first violation.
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
            processes: (0..peers).map(|_| ProcessChecks::default()).collect(),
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
            access: AccessChecker::default(),
            tested,
            violation: None,
        }
    }

    /// Records a failed check, unless there is an earlier violation.
    pub(crate) fn note(&mut self, spot: Spot, result: Result<(), Found>) {
        if let (Err(found), None) = (result, &self.violation) {
            self.violation = Some(found.at(spot, self.processes.len()));
        }
    }

    /// Records a peer's start, and checks that the peer recovered what it had synced.
    pub(crate) fn started(
        &mut self,
        spot: Spot,
        member: Member,
        versions: Versions,
        recovered: &Recovered,
    ) {
        self.upgrades.started(member, versions);
        let process = &mut self.processes[spot.peer];
        *process = ProcessChecks {
            member: Some(member),
            versions: Some(versions),
            ..ProcessChecks::default()
        };
        let damaged = self.damaged.remove(&spot.peer);
        let result = self
            .book(spot.peer, member)
            .recovered(&recovered.groups, damaged)
            .map_err(|detail| Found::new("synced-is-recovered", detail));
        self.note(spot, result);
    }

    /// Records damage to a peer's disk. The peer may then recover less than it had synced.
    pub(crate) fn damaged(&mut self, peer: usize) {
        self.damaged.insert(peer);
    }

    /// Records the failure of a peer's disk. Returns true for the first failure since its start.
    pub(crate) fn disk_failed(&mut self, peer: usize) -> bool {
        !std::mem::replace(&mut self.processes[peer].disk_failed, true)
    }

    /// Records that a peer's state machine will panic often enough to poison the group.
    pub(crate) fn machine_fails(&mut self, peer: usize) {
        self.processes[peer].machine_fails = true;
    }

    /// Returns the commit index of the active history.
    pub(crate) fn committed(&self) -> Index {
        self.living()
            .map_or(Index(0), |history| history.matching.committed())
    }

    /// Returns true if a peer that restarts from its durable data would lack the end of its log.
    pub(crate) fn lacks_its_end(&self, member: Member) -> bool {
        let book = self.synced.get(&member);
        let log = book.and_then(|book| book.log(self.group));
        log.is_some_and(DurableLog::lacks_its_end)
    }

    /// Returns the initial configuration of the genesis that a peer is writing, or else of its
    /// durable genesis.
    pub(crate) fn founding(&self, peer: usize, member: Member) -> Option<Configuration> {
        let copied = self.copied.get(&peer) == Some(&member);
        let ghost = if copied { &self.twin } else { &self.synced };
        let genesis = ghost.get(&member)?.founding(self.group)?;
        Some(genesis.configuration())
    }

    /// Returns the record of a peer's durable data.
    fn book(&mut self, peer: usize, member: Member) -> &mut Synced {
        let copied = self.copied.get(&peer) == Some(&member);
        let ghost = if copied {
            &mut self.twin
        } else {
            &mut self.synced
        };
        ghost.entry(member).or_default()
    }

    /// Copies the record of a member's durable data, for a fault that restores an old directory.
    pub(crate) fn copy_book(&self, member: Member) -> Synced {
        self.synced.get(&member).cloned().unwrap_or_default()
    }

    /// Records that the disk of `peer` now holds the copy of `member`'s data that `book` describes.
    pub(crate) fn put_book_back(&mut self, peer: usize, member: Member, book: Synced) {
        self.copied.insert(peer, member);
        self.twin.insert(member, book);
    }

    /// Records that a peer's process has ended.
    pub(crate) fn died(&mut self, peer: usize) {
        self.clients.died(peer);
    }

    /// Records and checks a disk operation that a peer submitted.
    pub(crate) fn submitted(&mut self, spot: Spot, op: &DiskOp) {
        let peer = spot.peer;
        if let Some(member) = self.processes[peer].member {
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
        self.processes.get(peer)?.genesis
    }

    /// Records a disk operation that succeeded.
    pub(crate) fn finished(&mut self, peer: usize, id: DiskId) {
        if let Some(member) = self.processes[peer].member {
            self.book(peer, member).finished(id);
        }
    }

    /// Returns true if the summary of a peer's view has changed since the last call.
    #[inline(always)]
    pub(crate) fn has_changed(&mut self, peer: usize, view: &GroupView<'_>) -> bool {
        let glance = Some(ChangeDetector::at(view));
        let before = &mut self.processes[peer].glance;
        let changed = *before != glance;
        if changed {
            *before = glance;
        }
        changed
    }

    /// Checks a peer that has changed in a step.
    pub(crate) fn observe(&mut self, spot: Spot, view: &GroupView<'_>) {
        let before = std::mem::replace(&mut self.processes[spot.peer].base, view.base.index);
        if !self.limited_volumes.contains(&spot.peer) {
            self.note(spot, snapshots::judge_tail(view, before));
        }
        let result = self.look(spot.peer, view);
        self.note(spot, result);
    }

    fn look(&mut self, peer: usize, view: &GroupView<'_>) -> Result<(), Found> {
        if let Some(reason) = view.poisoned {
            // The checks stop only now: an earlier fsync may commit entries as the fault hits.
            if self.processes[peer].disk_failed || self.processes[peer].machine_fails {
                return Ok(());
            }
            return Err(Found::new("not-poisoned", reason.to_owned()));
        }
        self.processes[peer].bounds.observe(view)?;
        let Some(genesis) = view.genesis else {
            return Ok(());
        };
        let process = &mut self.processes[peer];
        if process.member != Some(view.me) {
            let detail = text!("the running peer {} became {}", process.member, view.me);
            return Err(Found::new("one-life", detail));
        }
        let (limits, tested, built_in) = (self.limits, self.tested.as_ref(), self.built_in);
        if process.genesis != Some(genesis) {
            // The peer abandoned any genesis that it accepted earlier, so start afresh.
            process.mirror = Mirror::default();
            process.cursors = Cursors::default();
            process.copies = CommitQuorum::default();
            process.effective = Effective::default();
            process.genesis = Some(genesis);
            self.histories
                .entry(genesis)
                .or_insert_with(|| HistoryChecks {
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
        let (upgrades, tasks, access) = (&self.upgrades, &mut self.tasks, &mut self.access);
        history
            .matching
            .observe(&mut process.mirror, view, |cursor, entry| {
                if folded.is_ok() {
                    let (at, tokens) = ((cursor, entry), &access.guards.tokens);
                    folded = commit(fold, clients, tasks.as_mut(), genesis, at, tokens)
                        .and_then(|applied| access.commit(entry, &applied, fold.replica()))
                        .and_then(|()| upgrades.commit(cursor, entry, fold));
                }
            })?;
        folded?;
        process.cursors.observe(view)?;
        process
            .effective
            .observe(view, &mut history.config_overlap, |index| {
                history.fold.configuration_at(index)
            })?;
        let (synced, twin) = (&self.synced, &self.twin);
        let book = |member: Member| synced.get(&member).or_else(|| twin.get(&member));
        process.copies.observe(self.group, view, book)?;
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

    /// Checks that at most one history has committed more than its genesis, unless the scenario
    /// allows a split bootstrap.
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
        let result = self.processes[spot.peer].message_rate.count(spot.at);
        self.note(spot, result);
    }

    /// Checks a frame that a peer sends.
    pub(crate) fn sent(&mut self, spot: Spot, to: PeerId, lane: Lane, frame: &Bytes) {
        let Some(from) = self.processes[spot.peer].member else {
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

    /// Checks a replica after it has executed an operation.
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
            let process = &mut self.processes[spot.peer];
            process.state = Some(*genesis);
            let kept = restored.as_ref().map(|restored| restored.anchor);
            process.cursors.begins(kept.unwrap_or_default());
            process.copies.begins(kept.unwrap_or_default());
        }
        if let StateDone::Failed { text, .. } = done
            && text != machine::FAILS
        {
            self.note(spot, Err(Found::new(NO_PANIC, text.clone())));
        }
        let genesis = self.processes[spot.peer].state;
        let history = genesis.and_then(|genesis| self.histories.get_mut(&genesis));
        if matches!(done, StateDone::Installed { .. }) {
            self.diverged.remove(&spot.peer);
        }
        if let Some(history) = history.filter(|_| !self.diverged.contains(&spot.peer)) {
            let result = history.fold.observe(replica, before, done);
            self.note(spot, result);
        }
    }

    /// Checks an operation before the replica executes it.
    pub(crate) fn asked(&mut self, spot: Spot, replica: &Replica, op: &StateOp) {
        if let Some(versions) = self.processes[spot.peer].versions {
            let result = upgrades::judge(versions, replica, op);
            self.note(spot, result);
        }
    }

    /// Checks a reply to a client.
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

    /// Lowers a peer's allowed message rate to that of an idle peer.
    pub(crate) fn rest(&mut self, peer: usize, profile: &GroupProfile) {
        let others = self.processes.len();
        self.processes[peer]
            .message_rate
            .rest(others, profile.heartbeat);
    }

    /// Checks the resources that a peer still holds after an idle period.
    pub(crate) fn observe_idle(
        &mut self,
        spot: Spot,
        view: &GroupView<'_>,
        profile: &GroupProfile,
    ) {
        let result = bounds::observe_idle(view, profile);
        self.note(spot, result);
    }

    /// Returns the latest committed configuration of the active history.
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

    /// Returns every committed configuration of the active history, in order.
    pub(crate) fn configurations(&self) -> Vec<Configuration> {
        let fold = self.living().map(|history| &history.fold);
        fold.into_iter()
            .flat_map(StateModel::configurations)
            .cloned()
            .collect()
    }

    fn living(&self) -> Option<&HistoryChecks> {
        self.histories.values().max_by_key(|history| {
            let fate = history.fold.fate();
            let dissolved = fate.dissolved_into().is_some();
            (fate.is_used(), !dissolved, history.matching.committed())
        })
    }

    /// Returns the one history that has committed more than its genesis, if there is one.
    pub(crate) fn living_one(&self) -> Option<GenesisId> {
        let processes = |history: &HistoryChecks| history.matching.committed() > Index(1);
        let mut living = self
            .histories
            .iter()
            .filter(|(_, history)| processes(history));
        match (living.next(), living.next()) {
            (Some((genesis, _)), None) => Some(*genesis),
            _ => None,
        }
    }

    /// Returns how many states were compared with the model, and how many could not be compared.
    pub(crate) fn compared(&self) -> (u64, u64) {
        self.histories.values().fold((0, 0), |sum, history| {
            let (compared, missed) = history.fold.counts();
            (sum.0 + compared, sum.1 + missed)
        })
    }
}

/// Applies a committed entry to the model, shows its result to the clients' checkers, and returns
/// that result.
fn commit(
    fold: &mut StateModel,
    clients: &mut Clients,
    tasks: Option<&mut TaskChecker>,
    genesis: GenesisId,
    (cursor, entry): (Cursor, &Entry),
    tokens: &BTreeSet<quorate_state::unstable::guard::Owner>,
) -> Result<Applied, Found> {
    let applied = fold.commit(cursor, entry)?;
    let operation = clients.commit(genesis, cursor, entry, &applied, tokens)?;
    let (Some(tasks), Some(operation), Applied::Outcome(outcome)) = (tasks, operation, &applied)
    else {
        return Ok(applied);
    };
    let commit = Commit {
        genesis,
        cursor,
        operation,
        outcome,
        at: clients.at,
    };
    tasks.commit(commit, fold.replica())?;
    Ok(applied)
}
