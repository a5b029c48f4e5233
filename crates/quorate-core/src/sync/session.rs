//! The lagging peer's side of state sync: one catch-up, from the request to the install.
//!
//! | Phase | Waits for | Next phase |
//! |---|---|---|
//! | asking | an offer | choosing or fetching |
//! | choosing | a leader's authorization, and enough voters for a digest | fetching or asking |
//! | fetching | parts, from all providers of the digest | installing |
//! | installing | the replica's answer | following or asking |
//! | following | nothing: the entries after the anchor are replicated | |
//!
//! The session returns to asking if every offer is ruled out, or if the assembled parts do not
//! match the digest.
//!
//! A newer offer alone changes nothing, and neither does the loss of the entries after the anchor.
//! The session moves to another anchor, with all that it has received, in two cases:
//!
//! - No provider serves the current anchor any more.
//! - The current snapshot is unconfirmed, nothing is verified yet, and a confirmed one is offered.
//!
//! The session never gives up. Only its own requests have timeouts, and elections continue
//! independently.

mod responses;
mod schedule;

use std::time::Duration;

pub(crate) use self::responses::Arrival;
use super::{
    Progress, SourceProgress, SyncOut,
    offers::{Offers, SnapshotMeta},
    restore::{Restore, back_off},
    sources::{Route, Sources},
};
use crate::{
    canary::Planted,
    cursor::{Cursor, Term},
    event::{GroupEvent, Refusal},
    id::{Digest, GenesisId, Member, SessionId},
    invariant::Checked,
    profile::GroupProfile,
    selection::itemize,
    state_op::{Restored, StateOp},
    time::Time,
};

/// The shortest delay before a refused request is retried, even if the leader suggests less.
const LEAST_RETRY: Duration = Duration::from_millis(20);

/// The phase of a catch-up.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Phase {
    /// The session has requested a snapshot and has no offer.
    Asking,
    /// The session has offers, but cannot trust any of them yet.
    Choosing,
    /// The session is fetching the snapshot.
    Fetching,
    /// All parts have arrived, and the replica is installing them.
    Installing,
    /// The snapshot is installed.
    Following,
}

/// All transitions between phases.
pub(super) const STEPS: &[(Phase, Phase)] = &[
    (Phase::Asking, Phase::Choosing),
    (Phase::Asking, Phase::Fetching),
    (Phase::Choosing, Phase::Asking),
    (Phase::Choosing, Phase::Fetching),
    (Phase::Fetching, Phase::Installing),
    (Phase::Installing, Phase::Asking),
    (Phase::Installing, Phase::Following),
];

/// The initial parameters of a catch-up.
#[derive(Clone, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct SessionStart {
    /// The id of the catch-up, unique within this incarnation.
    pub session: SessionId,
    /// The history.
    pub genesis: GenesisId,
    /// This peer.
    pub me: Member,
    /// Only snapshots after this cursor are useful. It is usually the last applied cursor.
    pub have: Cursor,
    /// The known leader, or a peer that forwards requests to the leader.
    pub leader: Option<Member>,
    /// The known term.
    pub term: Term,
}

/// Whether the restore can reuse local data.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum LocalData {
    /// There is no local data.
    Empty,
    /// The local data is being hashed. Fetching waits, because most of the snapshot may be here.
    ///
    /// The time is that of the last `Gather` request. The request needs a timeout, because a state
    /// that is reset meanwhile does not answer.
    Gathering(Time),
    /// The local data is hashed, and is reused wherever it matches the snapshot.
    Hashed,
}

/// One catch-up on the lagging side.
#[derive(Clone, Hash, Debug)]
pub struct Session {
    start: SessionStart,
    profile: GroupProfile,
    phase: Phase,
    leader: Option<Member>,
    term: Term,
    offers: Offers,
    sources: Sources,
    restore: Option<Restore>,
    own: LocalData,
    /// Whether any data has arrived since the last `Gather`.
    brought: bool,
    /// Whether even the leaves that were never fetched come item by item.
    is_itemized: bool,
    /// Whether the link is thin and has failed during this session, or the session resumes
    /// the work of an earlier process.
    has_fragile_link: bool,
    /// Until when the group counts as taking writes.
    writes_until: Time,
    /// Whether the session has lost a snapshot or resumes one. The providers then keep the current
    /// one through outages.
    is_awaited: bool,
    next_fetch: u64,
    /// When to repeat the snapshot request, or `None` if no request is pending.
    ask_at: Option<Time>,
    /// When bytes of a chunk last arrived, or local data was last hashed.
    progressed_at: Time,
    /// When the providers are next told that the snapshot is in use.
    renew_at: Time,
    strays: u64,
    now: Time,
    #[cfg(test)]
    taken: Vec<(Phase, Phase)>,
}

impl Session {
    /// Begins a catch-up: asks for a snapshot.
    pub fn new(
        now: Time,
        start: SessionStart,
        profile: &GroupProfile,
        out: &mut Vec<SyncOut>,
    ) -> Self {
        out.push(SyncOut::Event(GroupEvent::SessionStarted {
            session: start.session,
        }));
        let mut session = Self {
            offers: Offers::new(start.have, confirm_timeout(profile), !profile.one_source),
            leader: start.leader,
            term: start.term,
            start,
            profile: profile.clone(),
            phase: Phase::Asking,
            sources: Sources::new(profile),
            restore: None,
            own: LocalData::Empty,
            brought: false,
            is_itemized: false,
            has_fragile_link: false,
            writes_until: Time(0),
            is_awaited: false,
            next_fetch: 0,
            ask_at: None,
            progressed_at: now,
            renew_at: Time::NEVER,
            strays: 0,
            now,
            #[cfg(test)]
            taken: Vec::new(),
        };
        session.gather(out);
        session.ask(out);
        session
    }

    /// Returns the id of the catch-up.
    pub fn id(&self) -> SessionId {
        self.start.session
    }

    /// Returns the current phase.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Returns the anchor being restored, once one is chosen.
    pub fn anchor(&self) -> Option<Cursor> {
        self.restore.as_ref().map(|restore| restore.anchor)
    }

    /// Returns the description of the snapshot being restored, once one is chosen.
    pub fn snapshot_meta(&self) -> Option<SnapshotMeta> {
        self.restore.as_ref().map(|restore| restore.meta)
    }

    /// Returns true if the restore may need only the differences to local data.
    pub(crate) fn has_local_data(&self) -> bool {
        self.own != LocalData::Empty
    }

    /// Rules out the snapshots above `bytes`. The session keeps asking until a smaller one comes.
    pub(crate) fn limit_size(&mut self, bytes: u64) {
        self.offers.most_bytes = bytes;
    }

    /// Returns the size of the offered snapshot, if the session waits for a smaller one.
    pub(crate) fn oversized(&self) -> Option<u64> {
        let bytes = self.offers.oversized(self.now, self.leader);
        bytes.filter(|_| !self.can_progress())
    }

    /// Plants a bug, for simulations.
    pub(crate) fn plant(&mut self, planted: Planted) {
        self.offers.planted = planted;
    }

    pub(crate) fn check_invariants(&self) -> Checked {
        self.restore
            .as_ref()
            .map_or(Ok(()), Restore::check_invariants)
    }

    /// Updates the term and the leader, which may be a peer that forwards requests to the leader.
    ///
    /// Fetched data stays valid, because anchors are committed.
    pub fn on_leader(
        &mut self,
        now: Time,
        leader: Option<Member>,
        term: Term,
        out: &mut Vec<SyncOut>,
    ) {
        self.now = now;
        if (leader, term) == (self.leader, self.term) {
            return;
        }
        (self.leader, self.term) = (leader, term);
        self.offers.forget_answers();
        if leader.is_none() {
            return;
        }
        match self.phase {
            Phase::Asking | Phase::Choosing => self.ask(out),
            Phase::Fetching | Phase::Installing => {
                out.push(SyncOut::Mark("session.leader_changed"));
                out.extend(self.anchor().map(SyncOut::StageFrom));
                // This leader has seen no earlier request, so the next one need not wait.
                self.ask_at = None;
                if !self.can_progress() || (self.phase == Phase::Fetching && self.has_expired()) {
                    self.ask(out);
                }
            }
            Phase::Following => {}
        }
        self.advance(out);
    }

    /// Handles a provider's offer.
    pub fn on_offer(
        &mut self,
        now: Time,
        from: Member,
        session: SessionId,
        snapshot: (Cursor, SnapshotMeta),
        out: &mut Vec<SyncOut>,
    ) {
        self.on_routed_offer(now, (from, Route::Fetches), session, snapshot, out);
    }

    /// Handles the offer of a provider that is reached by `route`.
    pub(crate) fn on_routed_offer(
        &mut self,
        now: Time,
        (from, route): (Member, Route),
        session: SessionId,
        (anchor, meta): (Cursor, SnapshotMeta),
        out: &mut Vec<SyncOut>,
    ) {
        self.now = now;
        if session != self.start.session || from == self.start.me {
            return self.stray("session.stray_offer", out);
        }
        let counts = self.leader == Some(from) || self.offers.is_voter(from);
        if !self.sources.admit(from, counts, &self.profile) {
            return out.push(SyncOut::Mark("session.too_many_providers"));
        }
        if let Some(source) = self.sources.get_mut(from) {
            source.route = route;
        }
        let chosen = self.anchor();
        if !self.offers.state(now, from, anchor, meta, chosen) {
            return out.push(SyncOut::Mark("session.offer_too_old"));
        }
        if let Some(restore) = self.restore.as_mut().filter(|r| r.anchor == anchor) {
            if restore.meta == meta {
                restore.swarm.forget(from);
                out.push(SyncOut::Mark("session.provider_joined"));
            } else if !self.profile.one_source {
                out.push(SyncOut::Event(GroupEvent::Diverged {
                    anchor,
                    peer: from.peer,
                }));
            }
        }
        self.advance(out);
    }

    /// Handles another lagging peer's announcement of its ranges. That peer joins the swarm if it
    /// restores the same snapshot.
    pub fn on_holds(
        &mut self,
        now: Time,
        from: Member,
        snapshot: (Cursor, Digest),
        ranks: &[(u64, u64)],
        out: &mut Vec<SyncOut>,
    ) {
        self.now = now;
        let Some(restore) = self.restore.as_mut() else {
            return;
        };
        if snapshot != (restore.anchor, restore.meta.digest) {
            restore.swarm.forget(from);
        } else if self.sources.admit(from, false, &self.profile) && restore.swarm.note(from, ranks)
        {
            let message = restore.holds();
            out.push(SyncOut::Send { to: from, message });
        }
        self.advance(out);
    }

    /// Returns the swarm: the peers that are known to restore the same snapshot.
    pub fn fellows(&self) -> Vec<Member> {
        let restore = self.restore.iter();
        restore.flat_map(|it| it.swarm.members()).collect()
    }

    /// Handles the leader's verdict on an anchor.
    pub fn on_authorized(
        &mut self,
        now: Time,
        from: Member,
        session: SessionId,
        anchor: Cursor,
        (term, good, voters): (Term, bool, &[Member]),
        out: &mut Vec<SyncOut>,
    ) {
        self.now = now;
        if session != self.start.session || self.leader != Some(from) || term < self.term {
            return self.stray("session.stray_authorization", out);
        }
        let chosen = self.anchor();
        self.offers
            .authorize(now, anchor, term, good, voters, chosen);
        self.advance(out);
    }

    /// Handles the leader's refusal of a snapshot request, and schedules the retry.
    pub fn on_refused(
        &mut self,
        now: Time,
        from: Member,
        session: SessionId,
        retry_after: Duration,
        out: &mut Vec<SyncOut>,
    ) {
        self.now = now;
        if session != self.start.session || self.leader != Some(from) || self.ask_at.is_none() {
            return self.stray("session.stray_refusal", out);
        }
        let wait = retry_after.clamp(LEAST_RETRY, self.profile.request_timeout.max(LEAST_RETRY));
        self.ask_at = Some(now.after(wait));
        out.push(SyncOut::Mark("session.request_refused"));
    }

    /// Handles a completed slice of hashing the local data.
    pub fn on_gathered(&mut self, now: Time, more: bool, any: bool, out: &mut Vec<SyncOut>) {
        self.now = now;
        // The answer to an earlier `Gather` may have ended the wait for this one.
        let is_unfinished = more && self.phase == Phase::Fetching;
        if !is_unfinished && !matches!(self.own, LocalData::Gathering(_)) {
            return;
        }
        self.progressed_at = now;
        if more {
            return self.gather(out);
        }
        if self.is_itemized {
            out.push(SyncOut::State(itemize(self.start.session)));
        }
        // Without a state, the first local data can only be chunks that were stored.
        let is_first = self.next_fetch == 0 && self.start.have == Cursor::ZERO;
        self.has_fragile_link |= any && is_first;
        self.is_awaited |= any && is_first;
        let any = any || self.is_itemized;
        self.own = if any {
            LocalData::Hashed
        } else {
            LocalData::Empty
        };
        if let Some(restore) = self.restore.as_mut().filter(|_| any) {
            restore.start_with_outlines();
        }
        self.advance(out);
    }

    /// Returns when an unanswered `Gather` is repeated.
    fn gather_again(&self) -> Option<Time> {
        match self.own {
            LocalData::Gathering(since) => Some(since.after(self.profile.fetch_timeout)),
            LocalData::Empty | LocalData::Hashed => None,
        }
    }

    fn gather(&mut self, out: &mut Vec<SyncOut>) {
        (self.own, self.brought) = (LocalData::Gathering(self.now), false);
        let session = self.start.session;
        out.push(SyncOut::State(StateOp::Gather { session }));
    }

    /// Handles a lost link, and reassigns that peer's fetches.
    pub fn on_peer_down(&mut self, now: Time, member: Member, out: &mut Vec<SyncOut>) {
        self.now = now;
        if let Some(source) = self.sources.get_mut(member) {
            source.is_gone = true;
        }
        if let Some(restore) = self.restore.as_mut() {
            restore.release(member);
            restore.swarm.forget(member);
        }
        back_off(now, member, Refusal::TimedOut, &mut self.sources, out);
        self.adapt_to_outage(out);
        self.advance(out);
    }

    /// Handles a new link. The peer's backoff ends, unless it was caused by a wrong chunk.
    pub fn on_peer_up(&mut self, now: Time, member: Member, out: &mut Vec<SyncOut>) {
        self.now = now;
        // A new incarnation's link replaces the old one, which is not reported as down.
        let is_replaced = |other: Member| other.peer == member.peer && other != member;
        let replaced = self
            .sources
            .iter()
            .find(|(it, source)| is_replaced(*it) && !source.is_gone);
        if let Some(old) = replaced.map(|it| it.0) {
            self.on_peer_down(now, old, out);
        }
        if let Some(source) = self.sources.get_mut(member) {
            source.revive();
        }
        // Requests and chunks may have been lost with the previous link.
        if let Some(restore) = self.restore.as_mut() {
            restore.release(member);
            self.ask_at = self.ask_at.filter(|_| self.leader != Some(member));
        }
        if let Some(restore) = self.restore.as_ref()
            && self.is_worth_sharing(restore.meta)
        {
            let (to, message) = (member, restore.holds());
            out.push(SyncOut::Send { to, message });
        }
        self.advance(out);
        // After a sleep, the first request may go over a link that the leader has already closed.
        let needs_snapshot = match self.phase {
            Phase::Asking | Phase::Choosing => true,
            Phase::Fetching => self.has_expired() && self.ask_at.is_none(),
            Phase::Installing | Phase::Following => false,
        };
        if needs_snapshot && self.leader == Some(member) {
            self.ask(out);
        }
    }

    /// Handles the news that the entries after the anchor can no longer be fetched or staged. The
    /// session finishes its snapshot all the same, and the next one fetches the differences.
    pub fn on_staging_lost(&mut self, now: Time, out: &mut Vec<SyncOut>) {
        self.now = now;
        if self.phase == Phase::Fetching {
            out.push(SyncOut::Mark("session.staging_lost"));
        }
    }

    /// Handles the result of the install. `None` means that the parts did not match the digest. All
    /// providers of that digest then go into backoff, and the session starts again.
    pub fn on_installed(&mut self, now: Time, restored: Option<&Restored>, out: &mut Vec<SyncOut>) {
        self.now = now;
        if self.phase != Phase::Installing {
            return;
        }
        if let Some(restored) = restored {
            self.enter(Phase::Following);
            return out.push(SyncOut::Event(GroupEvent::Restored {
                session: self.start.session,
                anchor: restored.anchor,
            }));
        }
        out.push(SyncOut::Mark("session.install_failed"));
        if let Some(restore) = self.restore.take() {
            let suspects = self.offers.providers_of(restore.anchor, restore.meta);
            for member in suspects.collect::<Vec<_>>() {
                back_off(now, member, Refusal::WrongChunk, &mut self.sources, out);
            }
        }
        self.offers.clear();
        self.enter(Phase::Asking);
        self.ask(out);
    }

    /// Ends the catch-up in any phase, and makes the replica drop the collected data.
    ///
    /// Any [`SyncOut::StageFrom`] in `out` is removed, or the peer would stage entries without a
    /// session.
    pub fn abandon(self, out: &mut Vec<SyncOut>) {
        out.retain(|output| !matches!(output, SyncOut::StageFrom(_)));
        if self.phase != Phase::Following {
            out.push(SyncOut::State(StateOp::Abandon {
                session: self.start.session,
            }));
        }
    }

    /// Handles timeouts and retries that are due.
    pub fn tick(&mut self, now: Time, out: &mut Vec<SyncOut>) {
        self.now = now;
        if self.phase == Phase::Fetching
            && let Some(restore) = self.restore.as_mut()
        {
            for member in restore.overdue(now, &self.sources, self.profile.fetch_timeout) {
                restore.release(member);
                back_off(now, member, Refusal::TimedOut, &mut self.sources, out);
            }
        }
        if self.gather_again().is_some_and(|at| at <= now) {
            self.gather(out);
        }
        if self.ask_at.is_some_and(|at| at <= now) {
            self.ask_at = None;
            if matches!(self.phase, Phase::Asking | Phase::Choosing) {
                self.ask(out);
            }
        }
        self.advance(out);
    }

    /// Returns when [`Session::tick`] is due. The time is later than the last input.
    pub fn deadline(&self) -> Option<Time> {
        if matches!(self.phase, Phase::Installing | Phase::Following) {
            return None;
        }
        let retry = self.profile.election_max;
        let offers = self
            .offers
            .deadline(self.now, self.leader, self.term, retry, self.anchor());
        let timeout = self.profile.fetch_timeout;
        let restore = self.restore.as_ref();
        let fetches = restore.and_then(|it| it.deadline(&self.sources, timeout));
        let renewal = restore.map(|_| self.renew_at);
        let returns = self.sources.next_return(self.now);
        let gather = self.gather_again();
        [self.ask_at, offers, fetches, renewal, returns, gather]
            .into_iter()
            .flatten()
            .min()
    }

    /// Returns the progress of the catch-up.
    pub fn progress(&self) -> Progress {
        let restore = self.restore.as_ref();
        let source = |(member, source): (Member, &super::sources::Source)| SourceProgress {
            member,
            items: source.brought.items,
            bytes: source.brought.bytes,
            rate: source.rate,
            busy: restore.map_or(0, |restore| restore.busy(member)),
            aside_until: source.backoff_until(self.now),
        };
        Progress {
            phase: self.phase,
            anchor: self.anchor(),
            confirmed: restore.is_some_and(|restore| restore.confirmed),
            verified: restore.map_or(0, Restore::verified),
            total: restore.map_or(0, |restore| restore.meta.items),
            bytes: self.sources.iter().map(|(_, s)| s.brought.bytes).sum(),
            total_bytes: restore.map_or(0, |restore| restore.meta.bytes),
            strays: self.strays,
            sources: self.sources.iter().map(source).collect(),
        }
    }
}

/// Returns how long to wait for a second voter to confirm the leader's digest.
///
/// Other voters learn of the commit within a heartbeat, and hash the state in about the same time
/// as the leader. The wait must end well before the snapshot may be evicted, after half a TTL.
/// Otherwise sessions can evict each other's snapshots for ever, each with its next request.
fn confirm_timeout(profile: &GroupProfile) -> Duration {
    if profile.one_source {
        // Digests are not comparable, so no confirmation will come.
        return Duration::ZERO;
    }
    let second = profile.election_max.saturating_mul(2);
    second.min(profile.snapshot_ttl / 3)
}

#[cfg(test)]
mod tests;
