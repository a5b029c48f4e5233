//! The peers that restore from this provider, and the longer TTLs that their outages cause.
//!
//! A session that loses its snapshot in every outage must find all changes again in every working
//! period. With small values that takes longer than the period, and the restore never ends. A
//! provider therefore keeps a snapshot through the outages of a peer that has returned once. That
//! peer finishes one snapshot, and the log has the changes after it.
//!
//! Such a snapshot counts as idle during an outage, so it gives way if memory or places run out.

use super::Provider;
use crate::{cursor::Cursor, id::Member, limits, outage::OutageTimer, sync::SyncOut, time::Time};

/// A peer that has restored, or is restoring, from this provider.
#[derive(Clone, Copy, Hash, Debug)]
pub(super) struct Restorer {
    /// The snapshot that the peer has used last, or `None` if the peer has finished.
    anchor: Option<Cursor>,
    outages: OutageTimer,
}

impl Provider {
    /// Records that `member` has fetched or renewed the snapshot at `anchor`.
    pub(super) fn note_use(
        &mut self,
        now: Time,
        member: Member,
        anchor: Cursor,
        out: &mut Vec<SyncOut>,
    ) {
        if self.restorers.len() >= limits::PEERS {
            let earliest = self
                .restorers
                .iter()
                .min_by_key(|(_, restorer)| restorer.outages.deadline());
            if let Some((&earliest, _)) = earliest {
                self.restorers.remove(&earliest);
            }
        }
        let restorer = self.restorers.entry(member).or_insert(Restorer {
            anchor: None,
            outages: OutageTimer::new(now),
        });
        if restorer.anchor.replace(anchor).is_none() {
            restorer.outages.restart(now);
        } else if restorer.outages.on_contact(now, self.ttl, self.ttl) {
            out.push(SyncOut::Mark("provider.ttl_extended"));
        }
    }

    /// Records that `member` needs no snapshot up to `have` any more.
    pub(super) fn note_finished(&mut self, member: Member, have: Cursor) {
        if let Some(restorer) = self.restorers.get_mut(&member) {
            restorer.anchor.take_if(|anchor| *anchor <= have);
        }
    }

    /// Returns the snapshot that `member` has begun and not finished. It may have expired.
    pub(crate) fn unfinished(&self, member: Member) -> Option<Cursor> {
        self.restorers.get(&member)?.anchor
    }

    /// Returns the time until which a peer is expected back for the snapshot at `anchor`.
    pub(super) fn awaited_until(&self, anchor: Cursor) -> Time {
        let users = self
            .restorers
            .values()
            .filter(|restorer| restorer.anchor == Some(anchor));
        let deadlines = users.map(|restorer| restorer.outages.deadline());
        deadlines.max().unwrap_or_default()
    }
}
