//! The applier, which passes committed entries to the state machine in order and in batches.
//!
//! Invariants:
//!
//! - A batch never crosses a marker, so every peer takes its snapshot exactly at the marker's
//!   index.
//! - Each entry is passed on once, starting after the last applied one.
//! - The applier stops before a command whose version the local state machine cannot run
//!   ([`Body::Upgrade`]).

use super::Group;
use crate::{
    canary::{Canary, Planted},
    cursor::{Cursor, Index},
    entries::{Entries, LogEntries},
    entry::{Body, Entry, Marker},
    event::GroupEvent,
    limits,
    outbox::Outbox,
    raft::Raft,
    state_op::StateOp,
    sync::one_batch,
    time::Now,
    versions::Versions,
};

/// The state machine's progress through the log.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Applier {
    /// The last cursor the state has applied.
    pub(crate) applied: Cursor,
    /// The last cursor that was passed to the state machine.
    handed: Cursor,
    /// Committed entries after `handed`, which the driver has read from the disk.
    evicted: LogEntries,
    /// The total bytes of entries passed to the state machine.
    bytes_handed: u64,
    /// The number of submitted batches that are not answered yet.
    under_way: usize,
    /// The active state machine version after `handed`.
    version: u32,
    /// The versions that can be run here.
    versions: Versions,
    /// Whether the next entry is a command of a version that cannot be run here.
    stuck: bool,
    /// The index up to which a stuck applier has searched for an upgrade to a supported version.
    searched: Index,
    /// Whether that search found one. A snapshot from after the upgrade would let this peer resume.
    passed_over: bool,
    /// Items in the state.
    pub(crate) items: u64,
    /// Bytes of keys and values in the state.
    pub(crate) bytes: u64,
    planted: Planted,
}

/// The most unanswered batches: one being applied, and one queued.
const AHEAD: usize = 2;

impl Applier {
    /// Starts at the beginning of a history.
    pub(crate) fn new(versions: Versions, planted: Planted) -> Self {
        Self {
            applied: Cursor::ZERO,
            handed: Cursor::ZERO,
            evicted: LogEntries::new(),
            bytes_handed: 0,
            under_way: 0,
            version: Versions::BEGINNING,
            versions,
            stuck: false,
            searched: Index(0),
            passed_over: false,
            items: 0,
            bytes: 0,
            planted,
        }
    }

    /// Submits the next batch. Returns `None` if there is none, or the state machine is busy.
    ///
    /// A marker at the end of the batch is returned with its cursor.
    pub(crate) fn submit_committed(
        &mut self,
        raft: &Raft,
        out: &mut Outbox,
    ) -> Option<Option<(Cursor, Marker)>> {
        if self.stuck || self.under_way >= AHEAD || self.handed.index >= raft.commit() {
            return None;
        }
        let first = self.handed.index.next();
        let committed = usize::try_from(raft.commit().since(self.handed.index)).ok()?;
        let most = committed.min(limits::APPLY_ENTRIES);
        let mut entries = if self.has_evicted_entries() {
            self.evicted.slice(0, most, limits::APPLY_BYTES)
        } else {
            raft.log().slice_of_batch(first, most, limits::APPLY_BYTES)
        };
        if entries.is_empty() {
            return None;
        }
        // Most batches are plain, and need no search for a marker.
        let marked = if entries.are_plain() {
            0
        } else {
            one_batch(&entries)
        };
        if marked > 0 && !self.planted.has(Canary::CutPastTheMarker) {
            entries.truncate(marked);
        }
        entries.truncate(self.runnable(&entries));
        let Some(last) = entries.last() else {
            self.get_stuck(out);
            return None;
        };
        let last_index = Index(self.handed.index.0 + entries.len() as u64);
        let cursor = Cursor::new(last.term, last_index);
        let marker = marked.checked_sub(1).and_then(|place| {
            let Entry { term, body } = entries.get(place)?;
            let at = Index(self.handed.index.0 + marked as u64);
            match body {
                Body::Marker(marker) => Some((Cursor::new(*term, at), (**marker).clone())),
                _ => None,
            }
        });
        let first = Cursor::new(entries.first()?.term, first);
        let outcomes = raft.awaits(last_index);
        self.handed = cursor;
        self.evicted.drop_first(entries.len());
        self.bytes_handed += entries.bytes() as u64;
        self.under_way += 1;
        self.note_upgrades(&entries, out);
        out.state.push(StateOp::Apply {
            first,
            entries,
            outcomes,
        });
        Some(marker)
    }

    pub(super) fn has_evicted_entries(&self) -> bool {
        !self.evicted.is_empty()
    }

    /// Takes the entries after the last submitted one.
    pub(super) fn take_evicted_entries(&mut self, entries: Entries) {
        self.evicted.push(entries);
    }

    /// Returns how many of `entries` come before the first command that cannot be run here.
    fn runnable(&self, entries: &Entries) -> usize {
        if entries.are_plain() && self.versions.contains(self.version) {
            return entries.len();
        }
        let mut version = self.version;
        let cannot = |entry: &Entry| {
            version = entry.body.version_after(version);
            entry.body.is_command() && !self.versions.contains(version)
        };
        entries.iter().position(cannot).unwrap_or(entries.len())
    }

    fn note_upgrades(&mut self, entries: &Entries, out: &mut Outbox) {
        if entries.are_plain() {
            return;
        }
        for entry in entries {
            let version = entry.body.version_after(self.version);
            if version != self.version {
                self.version = version;
                out.mark("upgrade.in_effect");
                out.event(GroupEvent::Upgraded { version });
            }
        }
    }

    fn get_stuck(&mut self, out: &mut Outbox) {
        let (version, runs) = (self.version, self.versions);
        self.stuck = true;
        if version > runs.last() {
            out.mark("upgrade.too_old");
        }
        out.event(GroupEvent::CannotRun { version, runs });
    }

    /// If the applier is stuck, searches the newly committed entries for an upgrade to a supported
    /// version.
    pub(crate) fn look_ahead(&mut self, raft: &Raft) {
        if !self.stuck || self.passed_over || self.searched >= raft.commit() {
            return;
        }
        let (log, commit) = (raft.log(), raft.commit());
        let base = log.base().index;
        let after = self.searched.max(self.handed.index).max(base);
        let count = |from: Index, to: Index| usize::try_from(to.since(from)).unwrap_or(usize::MAX);
        let news = log.entries().iter_from(count(base, after));
        let leads_on = |entry: &Entry| match entry.body {
            Body::Upgrade { version } => self.versions.contains(version),
            _ => false,
        };
        self.passed_over = news.take(count(after, commit)).any(leads_on);
        self.searched = commit;
    }

    /// Returns true if the applier is stuck, but a later upgrade leads to a supported version.
    pub(crate) fn is_passed_over(&self) -> bool {
        self.passed_over
    }

    /// Records an applied batch.
    pub(crate) fn applied(&mut self, last: Cursor, items: u64, bytes: u64) {
        self.under_way = self.under_way.saturating_sub(1);
        self.applied = last;
        self.items = items;
        self.bytes = bytes;
    }

    /// Resets the applier to a snapshot that replaced the state.
    pub(crate) fn installed(&mut self, anchor: Cursor, version: u32, items: u64, bytes: u64) {
        *self = Self {
            applied: anchor,
            handed: anchor,
            bytes_handed: self.bytes_handed,
            version,
            items,
            bytes,
            ..Self::new(self.versions, self.planted)
        };
    }

    /// Returns the active state machine version after the last submitted entry.
    pub(crate) fn version(&self) -> u32 {
        self.version
    }

    /// Returns the versions that can be run here.
    pub(crate) fn versions(&self) -> Versions {
        self.versions
    }

    /// Tells whether the next entry is a command that cannot be run here.
    pub(crate) fn is_stuck(&self) -> bool {
        self.stuck
    }

    /// Returns the total bytes of entries passed to the state machine since it was started.
    pub(crate) fn bytes_handed(&self) -> u64 {
        self.bytes_handed
    }

    /// Returns the last cursor that was passed to the state machine.
    pub(crate) fn handed(&self) -> Cursor {
        self.handed
    }
}

impl Group {
    /// Submits committed entries until the state machine is busy, and handles their markers.
    pub(super) fn feed_state(&mut self, now: Now, out: &mut Outbox) {
        while let Some(raft) = &self.raft {
            if self.state_sync.is_installing() || self.awaits_checkpoint() || self.is_diverged() {
                break;
            }
            let Some(marker) = self.applier.submit_committed(raft, out) else {
                break;
            };
            if let Some((anchor, marker)) = marker {
                self.on_marker(now, anchor, &marker, out);
                self.judge_digests(now.time, out);
            }
        }
        if let Some(raft) = &mut self.raft {
            let (upto, version) = (self.applier.handed.index, self.applier.version);
            raft.note_version(upto, version, out);
        }
    }
}
