//! The provider, which keeps snapshots for a limited time, offers them and serves their ranges.
//!
//! Invariants:
//!
//! - A snapshot is taken exactly at the requested cursor.
//! - A fetch extends a snapshot's TTL only if it returns a chunk. A session that restores the
//!   snapshot extends it too. The TTL uses the local monotonic clock, and is longer for a peer
//!   whose link keeps failing.
//! - A snapshot in use is never evicted.
//! - Every fetch gets a chunk within the limits or a refusal with a reason. No fetch causes a
//!   panic.
//! - At most one hashing slice, one freeing slice and a few reads are pending, so a burst of
//!   fetches delays an apply only by milliseconds.

mod fetches;
mod pinned;
mod restorers;
mod sharing;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use self::{
    fetches::{Job, refuse},
    pinned::Weighing,
    restorers::Restorer,
};
use super::{Leading, SyncOut, rate_limiter::RateLimiters};
use crate::{
    cursor::{Cursor, Index},
    entry::{Marker, Requester},
    event::{GroupEvent, Refusal},
    id::{Digest, Member, PeerId, SessionId},
    limits,
    profile::GroupProfile,
    state_op::{FetchId, Part, StateOp},
    sync::sources::Amount,
    time::Time,
    wire::Message,
};

/// A snapshot may be evicted after `1 / IDLE` of its TTL without use.
const IDLE: u32 = 2;

/// An applied marker, with the facts that decide whether to take a snapshot for it.
#[derive(Clone, Copy, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct MarkerApplied<'a> {
    /// The marker's cursor, which is the last entry passed to the state machine.
    pub anchor: Cursor,
    /// The marker.
    pub marker: &'a Marker,
    /// This peer.
    pub me: Member,
    /// The commit index at which this peer started.
    pub started_commit: Index,
    /// When the marker was appended here.
    pub appended_at: Time,
}

/// Another peer's fetch request. Every field except `from` is untrusted.
#[derive(Clone, Copy, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct FetchRequest {
    /// The requester, as authenticated by its link.
    pub from: Member,
    /// Its session.
    pub session: SessionId,
    /// The session's id for the fetch.
    pub fetch: u64,
    /// The snapshot's cursor.
    pub anchor: Cursor,
    /// The requested part.
    pub part: Part,
    /// At most this many items.
    pub max_items: u64,
    /// At most this many bytes.
    pub max_bytes: u64,
}

/// The snapshots that one peer keeps of one group.
#[derive(Clone, Hash, Debug)]
pub struct Provider {
    ttl: Duration,
    kept: BTreeMap<Cursor, Snapshot>,
    /// Validated fetches that wait for a read.
    queue: VecDeque<Job>,
    reading: BTreeMap<FetchId, Job>,
    /// The pending reads whose results are no longer wanted.
    cancelled: BTreeSet<FetchId>,
    next_read: u64,
    limiters: RateLimiters,
    /// The snapshot of which a slice is being hashed.
    hashing: Option<Cursor>,
    sweep: Sweep,
    /// The anchor and the item count of the snapshot that this peer is restoring.
    restoring: Option<(Cursor, u64)>,
    /// How many bytes all snapshots together may pin.
    most_pinned: u64,
    weighing: Weighing,
    restorers: BTreeMap<Member, Restorer>,
}

#[derive(Clone, Hash, Debug)]
struct Snapshot {
    /// The requesters that wait for the offer.
    requesters: Vec<Requester>,
    /// The members that were sent the offer, each with its latest session.
    offered: BTreeMap<Member, SessionId>,
    /// The numbers of items and bytes, once the replica has reported them.
    size: Option<Amount>,
    digest: Option<Digest>,
    /// When the snapshot was last hashed, offered, served or renewed.
    used: Time,
    origin: SnapshotOrigin,
    /// The swarm peers that are still restoring it, to be told that this peer has all of it.
    swarm: Vec<Member>,
    /// The swarm peers that were told so.
    told: BTreeSet<Member>,
    /// The bytes that only this snapshot keeps in memory, as last measured.
    pinned: u64,
}

/// The reason why a snapshot was taken.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum SnapshotOrigin {
    /// A marker, at which the other members have taken the same snapshot.
    Marker,
    /// The leader's own offer, which no other member has.
    Leader,
    /// A restore. Such a copy is never offered, because it must not confirm a digest.
    Restore,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Sweep {
    Idle,
    UnderWay,
    /// A snapshot was dropped after the pending sweep was requested.
    Again,
}

impl Provider {
    /// Starts without any snapshot.
    pub fn new(profile: &GroupProfile) -> Self {
        Self {
            ttl: profile.snapshot_ttl,
            kept: BTreeMap::new(),
            queue: VecDeque::new(),
            reading: BTreeMap::new(),
            cancelled: BTreeSet::new(),
            next_read: 0,
            limiters: RateLimiters::new(profile.serve_rate),
            hashing: None,
            sweep: Sweep::Idle,
            restoring: None,
            most_pinned: profile.pinned_bytes,
            weighing: Weighing::default(),
            restorers: BTreeMap::new(),
        }
    }

    /// Takes a snapshot at a marker if one is needed. Returns false if there is no room for it.
    ///
    /// Call this right after passing the batch that ends with the marker to the state machine, and
    /// before passing any other entry. A marker is skipped in three cases:
    ///
    /// - It names only this peer.
    /// - It is at or below the commit index at which this peer started, so it was answered long
    ///   ago.
    /// - It was appended here more than one snapshot TTL ago.
    pub fn on_marker_applied(
        &mut self,
        now: Time,
        applied: &MarkerApplied<'_>,
        out: &mut Vec<SyncOut>,
    ) -> bool {
        let requesters: Vec<Requester> = applied
            .marker
            .requesters
            .iter()
            .filter(|requester| requester.member.peer != applied.me.peer)
            .take(limits::REQUESTERS)
            .copied()
            .collect();
        if requesters.is_empty() {
            out.push(SyncOut::Mark("provider.marker_of_its_own"));
            return true;
        }
        if applied.anchor.index <= applied.started_commit {
            out.push(SyncOut::Mark("provider.marker_from_before"));
            return true;
        }
        if now.since(applied.appended_at) > self.ttl {
            out.push(SyncOut::Mark("provider.marker_too_late"));
            return true;
        }
        self.forget_installed(&requesters, out);
        self.cut(
            now,
            (applied.anchor, SnapshotOrigin::Marker),
            &requesters,
            out,
        )
    }

    /// Drops the snapshots that were offered only to `requesters` that have passed them. A catch-up
    /// in rounds would otherwise pin a copy of the state for each round of the last TTL.
    fn forget_installed(&mut self, requesters: &[Requester], out: &mut Vec<SyncOut>) {
        for requester in requesters {
            self.note_finished(requester.member, requester.have);
        }
        let mut installed = Vec::new();
        for (anchor, snapshot) in &mut self.kept {
            let before = snapshot.offered.len();
            for requester in requesters.iter().filter(|one| one.have >= *anchor) {
                snapshot.offered.remove(&requester.member);
            }
            if before > 0 && snapshot.offered.is_empty() && snapshot.requesters.is_empty() {
                installed.push(*anchor);
            }
        }
        for anchor in installed {
            out.push(SyncOut::Mark("provider.snapshot_superseded"));
            self.forget(anchor, out);
        }
    }

    /// Offers a snapshot at `applied`, the last cursor passed to the state machine, and reuses an
    /// existing one if possible. Returns false if there is no room for a new snapshot.
    pub fn offer_own(
        &mut self,
        now: Time,
        applied: Cursor,
        requesters: &[Requester],
        leading: Option<Leading<'_>>,
        out: &mut Vec<SyncOut>,
    ) -> bool {
        if let Some(snapshot) = self.kept.get_mut(&applied) {
            snapshot.used = now;
            let room = limits::PEERS.saturating_sub(snapshot.requesters.len());
            snapshot.requesters.extend(requesters.iter().take(room));
            self.offer(now, applied, leading, out);
            return true;
        }
        self.cut(now, (applied, SnapshotOrigin::Leader), requesters, out)
    }

    /// Keeps the snapshot that was just restored at `anchor` for the peers that still restore it.
    ///
    /// Those peers get no offer, because a copy must not confirm a digest.
    pub fn keep_for(
        &mut self,
        now: Time,
        anchor: Cursor,
        swarm: Vec<Member>,
        out: &mut Vec<SyncOut>,
    ) {
        if !swarm.is_empty()
            && self.cut(now, (anchor, SnapshotOrigin::Restore), &[], out)
            && let Some(snapshot) = self.kept.get_mut(&anchor)
        {
            snapshot.swarm = swarm;
        }
    }

    /// Records the size of a new snapshot, and starts hashing it.
    pub fn on_cut(&mut self, anchor: Cursor, items: u64, bytes: u64, out: &mut Vec<SyncOut>) {
        if let Some(snapshot) = self.kept.get_mut(&anchor) {
            snapshot.size = Some(Amount { items, bytes });
            out.push(SyncOut::Event(GroupEvent::SnapshotCut { anchor, items }));
        }
        self.hash(out);
    }

    /// Handles a completed hashing slice, and offers the snapshot once its digest is known.
    ///
    /// A leader passes `leading`, so that its offer also authorizes the anchor.
    pub fn on_hashed(
        &mut self,
        now: Time,
        anchor: Cursor,
        digest: Option<Digest>,
        leading: Option<Leading<'_>>,
        out: &mut Vec<SyncOut>,
    ) {
        self.hashing = None;
        if let Some(snapshot) = self.kept.get_mut(&anchor) {
            snapshot.digest = snapshot.digest.or(digest);
            snapshot.used = now;
        }
        self.offer(now, anchor, leading, out);
        self.hash(out);
    }

    /// Handles a completed sweep slice, and requests another if there is more to free.
    pub fn on_swept(&mut self, more: bool, out: &mut Vec<SyncOut>) {
        let again = more || self.sweep == Sweep::Again;
        self.sweep = Sweep::Idle;
        if again {
            self.start_sweep(out);
        }
    }

    /// Drops the queued fetches of a disconnected peer. Its offers are repeated when it reconnects.
    pub fn on_peer_down(&mut self, peer: PeerId) {
        self.queue.retain(|job| job.request.from.peer != peer);
    }

    /// Repeats the offers to a reconnected member, because they may have been lost with the old
    /// link. This does not extend any snapshot's TTL.
    pub fn on_peer_up(
        &mut self,
        member: Member,
        leading: Option<Leading<'_>>,
        out: &mut Vec<SyncOut>,
    ) {
        for (anchor, snapshot) in &self.kept {
            if let Some(session) = snapshot.offered.get(&member) {
                out.push(SyncOut::Mark("provider.offered_again"));
                snapshot.offer(*anchor, member, *session, leading, out);
            }
        }
    }

    /// Drops a snapshot and refuses its queued fetches. The snapshot then no longer pins the log.
    pub fn forget(&mut self, anchor: Cursor, out: &mut Vec<SyncOut>) {
        if self.kept.remove(&anchor).is_none() {
            return;
        }
        let (gone, stay): (VecDeque<_>, VecDeque<_>) = std::mem::take(&mut self.queue)
            .into_iter()
            .partition(|job| job.request.anchor == anchor);
        self.queue = stay;
        for job in gone {
            refuse(&job.request, Refusal::UnknownAnchor, out);
        }
        out.push(SyncOut::Event(GroupEvent::SnapshotForgotten { anchor }));
        out.push(SyncOut::State(StateOp::Forget { anchor }));
        self.start_sweep(out);
    }

    /// Drops expired snapshots, measures pinned memory if due, and resumes rate-limited reads.
    pub fn tick(&mut self, now: Time, out: &mut Vec<SyncOut>) {
        let expired: Vec<Cursor> = self
            .kept
            .keys()
            .filter(|anchor| self.expires(**anchor).is_some_and(|at| at <= now))
            .copied()
            .collect();
        for anchor in expired {
            out.push(SyncOut::Mark("provider.snapshot_expired"));
            self.forget(anchor, out);
        }
        self.weigh(now, out);
        self.read(now, out);
    }

    /// Returns when [`Provider::tick`] has something to do.
    pub fn deadline(&self) -> Option<Time> {
        let expire = self.kept.keys().filter_map(|anchor| self.expires(*anchor));
        // While a read is pending, its completion resumes the queue, so no timer is needed.
        let waiting = self.queue.iter().filter(|_| self.reading.is_empty());
        let open = waiting.filter_map(|job| self.limiters.opens(job.request.from.peer));
        expire.chain(open).chain(self.weighs_at()).min()
    }

    /// Returns true if there are no snapshots and no queued fetches.
    pub fn is_idle(&self) -> bool {
        self.kept.is_empty() && self.queue.is_empty()
    }

    /// Returns the lowest anchor of a live snapshot. A peer that restores it needs the entries
    /// after it.
    pub fn oldest_anchor(&self) -> Option<Cursor> {
        self.kept.keys().min_by_key(|anchor| anchor.index).copied()
    }

    /// Returns the anchors of the live snapshots, in order.
    pub fn anchors(&self) -> impl ExactSizeIterator<Item = Cursor> + '_ {
        self.kept.keys().copied()
    }

    #[cfg(test)]
    pub(super) fn waiting_at(&self, anchor: Cursor) -> Vec<(Member, SessionId)> {
        let requesters = self
            .kept
            .get(&anchor)
            .into_iter()
            .flat_map(|s| &s.requesters);
        requesters.map(|r| (r.member, r.session)).collect()
    }

    /// Takes a new snapshot, and evicts idle ones to make room. Returns false if there is no room.
    fn cut(
        &mut self,
        now: Time,
        (anchor, origin): (Cursor, SnapshotOrigin),
        requesters: &[Requester],
        out: &mut Vec<SyncOut>,
    ) -> bool {
        while self.kept.len() >= limits::SNAPSHOTS || self.pinned_bytes() > self.most_pinned {
            let Some(idle) = self.oldest_idle(now) else {
                out.push(SyncOut::Mark("provider.no_room"));
                return false;
            };
            out.push(SyncOut::Mark("provider.snapshot_evicted"));
            self.forget(idle, out);
        }
        self.kept.insert(
            anchor,
            Snapshot {
                requesters: requesters.to_vec(),
                offered: BTreeMap::new(),
                size: None,
                digest: None,
                used: now,
                origin,
                swarm: Vec::new(),
                told: BTreeSet::new(),
                pinned: 0,
            },
        );
        out.push(SyncOut::State(StateOp::Cut { anchor }));
        true
    }

    /// Returns the least recently used idle snapshot, preferably one that no peer returns for.
    fn oldest_idle(&self, now: Time) -> Option<Cursor> {
        self.kept
            .iter()
            .filter(|(anchor, _)| !self.is_in_use(now, **anchor))
            .min_by_key(|(anchor, snapshot)| (self.awaited_until(**anchor) > now, snapshot.used))
            .map(|(anchor, _)| *anchor)
    }

    /// Returns true if the snapshot is being hashed or fetched, or was used recently.
    fn is_in_use(&self, now: Time, anchor: Cursor) -> bool {
        self.kept.get(&anchor).is_some_and(|snapshot| {
            let is_recent = now < snapshot.used.after(self.ttl / IDLE);
            snapshot.digest.is_none() || is_recent || self.is_wanted(anchor)
        })
    }

    /// Returns when a snapshot expires, or `None` while it is being hashed or fetched.
    fn expires(&self, anchor: Cursor) -> Option<Time> {
        let snapshot = self.kept.get(&anchor)?;
        let idle = snapshot.digest.is_some() && !self.is_wanted(anchor);
        idle.then(|| self.end_of_ttl(anchor, snapshot))
    }

    fn end_of_ttl(&self, anchor: Cursor, snapshot: &Snapshot) -> Time {
        snapshot
            .used
            .after(self.ttl)
            .max(self.awaited_until(anchor))
    }

    /// Returns true if a fetch of the snapshot is queued or being read.
    fn is_wanted(&self, anchor: Cursor) -> bool {
        let mut fetches = self.queue.iter().chain(self.reading.values());
        fetches.any(|job| job.request.anchor == anchor)
    }

    /// Asks for the next slice of hashing, oldest anchor first.
    fn hash(&mut self, out: &mut Vec<SyncOut>) {
        if self.hashing.is_some() {
            return;
        }
        let next = self
            .kept
            .iter()
            .find(|(_, snapshot)| snapshot.size.is_some() && snapshot.digest.is_none())
            .map(|(anchor, _)| *anchor);
        if let Some(anchor) = next {
            self.hashing = Some(anchor);
            out.push(SyncOut::State(StateOp::Hash { anchor }));
        }
    }

    /// Sends the offer to all waiting requesters, once the digest is known.
    fn offer(
        &mut self,
        now: Time,
        anchor: Cursor,
        leading: Option<Leading<'_>>,
        out: &mut Vec<SyncOut>,
    ) {
        let Some(snapshot) = self.kept.get_mut(&anchor) else {
            return;
        };
        let (Some(Amount { items, .. }), Some(digest)) = (snapshot.size, snapshot.digest) else {
            return;
        };
        for to in std::mem::take(&mut snapshot.swarm) {
            snapshot.told.insert(to);
            let ranks = vec![(0, items)];
            let message = Message::Holds {
                anchor,
                digest,
                ranks,
            };
            out.push(SyncOut::Send { to, message });
        }
        snapshot.used = now;
        for requester in std::mem::take(&mut snapshot.requesters) {
            let (to, session) = (requester.member, requester.session);
            if snapshot.offered.contains_key(&to) || snapshot.offered.len() < limits::PEERS {
                snapshot.offered.insert(to, session);
            }
            snapshot.offer(anchor, to, session, leading, out);
        }
    }

    fn start_sweep(&mut self, out: &mut Vec<SyncOut>) {
        if self.sweep == Sweep::Idle {
            self.sweep = Sweep::UnderWay;
            out.push(SyncOut::State(StateOp::Sweep));
        } else {
            self.sweep = Sweep::Again;
        }
    }
}

impl Snapshot {
    /// Sends the offer to one session. A leader sends its authorization first.
    fn offer(
        &self,
        anchor: Cursor,
        to: Member,
        session: SessionId,
        leading: Option<Leading<'_>>,
        out: &mut Vec<SyncOut>,
    ) {
        let (Some(Amount { items, bytes }), Some(digest)) = (self.size, self.digest) else {
            return;
        };
        if let Some(leading) = leading {
            let message = Message::Authorized {
                term: leading.term,
                session,
                anchor,
                good: true,
                voters: leading.voters.to_vec(),
            };
            out.push(SyncOut::Send { to, message });
        }
        let message = Message::Offer {
            session,
            anchor,
            items,
            bytes,
            digest,
        };
        out.push(SyncOut::Send { to, message });
    }
}

#[cfg(test)]
mod tests;
