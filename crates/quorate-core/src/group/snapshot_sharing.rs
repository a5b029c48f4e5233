//! Snapshot sharing: a peer that asks while a snapshot is being restored gets that snapshot.
//!
//! Peers of one rollout start seconds apart. With a marker for each, they would restore different
//! snapshots, could not serve each other, and would compete for [`limits::SNAPSHOTS`] places. So
//! the leader offers a snapshot that is in use, and tells the other members to offer theirs.
//!
//! A request gets a new marker instead in these cases:
//!
//! - The requester has entries after the anchor, or the leader has compacted them.
//! - Those entries cost more than a new snapshot would.
//! - The session was offered that snapshot before, so something was wrong with it.
//! - The requester is not behind, but wants digests to be compared.
//! - A voter runs a release that cannot be told to offer, so the digest might stay unconfirmed.

use super::{Group, state_sync::StateSync};
use crate::{
    cursor::Cursor,
    entry::Requester,
    id::Member,
    limits,
    outbox::Outbox,
    sync::Leading,
    time::Time,
    wire::{Capabilities, SyncMessage},
};

impl Group {
    /// On the leader: serves the waiting requests for which a snapshot in use will do.
    pub(super) fn share_snapshots(&mut self, now: Time, out: &mut Outbox) {
        let Some((term, voters)) = self.leading_voters() else {
            return;
        };
        let is_old = |voter: &Member| self.directory.lacks(voter.peer, Capabilities::SYNC_2);
        if voters.iter().any(is_old) || self.is_diverged() {
            return;
        }
        for requester in self.state_sync.requests.waiting().to_vec() {
            let Some(anchor) = self.anchor_for(now, requester) else {
                continue;
            };
            let StateSync {
                requests,
                provider,
                effects,
                ..
            } = &mut self.state_sync;
            let Requester {
                member, session, ..
            } = requester;
            out.mark("requests.snapshot_shared");
            requests.remove(member);
            let voters = &voters[..];
            let leading = Some(Leading { term, voters });
            provider.share(now, anchor, (member, session), leading, effects);
            let message = SyncMessage::Share {
                anchor,
                member,
                session,
            };
            let others = self
                .presence
                .linked()
                .iter()
                .filter(|peer| **peer != member);
            out.sync_messages
                .extend(others.map(|to| (*to, message.clone())));
        }
    }

    /// Returns the snapshot that `requester` has begun before a restart, or else the newest one in
    /// use that can serve it.
    fn anchor_for(&self, now: Time, requester: Requester) -> Option<Cursor> {
        let raft = self.raft.as_ref()?;
        let follower = raft.followed(requester.member);
        let follower = follower.filter(|it| it.restoring)?;
        let provider = &self.state_sync.provider;
        let is_useful = |anchor: &Cursor| {
            anchor.index > requester.have.index && anchor.index >= follower.matched
        };
        let shareable = || provider.shareable(now, requester).filter(is_useful);
        let affordable = (self.applier.bytes)
            .max(self.profile.reserve_bytes)
            .max(limits::APPEND_BYTES as u64)
            .min(limits::STAGED_BYTES as u64 / 2);
        let begun = provider.unfinished(requester.member);
        let is_affordable = |anchor: &Cursor| {
            raft.stores(*anchor)
                && raft.stored_bytes_between(anchor.index, raft.commit()) <= affordable
        };
        shareable()
            .find(|anchor| Some(*anchor) == begun)
            .or_else(|| shareable().find(is_affordable))
    }
}
