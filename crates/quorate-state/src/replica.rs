//! [`Replica`], a group's state: it executes the core's state operations and replies to them.
//!
//! The real driver and the simulator both run this type, and execute the operations in the order
//! requested, so every decision is simulated. A replica holds the tree, the machine, the snapshots
//! being served (O(1) clones of the tree), and at most one restore.
//!
//! Operations run between two steps of the core, so they must be short. Hashing and freeing run in
//! slices. Every operation also frees a slice of the dropped nodes, so memory is released even
//! without a sweep. There are two exceptions: applying a batch costs as much as its commands, and
//! an install links the received nodes (a few milliseconds for a million items).

mod blocking_job;
mod checkpoint;
mod command;
mod quota;
mod restore;
mod snapshot;

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use quorate_core::{
    Applied, Body, Canary, ClientSequence, Cursor, Entry, Genesis, GenesisId, HistoryStatus, Index,
    Planted, SessionId, StateDone, StateOp, Versions,
};

use self::blocking_job::BlockingJobs;
use crate::{
    access::{self, Records},
    change_sample::ChangeSample,
    changes::PackedChanges,
    clients::{self, ClientLimits, WriteBehind},
    known_map::KnownMap,
    limits,
    machine::{Change, Machine, View},
    space,
    tree::{Assembly, DropQueue, LocalNodeIndex, Salt, Tree},
};
pub use blocking_job::BlockingJob;
pub(crate) use blocking_job::JobKind;
pub use checkpoint::Fork;
use restore::Restore;
pub(crate) use restore::is_comparison;
use snapshot::{ReadRequest, Snapshot};

#[allow(deprecated)]
pub use crate::compat::replica::*;

/// A machine, its state, and the snapshots and restores of that state.
pub struct Replica {
    machine: Arc<dyn Machine>,
    /// Whether the machine is not [`crate::Collections`].
    is_custom: bool,
    state: WriteBehind,
    applied: Cursor,
    /// A copy of the history's status, which the tree stores.
    history_status: HistoryStatus,
    /// A copy of the active machine version, which the tree stores.
    version: u32,
    /// A copy of the tree's epoch, which the driver reads at every turn.
    epoch: u64,
    /// A copy of the access records, whose clones keep no other items alive.
    records: Records,
    known_map: KnownMap,
    clients: ClientLimits,
    snapshots: BTreeMap<Cursor, Snapshot>,
    restore: Option<Restore>,
    /// An index of the local state, so that a catch-up can reuse the nodes that the snapshot shares
    /// with it.
    local_index: Option<(SessionId, LocalNodeIndex)>,
    /// The chunks of a catch-up that a restart interrupted, kept until the next catch-up begins.
    staged: Vec<Assembly>,
    /// The state to write as a checkpoint, until the host takes it.
    fork: Option<Fork>,
    jobs: BlockingJobs,
    drop_queue: DropQueue,
    /// Whether the drop queue may hold nodes that the core does not know of: a range that a
    /// command has removed, or a tree that a job has returned.
    has_unannounced_garbage: bool,
    /// Changes since they were last taken, if anybody watches.
    changes: Option<PackedChanges>,
    /// A sample of the changes that were taken.
    pub(crate) change_sample: ChangeSample,
    /// A range removal reports individual keys until the command has this many changes.
    removal_limit: u64,
    /// Whether the machine has panicked. If so, all operations are ignored until the next `Begin`.
    failed: bool,
    planted: Planted,
}

/// A clone is an independent replica at the same cursor. It shares each node until one of the two
/// changes that node. Nodes that wait to be freed stay with the original.
impl Clone for Replica {
    fn clone(&self) -> Self {
        Self {
            machine: self.machine.clone(),
            is_custom: self.is_custom,
            state: self.state.clone(),
            applied: self.applied,
            history_status: self.history_status,
            version: self.version,
            epoch: self.epoch,
            records: self.records.clone(),
            known_map: self.known_map.clone(),
            clients: self.clients,
            snapshots: self.snapshots.clone(),
            restore: self.restore.clone(),
            local_index: self.local_index.clone(),
            staged: self.staged.clone(),
            fork: None,
            jobs: self.jobs.clone(),
            drop_queue: DropQueue::default(),
            has_unannounced_garbage: false,
            changes: self.changes.clone(),
            change_sample: self.change_sample.clone(),
            removal_limit: self.removal_limit,
            failed: self.failed,
            planted: self.planted,
        }
    }
}

impl Replica {
    /// Makes the replica of a group that runs `machine`; its history begins with
    /// [`StateOp::Begin`].
    pub fn new(machine: Arc<dyn Machine>) -> Self {
        Self {
            is_custom: machine.name() != crate::Collections.name(),
            machine,
            state: WriteBehind::new(Tree::new(Salt([0; 32]))),
            applied: Cursor::ZERO,
            history_status: HistoryStatus::Empty,
            version: Versions::BEGINNING,
            epoch: 0,
            records: Records::default(),
            known_map: KnownMap::default(),
            clients: ClientLimits::default(),
            snapshots: BTreeMap::new(),
            restore: None,
            local_index: None,
            staged: Vec::new(),
            fork: None,
            jobs: BlockingJobs::default(),
            drop_queue: DropQueue::default(),
            has_unannounced_garbage: false,
            changes: None,
            change_sample: ChangeSample::default(),
            removal_limit: limits::REPORTED_REMOVALS,
            failed: false,
            planted: Planted::default(),
        }
    }

    /// Plants a bug, for simulations. Has no effect without the feature `canary`.
    #[must_use]
    pub fn with_planted(mut self, planted: Planted) -> Self {
        self.planted = planted;
        self
    }

    /// Sets the limits of the client table, before anything is applied.
    ///
    /// For simulations. The limits decide which commands are applied, so all replicas of a group
    /// must use the same ones.
    #[must_use]
    pub fn with_client_limits(mut self, limits: ClientLimits) -> Self {
        self.clients = limits;
        self
    }

    /// Returns the machine.
    pub fn machine(&self) -> &Arc<dyn Machine> {
        &self.machine
    }

    /// Returns true if the machine has panicked. The state is then lost until the next
    /// [`StateOp::Begin`].
    ///
    /// A read that the core grants in the meantime must be refused, so that the reader retries.
    pub fn has_failed(&self) -> bool {
        self.failed
    }

    /// Returns the cursor of the last entry applied.
    pub fn applied(&self) -> Cursor {
        self.applied
    }

    /// Returns the version of the machine that the group has agreed on.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Returns the epoch of the state's history; see [`View::epoch`].
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Returns the access records as of [`Replica::applied`]. The method has no stable API.
    #[doc(hidden)]
    pub fn records(&self) -> &Records {
        &self.records
    }

    /// Returns the state as of [`Replica::applied`]; a clone of it is an O(1) snapshot.
    ///
    /// Costs the last few changes of the client table, which are written only now. A clone that is
    /// kept makes the next writes copy the nodes they touch.
    pub fn tree(&mut self) -> &Tree {
        self.state.written()
    }

    pub(crate) fn unflushed_tree(&self) -> &Tree {
        self.state.machines()
    }

    /// As [`Replica::tree`], for observers: the pending changes are written only to the returned
    /// copy.
    ///
    /// An opaque state is serialized in the copy, or left out if its encoding is not canonical.
    pub fn peek_tree(&self) -> Tree {
        self.comparable(self.state.written_apart())
    }

    /// Returns the machine's items as of [`Replica::applied`].
    pub fn view(&self) -> View<'_> {
        View::new(self.state.machines())
    }

    /// Starts or stops collecting changes.
    pub fn watch(&mut self, on: bool) {
        match (on, &self.changes) {
            (true, None) => self.changes = Some(PackedChanges::default()),
            (false, _) => self.changes = None,
            (true, Some(_)) => {}
        }
    }

    /// Makes a range removal report each key, however many there are. Such a removal then costs
    /// O(keys), so this is for replays and not for a group's own replica.
    pub fn report_every_removal(&mut self, on: bool) {
        self.removal_limit = if on {
            u64::MAX
        } else {
            limits::REPORTED_REMOVALS
        };
    }

    /// Takes the changes collected since the last call, in order.
    ///
    /// Call this after each batch, because nothing else bounds the number of collected changes. An
    /// install produces no changes: watchers learn of it from [`StateDone::Installed`].
    pub fn take_changes(&mut self) -> Vec<Change> {
        self.take_packed_changes().iter().collect()
    }

    /// As [`Self::take_changes`], without allocating for each change.
    pub fn take_packed_changes(&mut self) -> PackedChanges {
        let changes = self.changes.as_mut();
        let changes = changes.map(PackedChanges::take).unwrap_or_default();
        self.change_sample.record(&changes, self.state.bytes());
        changes
    }

    /// Executes one operation; returns its answer, if it has one.
    ///
    /// A panic in the machine loses only the state, and is reported as [`StateDone::Failed`]. All
    /// further operations are ignored, without a reply, until the next [`StateOp::Begin`].
    pub fn execute(&mut self, op: StateOp) -> Option<StateDone> {
        if self.failed && !matches!(op, StateOp::Begin { .. }) {
            return None;
        }
        let done = self.dispatch(op);
        let done = self.run_job(done);
        if !matches!(done, Some(StateDone::Swept { .. })) {
            self.drop_queue.sweep(limits::SWEEP_SLICE);
        }
        self.has_unannounced_garbage &= !self.drop_queue.is_empty();
        done
    }

    /// Returns true while nodes wait to be freed for which the core asks for no sweep.
    pub(crate) fn needs_sweep(&self) -> bool {
        self.has_unannounced_garbage && !self.failed
    }

    fn dispatch(&mut self, op: StateOp) -> Option<StateDone> {
        match op {
            StateOp::Begin { genesis } => Some(self.begin_from(genesis, None, Index(0))),
            StateOp::Checkpoint { anchor } => self.fork(anchor),
            StateOp::Apply {
                first,
                entries,
                outcomes,
            } => Some(self.apply_or_fail(first, &entries, outcomes)),
            StateOp::Recall { names } => Some(self.recall(&names)),
            StateOp::Cut { anchor } => self.cut(anchor),
            StateOp::Hash { anchor } => self.hash(anchor),
            StateOp::Weigh { anchor } => self.weigh(anchor),
            StateOp::Forget { anchor } => {
                self.forget(anchor);
                None
            }
            StateOp::Sweep => Some(StateDone::Swept {
                more: self.drop_queue.sweep(limits::SWEEP_SLICE),
            }),
            StateOp::Read {
                fetch,
                anchor,
                part,
                max_items,
                max_bytes,
            } => {
                let request = ReadRequest {
                    fetch,
                    part,
                    max_items,
                    max_bytes,
                };
                self.read(anchor, request)
            }
            StateOp::Gather { session } => self.gather_written(session),
            StateOp::Restore {
                session,
                anchor,
                items,
                digest,
                genesis,
            } => {
                let assembly = Assembly::new(digest, items, salt(genesis)).trusting_shape();
                self.begin_restore(session, anchor, assembly);
                None
            }
            StateOp::Verify {
                session,
                fetch,
                part,
                chunk,
            } => self.verify((session, fetch), part, chunk),
            StateOp::Install { session } => self.install_read(session),
            StateOp::Abandon { session } => {
                self.abandon(session);
                None
            }
        }
    }

    fn begin(&mut self, genesis: GenesisId) {
        self.drop_restore();
        self.drop_local_index();
        self.unstage();
        for snapshot in std::mem::take(&mut self.snapshots).into_values() {
            self.drop_queue.defer_drop(snapshot.tree);
        }
        self.jobs.begin();
        self.replace(self.beginning(genesis));
        self.failed = false;
        self.applied = Cursor::ZERO;
        self.history_status = HistoryStatus::Empty;
        self.version = Versions::BEGINNING;
    }

    fn replace(&mut self, tree: Tree) {
        self.epoch = space::epoch(&tree);
        self.records = Records::copy_of(&tree);
        self.known_map.clear();
        self.change_sample = ChangeSample::default();
        let before = std::mem::replace(&mut self.state, WriteBehind::new(tree));
        self.drop_queue.defer_drop(before.into_machines());
    }

    fn apply_or_fail(&mut self, first: Cursor, entries: &[Entry], wanted: bool) -> StateDone {
        let applied = catch_unwind(AssertUnwindSafe(|| self.apply(first, entries, wanted)));
        applied.unwrap_or_else(|panic| self.fail(blocking_job::panic_message(panic.as_ref())))
    }

    fn apply(&mut self, first: Cursor, entries: &[Entry], wanted: bool) -> StateDone {
        let mut outcomes = Vec::with_capacity(if wanted { entries.len() } else { 0 });
        let mut index = first.index;
        for entry in entries {
            let cursor = Cursor::new(entry.term, index);
            self.upgrade(&entry.body);
            let outcome = self.apply_one(cursor, entry, wanted);
            if wanted {
                outcomes.push(outcome);
            }
            self.applied = cursor;
            index = index.next();
        }
        StateDone::Applied {
            last: self.applied,
            outcomes,
            fate: self.history_status,
            items: self.state.len(),
            bytes: self.state.bytes() + self.jobs.bytes(),
        }
    }

    /// Stores the new machine version if the entry raises it.
    fn upgrade(&mut self, body: &Body) {
        let version = body.version_after(self.version);
        if version != self.version {
            self.version = version;
            space::set_machine_version(self.state.machines_mut(), version);
        }
    }

    fn apply_one(&mut self, cursor: Cursor, entry: &Entry, wants_outcome: bool) -> Applied {
        debug_assert!(
            cursor.index == self.applied.index.next() || self.applied.index == Index(0),
            "{cursor} after {}",
            self.applied
        );
        let status = match entry.body {
            Body::Dissolve { into } if self.planted.has(Canary::UsedDissolves) => {
                HistoryStatus::Dissolved { into }
            }
            _ => self.history_status.after(&entry.body),
        };
        if status != self.history_status {
            self.history_status = status;
            space::set_history_status(self.state.machines_mut(), status);
        }
        match &entry.body {
            Body::Command(_) | Body::Named(_) | Body::Register { .. }
                if status.dissolved_into().is_some() =>
            {
                Applied::Superseded
            }
            Body::Command(command) => {
                Applied::Outcome(self.run(cursor, self.split(command), wants_outcome))
            }
            Body::Named(named) if access::is_edit(named) => self.apply_edit(&named.bytes),
            Body::Named(named) => self.apply_named(cursor, named),
            Body::Register { at } => self.clients.register(&mut self.state, cursor, *at, None),
            Body::Configuration(configuration) => {
                space::set_configuration(self.state.machines_mut(), configuration);
                Applied::Silent
            }
            Body::Noop | Body::Marker(_) | Body::Dissolve { .. } | Body::Upgrade { .. } => {
                Applied::Silent
            }
        }
    }

    fn recall(&self, names: &[ClientSequence]) -> StateDone {
        let recall = |name| self.clients.recall(&self.state, self.applied.index, name);
        StateDone::Recalled {
            recalled: names.iter().map(|name| (*name, recall(*name))).collect(),
        }
    }

    fn install(&mut self, session: SessionId) -> Option<(Cursor, Tree)> {
        let restore = self.restore.as_mut().filter(|r| r.session == session)?;
        let finished = restore.assembly.finish().ok();
        let anchor = restore.anchor;
        self.drop_restore();
        let mut tree = finished?;
        self.drop_local_index();
        if self.planted.has(Canary::ClientTableDropped) {
            clients::items::drop_all(&mut tree);
        }
        Some((anchor, tree))
    }
}

impl std::fmt::Debug for Replica {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Replica")
            .field("machine", &self.machine.name())
            .field("applied", &self.applied)
            .field("items", &self.state.len())
            .field("snapshots", &self.snapshots.keys())
            .finish_non_exhaustive()
    }
}

/// The salt of a history's tree.
pub fn salt(genesis: GenesisId) -> Salt {
    Salt(Genesis::salt(genesis))
}
