//! The measurement of the memory that snapshots pin, and the limit on it.
//!
//! A new snapshot costs nothing, but pins a whole copy of the state once every item has been
//! overwritten. So while entries are applied, the provider periodically *weighs* its snapshots, in
//! slices. A snapshot's weight is the bytes that it does not share with the next newer snapshot, or
//! with the live state. The sum is the memory that dropping all snapshots would free.
//!
//! Above the limit, idle snapshots are dropped and no new one is taken. A snapshot that is being
//! fetched stays, or a state larger than the limit could never be restored under load.

use super::Provider;
use crate::{cursor::Cursor, state_op::StateOp, sync::SyncOut, time::Time};

/// The most rounds of weighing per snapshot TTL.
const ROUNDS: u32 = 5;

/// The schedule for weighing snapshots.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Weighing {
    /// When the next round starts, or `None` if nothing was applied since the last one started.
    due: Option<Time>,
    under_way: bool,
}

impl Provider {
    /// Returns the bytes that only snapshots keep in memory, as last measured.
    pub fn pinned_bytes(&self) -> u64 {
        self.kept.values().map(|snapshot| snapshot.pinned).sum()
    }

    /// Schedules a round of weighing if the state, now at `applied`, has moved past a snapshot.
    #[inline]
    pub fn on_applied(&mut self, now: Time, applied: Cursor) {
        if self
            .kept
            .keys()
            .next()
            .is_some_and(|oldest| *oldest < applied)
        {
            let due = now.after(self.ttl / ROUNDS);
            self.weighing.due.get_or_insert(due);
        }
    }

    /// Handles a completed slice of weighing. `pinned` is set after a snapshot's last slice.
    pub fn on_weighed(
        &mut self,
        now: Time,
        anchor: Cursor,
        pinned: Option<u64>,
        out: &mut Vec<SyncOut>,
    ) {
        let Some(pinned) = pinned else {
            return out.push(SyncOut::State(StateOp::Weigh { anchor }));
        };
        if let Some(snapshot) = self.kept.get_mut(&anchor) {
            snapshot.pinned = pinned;
        }
        if let Some(anchor) = self.anchors().find(|next| *next > anchor) {
            return out.push(SyncOut::State(StateOp::Weigh { anchor }));
        }
        self.weighing.under_way = false;
        while self.pinned_bytes() > self.most_pinned
            && let Some(idle) = self.oldest_idle(now)
        {
            out.push(SyncOut::Mark("provider.snapshot_pins_too_much"));
            self.forget(idle, out);
        }
    }

    /// Returns when the next round begins.
    pub(super) fn weighs_at(&self) -> Option<Time> {
        self.weighing.due.filter(|_| !self.weighing.under_way)
    }

    /// Begins a round if that is due.
    pub(super) fn weigh(&mut self, now: Time, out: &mut Vec<SyncOut>) {
        if self.weighs_at().is_some_and(|due| due <= now) {
            let first = self.anchors().next();
            (self.weighing.due, self.weighing.under_way) = (None, first.is_some());
            out.extend(first.map(|anchor| SyncOut::State(StateOp::Weigh { anchor })));
        }
    }
}
