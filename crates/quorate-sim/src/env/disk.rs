//! A peer's disk: the real store over files in memory that a crash may tear.
//!
//! The disk executes the store's file requests. Only syncs take time; all other requests complete
//! at once, as with a page cache. A crash therefore finds unsynced writes and name changes, and
//! each is independently kept, lost or torn at random. Sometimes a peer crashes again during
//! recovery.

use std::collections::VecDeque;

use quorate_core::{Boot, DiskOp, GroupId, Incarnation, Index, Member, Planted, Recovered, Time};
use quorate_store::{
    DiskCompletion, Fate, FileError, FileOp, FileOpId, FileRequest, FileResult, LogGap,
    MemoryFiles, Opened, Recovery, RecoveryError, Report, Store, StoreEffects, StoreOptions,
    StoreTimer, Unsynced,
    unstable::{StoredEntries, StoredLog},
};

use super::{rot, vault::Vault};
use crate::{
    scenario::{Storage, fault::Damage},
    util::rng::Rng,
};

/// The disk of one machine.
#[derive(Debug)]
pub(crate) struct Disk {
    storage: Storage,
    segment_bytes: u64,
    planted: Planted,
    files: MemoryFiles,
    vault: Vault,
    running: Option<Running>,
    faults: Faults,
    /// The bytes that the log and the checkpoints may take together, if they are limited.
    volume: Option<u64>,
}

/// The disk's current faults.
#[derive(Debug, Default)]
struct Faults {
    unreadable: bool,
    /// The kind of request that will fail next, if any.
    fails: Option<Fails>,
}

/// A kind of request that fails once.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fails {
    /// A write.
    Write,
    /// A sync. The data that it should have covered may or may not be on the disk.
    Sync,
}

impl Faults {
    /// Executes a request, or fails it if a fault applies.
    fn execute(&mut self, request: FileRequest, files: &mut MemoryFiles) -> (FileOpId, FileResult) {
        let fails = match &request.op {
            FileOp::Read { .. } => self.unreadable,
            FileOp::Write { .. } => self.fails == Some(Fails::Write),
            FileOp::Sync { .. } => self.fails == Some(Fails::Sync),
            _ => false,
        };
        if !fails {
            return files.execute(request);
        }
        self.fails = None;
        if let FileOp::Sync { file } = request.op {
            files.fail_sync(file);
        }
        (request.id, Err(FileError::Device))
    }
}

/// The store of the running peer.
#[derive(Debug)]
struct Running {
    store: Store,
    effects: StoreEffects,
    timer: StoreTimer,
    queue: VecDeque<FileRequest>,
    /// The number of segments started in this run.
    begun: u32,
    /// Whether a copy-forward of the busy group has been requested in this run.
    copied: bool,
    /// The free space that the peer was last told.
    reported_free: Option<u64>,
}

impl Disk {
    /// Makes an empty disk with segments of `segment_bytes`.
    pub(crate) fn new(storage: Storage, segment_bytes: u64, planted: Planted) -> Self {
        Self {
            storage,
            segment_bytes,
            planted,
            files: empty(storage),
            vault: Vault::default(),
            running: None,
            faults: Faults::default(),
            volume: None,
        }
    }

    /// Starts the store from what the disk holds.
    pub(crate) fn open(
        &mut self,
        nonce: u64,
        rng: &mut Rng,
    ) -> Result<(Recovered, Report), RecoveryError> {
        // Drawn at every start, even if unused, so that one start does not shift the draws of
        // another.
        let options = StoreOptions {
            incarnation: Incarnation(rng.draw()),
            marker: rng.draw(),
            nonce,
            segment_bytes: self.segment_bytes,
            lived_in: false,
            planted: self.planted,
        };
        let mut patience = rng.coin().then(|| rng.below(12));
        loop {
            match self.recover(options, patience.take()) {
                Some(Ok(opened)) => {
                    self.running = Some(Running {
                        store: opened.store,
                        effects: StoreEffects::default(),
                        timer: StoreTimer::default(),
                        queue: VecDeque::new(),
                        begun: 0,
                        copied: false,
                        reported_free: None,
                    });
                    return Ok((opened.recovered, opened.report));
                }
                Some(Err(error)) => return Err(error),
                None => self.crash(Loses::Any, rng),
            }
        }
    }

    /// Runs recovery. Returns `None` if it is interrupted after `patience` requests.
    fn recover(
        &mut self,
        options: StoreOptions,
        mut patience: Option<u64>,
    ) -> Option<Result<Opened, RecoveryError>> {
        let mut requests = Vec::new();
        let mut recovery = Recovery::new(options, &mut requests);
        while !requests.is_empty() {
            for request in std::mem::take(&mut requests) {
                if let Some(left) = &mut patience {
                    *left = left.checked_sub(1)?;
                }
                let (id, result) = self.faults.execute(request, &mut self.files);
                let mut find = |gap: &LogGap<'_>| self.vault.close_gap(gap);
                if let Some(ended) = recovery.completed_with(id, result, &mut requests, &mut find) {
                    return Some(ended);
                }
            }
        }
        Some(Err(RecoveryError::Driver))
    }

    /// Submits an operation, and appends any immediate completions to `done`.
    pub(crate) fn submit(&mut self, op: DiskOp, done: &mut Vec<DiskCompletion>) {
        if let Some(running) = &mut self.running {
            running.store.submit(op, &mut running.effects);
            running.run_cached(&mut self.files, &mut self.faults, done);
        }
    }

    /// Stores the latest boots of other members.
    pub(crate) fn remember(&mut self, boots: Vec<(Member, Boot)>, done: &mut Vec<DiskCompletion>) {
        if let Some(running) = &mut self.running {
            running.store.remember(boots, &mut running.effects);
            running.run_cached(&mut self.files, &mut self.faults, done);
        }
    }

    /// Reads the segment that has a group's entry after `after`.
    pub(crate) fn read_entries(&self, group: GroupId, after: Index) -> Option<StoredEntries> {
        let running = self.running.as_ref().filter(|_| !self.faults.unreadable)?;
        let log = StoredLog::of(&running.store, group);
        log.read(after, |name| self.files.content(name).ok_or(()))
            .ok()?
    }

    /// Returns the latest boot of a member that is remembered durably.
    pub(crate) fn remembers(&self, member: Member) -> Option<Boot> {
        self.running.as_ref()?.store.remembers(member)
    }

    /// Ends the incarnation.
    pub(crate) fn end_incarnation(&mut self, done: &mut Vec<DiskCompletion>) {
        if let Some(running) = &mut self.running {
            running.store.end_incarnation(&mut running.effects);
            running.run_cached(&mut self.files, &mut self.faults, done);
        }
    }

    /// Tells whether the incarnation has ended, durably.
    pub(crate) fn has_ended(&self) -> bool {
        self.running
            .as_ref()
            .is_some_and(|running| running.store.has_ended())
    }

    /// Copies the files and checkpoints as a backup program would see them.
    pub(crate) fn copy(&self) -> (MemoryFiles, Vault) {
        (self.files.clone(), self.vault.clone())
    }

    /// Replaces the files and checkpoints with a copy. The peer must be stopped.
    pub(crate) fn replace(&mut self, copy: (MemoryFiles, Vault)) {
        (self.files, self.vault) = copy;
    }

    /// Empties the disk. The peer must be stopped.
    pub(crate) fn wipe(&mut self) {
        (self.files, self.vault) = (empty(self.storage), Vault::default());
    }

    /// Returns the disk's checkpoints.
    pub(crate) fn vault(&self) -> &Vault {
        &self.vault
    }

    /// Returns the disk's checkpoints, to change them.
    pub(crate) fn vault_mut(&mut self) -> &mut Vault {
        &mut self.vault
    }

    /// Takes the groups whose logs the store wants copied forward.
    ///
    /// The store asks only for cold groups, and `busy` writes all the time. But the core must
    /// handle the request at any time, so this adds `busy` once per run, after the second segment.
    pub(crate) fn wants_copies(&mut self, busy: GroupId) -> Vec<GroupId> {
        let Some(running) = &mut self.running else {
            return Vec::new();
        };
        let mut cold = std::mem::take(&mut running.effects.cold);
        if running.begun >= 2 && !std::mem::replace(&mut running.copied, true) {
            cold.push(busy);
        }
        cold
    }

    /// Tells whether a sync is under way.
    pub(crate) fn is_busy(&self) -> bool {
        self.running
            .as_ref()
            .is_some_and(|running| !running.queue.is_empty())
    }

    /// Updates the store's timer and returns its deadline.
    pub(crate) fn update_timer(&mut self, now: Time) -> Option<Time> {
        let running = self.running.as_mut()?;
        running.timer.update(now, &running.store);
        running.timer.deadline()
    }

    /// Seals the log and retries a write that found no space, as far as that is due.
    pub(crate) fn tick(&mut self, now: Time, done: &mut Vec<DiskCompletion>) {
        if let Some(running) = &mut self.running {
            let (store, effects) = (&mut running.store, &mut running.effects);
            running.timer.tick(now, store, effects);
            running.run_cached(&mut self.files, &mut self.faults, done);
        }
    }

    /// Returns whether there is space, if that has changed since the last call.
    pub(crate) fn take_space_change(&mut self) -> Option<bool> {
        let running = self.running.as_mut()?;
        running.timer.take_space_change(&running.store)
    }

    /// Completes the pending sync, and executes the requests up to the next one.
    pub(crate) fn work(&mut self, done: &mut Vec<DiskCompletion>) {
        if let Some(running) = &mut self.running {
            if let Some(request) = running.queue.pop_front() {
                running.execute(request, &mut self.files, &mut self.faults);
            }
            running.run_cached(&mut self.files, &mut self.faults, done);
        }
    }

    /// Returns true if the store has failed permanently.
    pub(crate) fn has_failed(&self) -> bool {
        let running = self.running.as_ref();
        running.is_some_and(|running| running.store.failure().is_some())
    }

    /// Tells whether there was no space for a write.
    pub(crate) fn is_short_of_space(&self) -> bool {
        let running = self.running.as_ref();
        running.is_some_and(|running| running.store.is_short_of_space())
    }

    /// Limits the log and the checkpoints to `bytes` together.
    pub(crate) fn set_volume(&mut self, bytes: u64) {
        self.volume = Some(bytes);
    }

    /// Returns the bytes that the log and the checkpoints take.
    pub(crate) fn used_space(&self) -> u64 {
        self.files.named_bytes() + self.vault.bytes()
    }

    /// Returns the free bytes, if the volume is limited.
    pub(crate) fn free_space(&self) -> Option<u64> {
        Some(self.volume?.saturating_sub(self.used_space()))
    }

    /// Returns the free bytes if they have changed since the last call, and limits the log's files
    /// to what the checkpoints leave.
    pub(crate) fn take_free_space(&mut self) -> Option<u64> {
        let free = self.free_space()?;
        self.files.set_capacity(Some(self.files.bytes() + free));
        let reported = self.running.as_mut()?.reported_free.replace(free);
        (reported != Some(free)).then_some(free)
    }

    /// Sets whether the disk is full, so that no file can grow.
    pub(crate) fn set_full(&mut self, full: bool) {
        let bytes = self.files.bytes();
        self.files.set_capacity(full.then_some(bytes));
    }

    /// Sets whether all reads fail.
    pub(crate) fn set_unreadable(&mut self, unreadable: bool) {
        self.faults.unreadable = unreadable;
    }

    /// Makes the next write or sync fail.
    pub(crate) fn fail(&mut self, fails: Fails) {
        self.faults.fails = Some(fails);
    }

    /// Tells whether the store has failed, or will at the next write or sync.
    pub(crate) fn fails(&self) -> bool {
        self.faults.fails.is_some() || self.has_failed()
    }

    /// Clears all faults. Lost data stays lost.
    pub(crate) fn mend(&mut self) {
        self.faults = Faults::default();
        self.set_full(false);
    }

    /// Damages synced data while the peer is stopped. Returns false if there was nothing to damage.
    pub(crate) fn damage(&mut self, damage: Damage) -> bool {
        if damage == Damage::Checkpoint {
            return self.vault.spoil();
        }
        if damage == Damage::Wiped {
            self.vault = Vault::default();
        }
        rot::damage(&mut self.files, damage)
    }

    /// Stops the store. `loses` decides which unsynced changes are lost.
    pub(crate) fn crash(&mut self, loses: Loses, rng: &mut Rng) {
        self.running = None;
        match self.storage {
            Storage::Memory => self.files = empty(Storage::Memory),
            Storage::Disk if loses == Loses::Nothing => {}
            Storage::Disk => {
                let unsynced = self.files.unsynced();
                let mut place = 0;
                self.files.crash(|one| {
                    place += 1;
                    loses.crash_effect(one, place == unsynced, rng)
                });
            }
        }
    }
}

/// Which unsynced changes a crash loses.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Loses {
    /// Each write or name change is kept, lost or torn at random.
    #[default]
    Any,
    /// Nothing: only the process has ended.
    Nothing,
    /// A part of the last write.
    PartOfLast,
    /// Everything.
    All,
    /// Earlier writes, but not the last.
    Earlier,
}

impl Loses {
    fn crash_effect(self, unsynced: Unsynced<'_>, last: bool, rng: &mut Rng) -> Fate {
        match (self, unsynced) {
            (Self::Any, unsynced) => draw_crash_effect(unsynced, rng),
            (Self::PartOfLast, Unsynced::Write { length, .. }) if last => {
                Fate::Torn(0..rng.index(length.max(1)))
            }
            (Self::Nothing | Self::PartOfLast, _) => Fate::Kept,
            (Self::All, _) => Fate::Lost,
            (Self::Earlier, _) if last || rng.below(4) == 0 => Fate::Kept,
            (Self::Earlier, _) => Fate::Lost,
        }
    }
}

impl Running {
    /// Executes requests up to the next sync.
    fn run_cached(
        &mut self,
        files: &mut MemoryFiles,
        faults: &mut Faults,
        done: &mut Vec<DiskCompletion>,
    ) {
        self.take_requests();
        while let Some(request) = self.queue.front() {
            if matches!(request.op, FileOp::Sync { .. } | FileOp::SyncDirectory) {
                break;
            }
            if let Some(request) = self.queue.pop_front() {
                self.execute(request, files, faults);
            }
        }
        done.append(&mut self.effects.done);
    }

    fn execute(&mut self, request: FileRequest, files: &mut MemoryFiles, faults: &mut Faults) {
        let (id, result) = faults.execute(request, files);
        self.timer.completed(id);
        self.store.completed(id, &result, &mut self.effects);
        self.take_requests();
    }

    fn take_requests(&mut self) {
        if self.effects.files.is_empty() {
            return;
        }
        let begins = |request: &&FileRequest| matches!(request.op, FileOp::Reserve { .. });
        self.begun += self.effects.files.iter().filter(begins).count() as u32;
        self.queue.extend(self.effects.files.drain(..));
    }
}

fn empty(storage: Storage) -> MemoryFiles {
    match storage {
        Storage::Memory => MemoryFiles::new(),
        Storage::Disk => MemoryFiles::crashing(),
    }
}

/// Draws the effect of a crash on an unsynced change.
fn draw_crash_effect(unsynced: Unsynced<'_>, rng: &mut Rng) -> Fate {
    match (rng.below(3), unsynced) {
        (0, _) => Fate::Kept,
        (1, Unsynced::Write { length, .. }) => {
            let from = rng.index(length + 1);
            let to = from + rng.index(length + 1 - from);
            // Half of the torn writes keep a prefix, like an interrupted write.
            let from = if rng.coin() { 0 } else { from };
            Fate::Torn(from..to)
        }
        _ => Fate::Lost,
    }
}
