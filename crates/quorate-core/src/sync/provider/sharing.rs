//! The provider's part in a swarm: a snapshot stays while it is restored, and later peers get it.

use super::{Provider, SnapshotOrigin};
use crate::{
    cursor::Cursor,
    entry::Requester,
    id::{Digest, Member, SessionId},
    limits,
    sync::{Leading, SyncOut},
    time::Time,
};

impl Provider {
    /// Handles a peer's announcement that it restores a snapshot and holds `ranks` of it. The
    /// snapshot is renewed. If this peer has restored it too, the other peer is told so, once.
    pub(crate) fn on_holds(
        &mut self,
        now: Time,
        from: Member,
        (anchor, digest): (Cursor, Digest),
        ranks: &[(u64, u64)],
        out: &mut Vec<SyncOut>,
    ) {
        let snapshot = self.kept.get_mut(&anchor);
        let Some(snapshot) = snapshot.filter(|it| it.digest == Some(digest)) else {
            return;
        };
        if snapshot.size.is_some_and(|size| ranks == [(0, size.items)]) {
            return self.note_finished(from, anchor);
        }
        snapshot.used = now;
        let is_new = !snapshot.told.contains(&from) && snapshot.told.len() < limits::PEERS;
        if snapshot.origin == SnapshotOrigin::Restore && is_new {
            snapshot.swarm.push(from);
            self.offer(now, anchor, None, out);
        }
        self.note_use(now, from, anchor, out);
    }

    /// Returns the anchors of the snapshots in use that all members have taken and that the
    /// requester's session was not offered, newest first. Peers whose links keep failing also share
    /// the snapshots that wait for one of them, or they would compete for the places.
    pub(crate) fn shareable(&self, now: Time, to: Requester) -> impl Iterator<Item = Cursor> {
        let kept = self.kept.iter().rev();
        kept.filter(move |(anchor, snapshot)| {
            let is_awaited = self.awaited_until(**anchor) > now;
            let own = self.unfinished(to.member);
            snapshot.origin == SnapshotOrigin::Marker
                && (self.is_in_use(now, **anchor) || (is_awaited && own.is_some()))
                && snapshot.offered.get(&to.member) != Some(&to.session)
        })
        .map(|(anchor, _)| *anchor)
    }

    /// Offers the snapshot that this peer has taken at the marker `anchor` to one more session.
    pub(crate) fn share(
        &mut self,
        now: Time,
        anchor: Cursor,
        (member, session): (Member, SessionId),
        leading: Option<Leading<'_>>,
        out: &mut Vec<SyncOut>,
    ) {
        let snapshot = self.kept.get_mut(&anchor);
        let Some(snapshot) = snapshot.filter(|it| it.origin == SnapshotOrigin::Marker) else {
            return;
        };
        snapshot.requesters.retain(|it| it.member != member);
        if snapshot.requesters.len() < limits::PEERS {
            let have = Cursor::ZERO;
            snapshot.requesters.push(Requester {
                member,
                session,
                have,
            });
        }
        self.offer(now, anchor, leading, out);
    }
}
