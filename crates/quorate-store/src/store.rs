//! The durable log of one peer, for all its groups.
//!
//! The store turns operations into file requests, and file results into completions. Two pipelines
//! run concurrently:
//!
//! * **The log.** Operations become records, which are collected into a batch: one write and one
//!   fsync. While a batch is in flight, new operations join the next one (group commit). Under
//!   load, one fsync thus serves all waiting groups, and an idle store adds no delay.
//! * **The superblock** (`mirror`) holds the hard states, and the facts that must outlive their
//!   segment. Each rewrite includes all pending facts and the seal. Each batch header also carries
//!   the seal, so sealing adds no fsync to an operation. A store that is never idle still writes
//!   the seal to the superblock periodically ([`limits::SEAL_BUSY`]), and later operations may wait
//!   for those two fsyncs.
//!
//! A group's operations complete in submission order, across both pipelines. An append that is
//! reported durable therefore never depends on a vote that a crash could undo.
//!
//! An operation is reported durable only after the fsync that covers it. A hard state or a change
//! of genesis also waits for both superblock copies. The first failed request fails the store
//! permanently, with all pending and later operations. The state of the unsynced data is then
//! unknown, and a retried fsync would prove nothing, because a page whose write failed is often
//! marked clean.
//!
//! **A full disk** is not fatal, because a write that found no space leaves nothing unknown. That
//! write and all later ones stay queued. The driver retries ([`Store::retry`]) with the same bytes
//! at the same offset until there is space. Meanwhile it informs the core, which accepts no new
//! work. An fsync that fails for lack of space is fatal like any other.
//!
//! The store keeps no entries in memory; the core does. The store tracks where each group's log
//! starts and ends, and fails on an operation that does not fit. Such an operation is a bug in the
//! caller, and recovery could not restore it if it were acknowledged.

mod copying;
mod incarnation;
mod removal;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_core::{
    Canary, Cursor, DiskError, DiskId, DiskOp, DiskWrite, Entry, Genesis, GenesisId, GroupId,
    Planted, wire::entry_size,
};

use crate::{
    batch::Batch,
    file::{FileOp, FileOpId, FileRequest, FileResult, Requests},
    limits,
    link::Links,
    mirror::{Mirror, Progress},
    pending_batch::{CompletedBatch, PendingBatch, WrittenBatch},
    record::{Base, Position, SEGMENT_HEADER, SegmentHeader},
    recovery::StoreOptions,
    segment::{self, Segments, end_of},
    stored_log::Extent,
    superblock::Superblock,
};
use removal::Removals;

/// The store's output: file requests and completions.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct StoreEffects {
    /// Requests for the files, in the order in which they are to be carried out.
    pub files: Vec<FileRequest>,
    /// Operations that are finished.
    pub done: Vec<DiskCompletion>,
    /// Groups that should submit a [`DiskWrite::CopyForward`], so that old segments can be removed.
    /// No operation waits for them.
    pub cold: Vec<GroupId>,
}

/// The completion of one operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct DiskCompletion {
    /// The operation's id.
    pub id: DiskId,
    /// `Ok` if the operation is durable.
    pub result: Result<(), DiskError>,
}

/// The durable log of one peer. [`crate::Recovery`] makes one.
#[derive(Debug)]
pub struct Store {
    segment_bytes: u64,
    planted: Planted,
    requests: Requests,
    /// The facts of all synced batches, and the hard states as submitted.
    superblock: Superblock,
    mirror: Mirror,
    /// Whether the superblock on the disk needs a rewrite.
    due: bool,
    segments: Segments,
    groups: BTreeMap<GroupId, Group>,
    /// Groups with an operation that waits for the superblock.
    awaiting_superblock: BTreeSet<GroupId>,
    next_sequence: u64,
    links: Links,
    gathered: VecDeque<Batch>,
    pending_batch: Option<PendingBatch>,
    /// Whether a segment may have become removable.
    freed: bool,
    /// The segment count at which to check for cold groups next.
    look_at: usize,
    /// Whether some synced records lie after the seal in the superblock on the disk.
    unsealed: bool,
    /// The segment of the seal that is durable in both superblock copies.
    durable_seal_segment: u64,
    failed: Option<DiskError>,
    removals: Removals,
}

/// A group's log as submitted.
#[derive(Debug, Default)]
struct Group {
    genesis: Option<GenesisId>,
    base: Cursor,
    end: Cursor,
    waiting: VecDeque<Waiting>,
}

#[derive(Debug)]
struct Waiting {
    id: DiskId,
    needs: Needs,
}

/// What must be durable before an operation is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Needs {
    /// The batch with this sequence number.
    Batch(u64),
    /// The superblock of this version.
    Superblock(u64),
    /// The batch, and then a superblock that reflects its changes.
    Both(u64),
}

impl Store {
    /// Takes over from recovery, with everything in `superblock` durable.
    pub(crate) fn new(
        options: StoreOptions,
        requests: Requests,
        superblock: Superblock,
        mirror: Mirror,
        segments: Segments,
        links: Links,
        bases: &BTreeMap<GroupId, Cursor>,
    ) -> Self {
        let groups = superblock.groups.iter().map(|(group, facts)| {
            let log = Group {
                genesis: facts.genesis,
                base: bases.get(group).copied().unwrap_or_default(),
                end: facts.sealed,
                waiting: VecDeque::new(),
            };
            (*group, log)
        });
        Self {
            segment_bytes: options.segment_bytes,
            planted: options.planted,
            requests,
            groups: groups.collect(),
            awaiting_superblock: BTreeSet::new(),
            durable_seal_segment: superblock.seal.segment,
            next_sequence: superblock.sequence.saturating_add(1),
            superblock,
            mirror,
            due: false,
            segments,
            links,
            gathered: VecDeque::new(),
            pending_batch: None,
            freed: true,
            look_at: 0,
            unsealed: false,
            failed: None,
            removals: Removals::default(),
        }
    }

    /// Submits one operation. Cost: encoding it once.
    ///
    /// After a failure, the operation completes at once with the store's error.
    pub fn submit(&mut self, op: DiskOp, effects: &mut StoreEffects) {
        self.submit_all([op], effects);
    }

    /// Submits several operations, so that they can share a batch.
    pub fn submit_all(
        &mut self,
        ops: impl IntoIterator<Item = DiskOp>,
        effects: &mut StoreEffects,
    ) {
        for op in ops {
            if self.failed.is_none() && !self.take(&op) {
                self.fail(DiskError::Device, effects);
            }
            if let Some(error) = self.failed {
                let result = Err(error);
                effects.done.push(DiskCompletion { id: op.id, result });
            }
        }
        self.pump(effects);
    }

    /// Handles the result of a file request.
    pub fn completed(&mut self, id: FileOpId, result: &FileResult, effects: &mut StoreEffects) {
        if self.failed.is_some() {
            return;
        }
        let batch = self
            .pending_batch
            .as_mut()
            .map(|pending_batch| pending_batch.note(id, result));
        if let Some(batch) = batch.filter(|batch| *batch != CompletedBatch::Foreign) {
            if batch == CompletedBatch::Failed {
                return self.fail(DiskError::Device, effects);
            }
            if batch == CompletedBatch::Durable
                && let Some(pending_batch) = self.pending_batch.take()
            {
                self.complete_batch(pending_batch.batch, effects);
            }
        } else {
            let progress =
                self.mirror
                    .completed(id, result, &mut self.requests, &mut effects.files);
            match progress {
                Progress::Durable => {
                    self.freed |= self.durable_seal_segment < self.mirror.sealed_segment();
                    self.durable_seal_segment = self.mirror.sealed_segment();
                    for group in std::mem::take(&mut self.awaiting_superblock) {
                        self.release(group, effects);
                    }
                }
                Progress::Failed => return self.fail(DiskError::Device, effects),
                Progress::Foreign if !self.is_removal(id, result.is_err()) && result.is_err() => {
                    return self.fail(DiskError::Device, effects);
                }
                Progress::Foreign | Progress::Writing => {}
            }
        }
        self.pump(effects);
    }

    /// Returns true if a write failed for lack of space and awaits [`Store::retry`].
    pub fn is_short_of_space(&self) -> bool {
        let pending_batch = self.pending_batch.as_ref();
        self.failed.is_none()
            && (pending_batch.is_some_and(PendingBatch::is_short_of_space)
                || self.mirror.is_short_of_space())
    }

    /// Returns true if the store is idle and [`Store::is_unsealed`].
    ///
    /// A driver calls [`Store::seal`] once this has been true for [`limits::SEAL_IDLE`].
    pub fn needs_seal(&self) -> bool {
        self.is_unsealed() && self.is_idle()
    }

    /// Returns true if some synced records lie after the superblock's seal.
    ///
    /// A driver calls [`Store::seal`] once this has been true for [`limits::SEAL_BUSY`], even if
    /// the store is busy. The seals in batch headers do not suffice, because they are lost together
    /// with the end of the log.
    pub fn is_unsealed(&self) -> bool {
        self.unsealed && self.failed.is_none()
    }

    /// Writes the seal to the superblock.
    ///
    /// No operation waits for the seal. Once it is durable, bad or missing bytes in the sealed
    /// records count as damage and not as a torn tail. Cost: one superblock rewrite, if needed.
    pub fn seal(&mut self, effects: &mut StoreEffects) {
        if self.is_unsealed() {
            self.due = true;
            self.pump(effects);
        }
    }

    /// Sets the size at which the current segment and all later ones end; at most
    /// [`limits::SEGMENT_BYTES`]. See [`limits::segment_bytes`].
    pub fn set_segment_bytes(&mut self, bytes: u64) {
        self.segment_bytes = bytes.min(limits::SEGMENT_BYTES);
    }

    /// Returns the error that has failed the store, if any.
    pub fn failure(&self) -> Option<DiskError> {
        self.failed
    }

    /// Returns true if all submitted operations have completed.
    pub fn is_idle(&self) -> bool {
        self.pending_batch.is_none()
            && self.gathered.is_empty()
            && !self.mirror.is_busy()
            && !self.due
    }

    /// Returns the bytes of records queued after the batch in flight, for flow control.
    pub fn gathered_bytes(&self) -> usize {
        self.gathered.iter().map(Batch::len).sum()
    }

    /// Returns how many segment files the log has.
    pub fn segments(&self) -> usize {
        self.segments.len()
    }

    pub(crate) fn marker(&self) -> u64 {
        self.superblock.marker
    }

    /// Returns the synced parts of the segments that have entries of `group`.
    pub(crate) fn extents(&self, group: GroupId) -> Vec<Extent> {
        let mut extents = Vec::from_iter(self.segments.extents(group));
        if let Some((last, pending)) = extents.last_mut().zip(self.pending_batch.as_ref()) {
            last.end = last.end.min(pending.batch.at);
        }
        extents
    }

    /// Queues an operation. Returns false if it does not fit its group's log.
    fn take(&mut self, op: &DiskOp) -> bool {
        let group = op.group;
        let needs = match &op.write {
            DiskWrite::Ballot(hard_state) => {
                self.superblock.groups.entry(group).or_default().ballot = *hard_state;
                Some(self.write_superblock(group))
            }
            DiskWrite::Whole => {
                self.superblock.groups.entry(group).or_default().floor = None;
                Some(self.write_superblock(group))
            }
            DiskWrite::Taken => {
                self.superblock.lineage.take();
                Some(self.write_superblock(group))
            }
            DiskWrite::Genesis(genesis) => self.take_genesis(group, genesis),
            DiskWrite::Refuse(genesis) => Some(self.take_refuse(group, *genesis)),
            DiskWrite::Dissolve { genesis, into } => {
                Some(self.take_dissolve(group, *genesis, *into))
            }
            DiskWrite::Append { previous, entries } => self.take_append(group, *previous, entries),
            DiskWrite::CopyForward { base, entries } => self.take_copy(group, base, entries),
            DiskWrite::Base {
                base,
                configuration,
                genesis,
                keep,
            } => {
                let log = self.groups.entry(group).or_default();
                let keep = *keep && log.end.index > base.index;
                let record = Base {
                    base: *base,
                    end: if keep { log.end } else { *base },
                    genesis: *genesis,
                    keep,
                    configuration: (**configuration).clone(),
                };
                self.take_base(group, &record)
            }
        };
        if let Some(needs) = needs {
            let log = self.groups.entry(group).or_default();
            log.waiting.push_back(Waiting { id: op.id, needs });
        }
        needs.is_some()
    }

    /// Schedules a superblock rewrite for an operation of `group` to wait for.
    fn write_superblock(&mut self, group: GroupId) -> Needs {
        self.due = true;
        self.awaiting_superblock.insert(group);
        Needs::Superblock(self.mirror.next_version())
    }

    fn take_genesis(&mut self, group: GroupId, genesis: &Genesis) -> Option<Needs> {
        if genesis.group != group {
            return None;
        }
        let log = self.groups.entry(group).or_default();
        log.genesis = Some(genesis.id());
        (log.base, log.end) = (Cursor::ZERO, Genesis::CURSOR);
        let (batch, links) = self.open_batch();
        let sequence = batch.put_genesis(links, genesis);
        Some(Needs::Both(sequence))
    }

    /// Queues a refuse record. The log is dropped only if it belongs to that history.
    fn take_refuse(&mut self, group: GroupId, genesis: GenesisId) -> Needs {
        let drop = self.drop_log(group, genesis);
        let (batch, links) = self.open_batch();
        Needs::Both(batch.put_refuse(links, group, genesis, drop))
    }

    /// Queues a dissolve record. The log is dropped only if it belongs to that history.
    fn take_dissolve(&mut self, group: GroupId, genesis: GenesisId, into: GenesisId) -> Needs {
        let drop = self.drop_log(group, genesis);
        let (batch, links) = self.open_batch();
        Needs::Both(batch.put_dissolve(links, group, genesis, into, drop))
    }

    /// Drops a group's log if it belongs to `genesis`; tells whether it did.
    fn drop_log(&mut self, group: GroupId, genesis: GenesisId) -> bool {
        let log = self.groups.entry(group).or_default();
        let drop = log.genesis == Some(genesis);
        if drop {
            log.genesis = None;
            (log.base, log.end) = (Cursor::ZERO, Cursor::ZERO);
        }
        drop
    }

    fn take_append(
        &mut self,
        group: GroupId,
        mut previous: Cursor,
        mut entries: &[Entry],
    ) -> Option<Needs> {
        let log = self.groups.entry(group).or_default();
        previous.index.0.checked_add(entries.len() as u64)?;
        let fits = log.base.index <= previous.index
            && previous.index <= log.end.index
            && (previous.index != log.base.index || previous == log.base)
            && (previous.index != log.end.index || previous == log.end)
            && entries
                .iter()
                .all(|entry| entry_size(entry) <= limits::ENTRY_BYTES);
        if !fits {
            return None;
        }
        log.end = end_of(previous, entries);
        loop {
            let (batch, links) = self.open_batch();
            let (sequence, taken) = batch.put_append(links, group, previous, entries);
            let (record, rest) = entries.split_at(taken);
            previous = end_of(previous, record);
            entries = rest;
            if entries.is_empty() {
                return Some(Needs::Batch(sequence));
            }
        }
    }

    fn take_base(&mut self, group: GroupId, base: &Base) -> Option<Needs> {
        let log = self.groups.entry(group).or_default();
        if base.keep && base.base.index < log.base.index {
            return None;
        }
        let known = log.genesis.replace(base.genesis);
        (log.base, log.end) = (base.base, base.end);
        let (batch, links) = self.open_batch();
        let sequence = batch.put_base(links, group, base);
        Some(if known == Some(base.genesis) {
            Needs::Batch(sequence)
        } else {
            Needs::Both(sequence)
        })
    }

    /// Returns the batch for the next record, and the links to each group's last record.
    fn open_batch(&mut self) -> (&mut Batch, &mut Links) {
        if self
            .gathered
            .back()
            .is_none_or(|batch| batch.len() >= limits::BATCH_BYTES)
        {
            let batch = Batch::new(self.superblock.marker, self.next_sequence);
            self.gathered.push_back(batch);
            self.next_sequence += 1;
        }
        let batch = self.gathered.back_mut();
        (
            batch.expect("a batch was pushed if there was none"),
            &mut self.links,
        )
    }

    /// Starts the next batch, superblock rewrite and segment removals, where possible.
    fn pump(&mut self, effects: &mut StoreEffects) {
        if self.failed.is_some() {
            return;
        }
        if self.pending_batch.is_none()
            && let Some(batch) = self.gathered.pop_front()
        {
            self.submit_batch(batch, effects);
        }
        // Only segments before the seal in both superblock copies are removed. Recovery can thus be
        // sure that a missing batch is lost if the superblock does not reflect it.
        let newer = self.mirror.sealed_segment() < self.superblock.seal.segment;
        self.due |= self.freed && newer && self.segments.len() > 1;
        if self.due && !self.mirror.is_busy() {
            self.due = false;
            self.unsealed = false;
            self.superblock.version = self.mirror.next_version();
            self.superblock.first = self.mirror.first();
            self.mirror
                .start(&self.superblock, &mut self.requests, &mut effects.files);
        }
        // The superblock must hold a segment's facts before the segment is removed.
        if self.freed && !self.mirror.is_busy() {
            self.freed = false;
            self.remove_segments(effects);
        }
        self.look_for_cold_groups(effects);
    }

    /// Starts writing a batch at the end of the log.
    fn submit_batch(&mut self, batch: Batch, effects: &mut StoreEffects) {
        let (at, rolled) = self.place_for(&batch, &mut effects.files);
        let sequence = batch.sequence();
        let (records, changes) = batch.finish(self.superblock.seal);
        let bytes = if at.offset == 0 {
            // The segment header shares the batch's write, so that the batch stays atomic.
            let header = SegmentHeader {
                number: at.segment,
                marker: self.superblock.marker,
                first: sequence,
            };
            [&header.encode()[..], &records].concat().into()
        } else {
            records
        };
        self.segments.set_end(at.offset + bytes.len() as u64);
        let batch = WrittenBatch {
            at,
            bytes,
            rolled: rolled.then_some(self.segment_bytes),
            lazy: self.planted.has(Canary::NatsLazyFsync),
            swallows: self.planted.has(Canary::FailedSyncSwallowed),
            unnamed: self.planted.has(Canary::NameNotSynced),
            sequence,
            changes,
        };
        let out = &mut effects.files;
        self.pending_batch = Some(PendingBatch::start(batch, &mut self.requests, out));
    }

    /// Returns where a batch goes, and whether that is in a new segment.
    fn place_for(&mut self, batch: &Batch, out: &mut Vec<FileRequest>) -> (Position, bool) {
        let mut at = self.segments.end().unwrap_or_default();
        let full = at.offset > SEGMENT_HEADER as u64
            && at.offset.saturating_add(batch.len() as u64) > self.segment_bytes;
        let rolls = full || self.segments.len() == 0;
        if full {
            // Only the last segment may end in zeros, so the truncation must be durable before the
            // next segment is created.
            let (file, length) = (segment::file(at.segment), at.offset);
            self.requests.push(out, FileOp::Truncate { file, length });
            self.requests.push(out, FileOp::Sync { file });
            self.requests.push(out, FileOp::Close { file });
        }
        if rolls {
            at.segment = at.segment.saturating_add(1);
            at.offset = 0;
            self.segments.push(at.segment, 0);
        }
        (at, rolls)
    }

    /// Applies the changes of a synced batch, and completes the operations that waited for it.
    fn complete_batch(&mut self, pending_batch: WrittenBatch, effects: &mut StoreEffects) {
        self.superblock.seal = pending_batch.end();
        self.superblock.sequence = pending_batch.sequence;
        self.unsealed = true;
        for (group, change) in &pending_batch.changes {
            let facts = self.superblock.groups.entry(*group).or_default();
            self.freed |= self.segments.apply(*group, *change, facts.sealed.index);
            self.due |= change.note(pending_batch.sequence, facts);
        }
        for (group, _) in &pending_batch.changes {
            self.release(*group, effects);
        }
    }

    /// Completes a group's durable operations, in submission order.
    fn release(&mut self, group: GroupId, effects: &mut StoreEffects) {
        let Some(log) = self.groups.get_mut(&group) else {
            return;
        };
        let sequence = self.superblock.sequence;
        let next = self.mirror.next_version();
        while let Some(first) = log.waiting.front_mut() {
            let durable = match first.needs {
                Needs::Batch(batch) => batch <= sequence,
                Needs::Superblock(version) => version <= self.mirror.durable_version(),
                Needs::Both(batch) if batch <= sequence => {
                    // The facts now include the batch's changes, so the next rewrite stores them.
                    first.needs = Needs::Superblock(next);
                    self.due = true;
                    false
                }
                Needs::Both(_) => false,
            };
            if !durable {
                break;
            }
            let (id, result) = (first.id, Ok(()));
            effects.done.push(DiskCompletion { id, result });
            log.waiting.pop_front();
        }
        let waits = |first: &Waiting| matches!(first.needs, Needs::Superblock(_));
        if log.waiting.front().is_some_and(waits) {
            self.awaiting_superblock.insert(group);
        }
    }

    /// Fails the store permanently, with all pending operations.
    fn fail(&mut self, error: DiskError, effects: &mut StoreEffects) {
        self.failed = Some(error);
        self.pending_batch = None;
        self.gathered.clear();
        let groups = self.groups.values_mut();
        let mut lost: Vec<DiskId> = groups
            .flat_map(|log| log.waiting.drain(..))
            .map(|waiting| waiting.id)
            .collect();
        lost.sort_unstable();
        let result = Err(error);
        effects
            .done
            .extend(lost.into_iter().map(|id| DiskCompletion { id, result }));
    }
}
