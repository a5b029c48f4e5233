//! What snapshots keep in memory beside the state, and the cap on it.
//!
//! A snapshot costs nothing when it is cut, and a whole state once everything was written anew. So
//! while entries are applied the state is asked now and then, in slices, what each snapshot has
//! that the next newer one, or the state itself, has not: together that is what forgetting them all
//! would free. Beyond the cap idle snapshots go, and no new one is cut. One that is fetched from
//! stays, or a state larger than the cap could never be restored under load.

use super::Provider;
use crate::{cursor::Cursor, state_op::StateOp, sync::SyncOut, time::Time};

/// How often snapshots are weighed within their TTL, at most.
const ROUNDS: u32 = 5;

/// Where weighing stands.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Weighing {
    /// When the next round begins; nothing if nothing was applied since the last one did.
    due: Option<Time>,
    under_way: bool,
}

impl Provider {
    /// Returns how many bytes snapshots keep in memory that the state does not, as last weighed.
    pub fn pinned_bytes(&self) -> u64 {
        self.kept.values().map(|snapshot| snapshot.pinned).sum()
    }

    /// Takes note that the state is at `applied`.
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

    /// Takes a slice of weighing, with what the snapshot pins if it was the last one.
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
