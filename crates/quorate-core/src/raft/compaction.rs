//! Log compaction and retention (Raft, section 7).
//!
//! The log retains some applied entries, so that a slightly lagging follower gets entries and not a
//! snapshot. It also retains the entries that live snapshots, replays, healthy followers and a
//! backup still need, up to a limit in bytes. A follower that needs compacted entries restores a
//! snapshot.

pub(crate) mod eviction;

use self::eviction::Evicted;
use super::Raft;
use crate::{
    cursor::{Cursor, Index},
    disk_op::{DiskWrite, LogBase},
    entry::Genesis,
    limits,
    outbox::Outbox,
    wire::entry_size,
};

/// The inputs and the schedule of compaction.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Compaction {
    retention: Retention,
    next_scan: NextScan,
    evicted: Evicted,
}

impl Compaction {
    pub(super) fn evicted(&self) -> &Evicted {
        &self.evicted
    }
}

/// The limits that the free disk space puts on the log.
#[derive(Clone, Copy, Hash, Debug)]
struct Retention {
    /// Bytes of applied entries that are retained at most.
    retained_bytes: u64,
    /// Bytes of entries that followers and snapshots may pin at most.
    pinned_bytes: u64,
    /// Entries up to this index are retained only while they are pinned.
    drop_upto: Index,
    /// The entries after this index are pinned for a backup, up to this many bytes of log.
    hold: Option<(Index, u64)>,
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            retained_bytes: u64::MAX,
            pinned_bytes: u64::MAX,
            drop_upto: Index(0),
            hold: None,
        }
    }
}

/// When the log is scanned again after a scan that could drop nothing.
#[derive(Clone, Copy, Hash, Debug, Default)]
struct NextScan {
    /// Once the log has more bytes than this.
    above: u64,
    /// Once the entries up to this index can be dropped. An idle log never grows.
    upto: Index,
}

impl Raft {
    /// Sets the limits for the next [`Raft::compact_log`]; see [`Retention`].
    pub(crate) fn limit_retention(
        &mut self,
        retained_bytes: u64,
        pinned_bytes: u64,
        drop_upto: Index,
    ) {
        self.compaction.retention = Retention {
            retained_bytes,
            pinned_bytes,
            drop_upto,
            ..self.compaction.retention
        };
    }

    /// Pins the entries after an index, up to a number of bytes, or ends the pin with `None`.
    pub(crate) fn hold_log(&mut self, hold: Option<(Index, u64)>) {
        self.compaction.retention.hold = hold;
        self.force_compaction_check();
    }

    /// Compacts the log up to at most `applied` and `most`, retaining the entries that are still
    /// needed. Live snapshots and other peers' replays need those after `served_after`.
    pub(crate) fn compact_log(
        &mut self,
        applied: Cursor,
        served_after: Option<Index>,
        most: Index,
        out: &mut Outbox,
    ) {
        self.compact_evicted(most, served_after, out);
        let base = self.log.base().index;
        if most <= base || self.has_evicted() {
            return;
        }
        // Compact in slices, because freeing a million entries at once would stall the driver.
        let retained = self.profile.reserve_entries;
        let most = most.min(Index(
            base.0.saturating_add(limits::PRUNED_ENTRIES.max(retained)),
        ));
        let NextScan { above, upto } = self.compaction.next_scan;
        if above > 0 && self.unpinned(applied, served_after) >= upto {
            self.force_compaction_check();
        }
        let over_entries = applied.index.since(base) > retained.saturating_add(retained / 4);
        let retention = self.compaction.retention;
        let reserve_bytes = self.profile.reserve_bytes.min(retention.retained_bytes);
        let slack = reserve_bytes / 4;
        let over_bytes = self.log.bytes()
            > reserve_bytes
                .saturating_add(slack)
                .max(self.compaction.next_scan.above);
        let forced = retention.drop_upto > base;
        if !over_entries && !over_bytes && !forced {
            return;
        }
        let mut keep_after =
            Index(applied.index.0.saturating_sub(retained)).max(retention.drop_upto);
        if over_bytes {
            keep_after = keep_after.max(self.within_bytes(reserve_bytes, most));
        }
        // Finding the new base scans the log, which must not be repeated while nothing has changed.
        self.compaction.next_scan = NextScan {
            above: self.log.bytes().saturating_add(slack),
            upto: keep_after,
        };
        let needed = served_after
            .into_iter()
            .chain(self.needed_by_followers(Index(0)))
            .min();
        if let Some(needed) = needed {
            let pinned = self.within_bytes(limits::PINNED_BYTES.min(retention.pinned_bytes), most);
            keep_after = keep_after.min(needed.max(pinned));
        }
        if let Some((after, bytes)) = retention.hold {
            let pinned = self.within_bytes(bytes.min(retention.pinned_bytes), most);
            keep_after = keep_after.min(after.max(pinned));
        }
        // Drop only entries that are applied, locally durable, and not needed to rebuild the state
        // (`most`).
        let keep_after = keep_after
            .min(applied.index)
            .min(most)
            .min(self.log.durable().index());
        let Some(term) = self.log.term_at(keep_after) else {
            return;
        };
        let too_few = keep_after.since(base) < (retained / 4).max(1) && !over_bytes && !forced;
        if too_few || keep_after <= base {
            return;
        }
        let base = Cursor::new(term, keep_after);
        self.store_base(base, out);
        self.log.compact_log(base);
        self.compaction.next_scan = NextScan::default();
    }

    /// Lets the log on disk start after `base`.
    fn store_base(&mut self, base: Cursor, out: &mut Outbox) {
        out.write(DiskWrite::Base {
            base,
            configuration: Box::new(self.configurations.stored_at(base.index)),
            genesis: self.genesis,
            keep: true,
        });
        self.configurations.compact_log(base.index);
    }

    /// Rewrites the log so that the store can delete its older records. Returns false if the log is
    /// too large for that. A log with only a genesis has its own record and needs no rewrite.
    pub(crate) fn copy_forward(&mut self, out: &mut Outbox) -> bool {
        if self.log.last().index <= Genesis::CURSOR.index {
            return true;
        }
        if self.log.bytes() > limits::COPIED_LOG || self.has_evicted() {
            return false;
        }
        let cursor = self.log.base();
        let base = LogBase {
            cursor,
            configuration: self.configurations.stored_at(cursor.index),
            genesis: self.genesis,
        };
        let entries = self.log.slice(self.log.first(), usize::MAX, usize::MAX);
        out.copy_forward(base, entries);
        self.compaction.evicted.note_copy(self.log.last().index);
        true
    }

    /// Forces a full scan at the next compaction check, because more entries may now be removable.
    pub(crate) fn force_compaction_check(&mut self) {
        self.compaction.next_scan = NextScan::default();
    }

    /// Returns the index up to which the entries are applied, durable and not pinned.
    fn unpinned(&self, applied: Cursor, served_after: Option<Index>) -> Index {
        let held = self.compaction.retention.hold.map(|(after, _)| after);
        let pins = [served_after, self.needed_by_followers(Index(0)), held];
        let last = applied.index.min(self.log.durable().index());
        pins.into_iter().flatten().fold(last, Index::min)
    }

    /// Returns the lowest base that leaves at most `bytes` of log, capped at `most`.
    fn within_bytes(&self, bytes: u64, most: Index) -> Index {
        let mut excess = self.log.bytes().saturating_sub(bytes);
        let mut index = self.log.base().index;
        for entry in self.log.entries().iter() {
            if excess == 0 || index >= most {
                break;
            }
            excess = excess.saturating_sub(entry_size(entry) as u64);
            index = index.next();
        }
        index
    }

    /// Returns the index before the first entry that a responsive follower or a child still needs.
    /// Followers that need entries up to `base` do not count.
    fn needed_by_followers(&self, base: Index) -> Option<Index> {
        let Some(leader) = self.role.leader() else {
            return self.received_by_children();
        };
        leader
            .followers
            .values()
            .filter_map(|progress| progress.needs())
            .map(Index::previous)
            .filter(|after| *after >= base)
            .min()
    }
}
