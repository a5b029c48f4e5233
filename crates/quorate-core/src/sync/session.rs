//! The lagging side: one catch-up by a snapshot, from the request to the install.
//!
//! | phase | what it waits for | becomes |
//! |---|---|---|
//! | asking | an offer | choosing |
//! | choosing | a leader's permission, and enough voices for a digest | fetching, or asking |
//! | fetching | parts, from everybody who states the digest | installing, or asking |
//! | installing | the state's answer | following, or asking |
//! | following | nothing: entries after the anchor flow | |
//!
//! It goes back to asking when every offer was ruled out, when the tail behind the anchor is lost,
//! and when the parts made something else than the digest names.
//!
//! Progress is never thrown away for a newer offer: a session moves to another anchor only when
//! nobody serves the present one any more, when nothing is verified yet and a better founded one
//! is there, or when the leader no longer has what follows. It never gives up, and it sets no
//! deadline on anything but its own questions: elections go on beside it.

mod responses;
mod schedule;

use std::time::Duration;

use super::{
    Progress, SourceProgress, SyncOut,
    offers::{Offers, SnapshotMeta},
    restore::{Restore, back_off},
    sources::Sources,
};
use crate::{
    canary::Planted,
    cursor::{Cursor, Term},
    event::{GroupEvent, Refusal},
    id::{Digest, GenesisId, Member, SessionId},
    profile::GroupProfile,
    state_op::{Restored, StateOp},
    time::Time,
};

/// The shortest time after which a refused request is repeated, whatever the leader says.
const LEAST_RETRY: Duration = Duration::from_millis(20);

/// Where a catch-up stands.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Phase {
    /// It asked for a snapshot and has no offer.
    Asking,
    /// It has offers, none of which may be believed yet.
    Choosing,
    /// It fetches.
    Fetching,
    /// It has every part; the state puts them in place.
    Installing,
    /// The restored state is in place.
    Following,
}

/// Every step from one phase to another.
pub(super) const STEPS: &[(Phase, Phase)] = &[
    (Phase::Asking, Phase::Choosing),
    (Phase::Asking, Phase::Fetching),
    (Phase::Choosing, Phase::Asking),
    (Phase::Choosing, Phase::Fetching),
    (Phase::Fetching, Phase::Asking),
    (Phase::Fetching, Phase::Installing),
    (Phase::Installing, Phase::Asking),
    (Phase::Installing, Phase::Following),
];

/// Who catches up, and with what.
#[derive(Clone, Hash, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct SessionStart {
    /// The catch-up; its id is not used for another one of this incarnation.
    pub session: SessionId,
    /// The history.
    pub genesis: GenesisId,
    /// This peer.
    pub me: Member,
    /// The last applied cursor, or the last one that is of no use: only later states are.
    pub have: Cursor,
    /// The known leader, or somebody who passes requests on.
    pub leader: Option<Member>,
    /// The known term.
    pub term: Term,
}

/// What is known of the state that the one to be restored replaces.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Own {
    /// There is nothing.
    Empty,
    /// It is being hashed: nothing is fetched before that, for most of it may be here.
    ///
    /// Since then a slice is awaited. A state that begins anew meanwhile does not answer.
    Gathering(Time),
    /// It is found again wherever a snapshot has it.
    Familiar,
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
    /// What of the own state may be found again in a snapshot.
    own: Own,
    /// Whether anything has come since that was last gathered.
    brought: bool,
    next_fetch: u64,
    /// When to ask for a snapshot again; nothing if no answer is awaited.
    ask_at: Option<Time>,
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
            own: Own::Empty,
            brought: false,
            next_fetch: 0,
            ask_at: None,
            strays: 0,
            now,
            #[cfg(test)]
            taken: Vec::new(),
        };
        session.gather(out);
        session.ask(out);
        session
    }

    /// Returns the name of the catch-up.
    pub fn id(&self) -> SessionId {
        self.start.session
    }

    /// Returns where it stands.
    pub fn phase(&self) -> Phase {
        self.phase
    }

    /// Returns the anchor it restores, once one is chosen.
    pub fn anchor(&self) -> Option<Cursor> {
        self.restore.as_ref().map(|restore| restore.anchor)
    }

    /// Returns what it restores, once that is chosen.
    pub fn snapshot_meta(&self) -> Option<SnapshotMeta> {
        self.restore.as_ref().map(|restore| restore.meta)
    }

    /// Plants a bug, for simulations.
    pub(crate) fn plant(&mut self, planted: Planted) {
        self.offers.planted = planted;
    }

    /// Takes note of who leads (or who passes requests on), and in which term.
    ///
    /// What was fetched stays: anchors are committed cursors whoever leads. The new leader is asked
    /// whether it still has what follows the anchor.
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
                if !self.is_fed() {
                    self.ask(out);
                }
            }
            Phase::Following => {}
        }
        self.advance(out);
    }

    /// Takes an offer.
    pub fn on_offer(
        &mut self,
        now: Time,
        from: Member,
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

    /// Takes another late peer's word on what it holds; it is of use if that is of this snapshot.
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

    /// Returns those who restore the same snapshot, as far as is known.
    pub fn fellows(&self) -> Vec<Member> {
        let restore = self.restore.iter();
        restore.flat_map(|it| it.swarm.members()).collect()
    }

    /// Takes the leader's word on an anchor.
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
        if !good && chosen == Some(anchor) {
            return self.on_staging_lost(now, out);
        }
        self.advance(out);
    }

    /// Takes the leader's refusal to have a snapshot made now.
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

    /// Takes the news that a slice of the own state is hashed.
    pub fn on_gathered(&mut self, now: Time, more: bool, any: bool, out: &mut Vec<SyncOut>) {
        self.now = now;
        if !matches!(self.own, Own::Gathering(_)) {
            return;
        }
        if more {
            return self.gather(out);
        }
        self.own = if any { Own::Familiar } else { Own::Empty };
        if let Some(restore) = self.restore.as_mut().filter(|_| any) {
            restore.look_first();
        }
        self.advance(out);
    }

    /// Returns when a slice that does not come is asked for again.
    fn gather_again(&self) -> Option<Time> {
        match self.own {
            Own::Gathering(since) => Some(since.after(self.profile.fetch_timeout)),
            Own::Empty | Own::Familiar => None,
        }
    }

    fn gather(&mut self, out: &mut Vec<SyncOut>) {
        (self.own, self.brought) = (Own::Gathering(self.now), false);
        let session = self.start.session;
        out.push(SyncOut::State(StateOp::Gather { session }));
    }

    /// Takes the end of the link to a peer: what it owed goes to others.
    pub fn on_peer_down(&mut self, now: Time, member: Member, out: &mut Vec<SyncOut>) {
        self.now = now;
        if let Some(restore) = self.restore.as_mut() {
            restore.release(member);
            restore.swarm.forget(member);
        }
        back_off(now, member, Refusal::TimedOut, &mut self.sources, out);
        self.advance(out);
    }

    /// Takes a new link to a peer: it may be asked again.
    pub fn on_peer_up(&mut self, now: Time, member: Member, out: &mut Vec<SyncOut>) {
        self.now = now;
        if let Some(source) = self.sources.get_mut(member) {
            source.revive();
        }
        if let Some(restore) = self.restore.as_ref()
            && self.is_worth_sharing(restore.meta)
        {
            let (to, message) = (member, restore.holds());
            out.push(SyncOut::Send { to, message });
        }
        self.advance(out);
    }

    /// Takes the news that what follows the anchor can no longer be had, or staged: moves on to a
    /// newer anchor. While installing it is too late for that, and of no harm.
    pub fn on_staging_lost(&mut self, now: Time, out: &mut Vec<SyncOut>) {
        self.now = now;
        let Some(anchor) = self.anchor().filter(|_| self.phase == Phase::Fetching) else {
            return;
        };
        out.push(SyncOut::Mark("session.staging_lost"));
        self.offers.refuse(anchor);
        self.restore = None;
        self.enter(Phase::Asking);
        self.advance(out);
        if self.phase != Phase::Fetching {
            self.ask(out);
        }
    }

    /// Takes the state's answer to the install; nothing means that the parts did not make what the
    /// digest named, so everybody who stated it is suspect for a while and all begins again.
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
            let suspects = self.offers.who_state(restore.anchor, restore.meta);
            for member in suspects.collect::<Vec<_>>() {
                back_off(now, member, Refusal::WrongChunk, &mut self.sources, out);
            }
        }
        self.offers.clear();
        self.enter(Phase::Asking);
        self.ask(out);
    }

    /// Ends the catch-up whatever it has reached: the state drops what was gathered.
    ///
    /// What it wished for in this step is taken back, or the peer would stage entries for nobody.
    pub fn abandon(self, out: &mut Vec<SyncOut>) {
        out.retain(|output| !matches!(output, SyncOut::StageFrom(_)));
        if self.phase != Phase::Following {
            out.push(SyncOut::State(StateOp::Abandon {
                session: self.start.session,
            }));
        }
    }

    /// Does what is due.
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

    /// Returns when [`Session::tick`] has something to do; later than its last input.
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
        let fetches = restore.and_then(|it| it.deadline(self.now, &self.sources, timeout));
        let returns = self.sources.next_return(self.now);
        [self.ask_at, offers, fetches, returns, self.gather_again()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Returns how far it is.
    pub fn progress(&self) -> Progress {
        let restore = self.restore.as_ref();
        let source = |(member, source): (Member, &super::sources::Source)| SourceProgress {
            member,
            items: source.brought.0,
            bytes: source.brought.1,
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
            bytes: self.sources.iter().map(|(_, s)| s.brought.1).sum(),
            total_bytes: restore.map_or(0, |restore| restore.meta.bytes),
            strays: self.strays,
            sources: self.sources.iter().map(source).collect(),
        }
    }
}

/// How long the leader's word waits for a second one: others learn of the commit within a
/// heartbeat and hash the same state in about the same time. It never waits until the snapshot is
/// forgotten: where the leader alone has the state, no other word would ever come.
fn confirm_timeout(profile: &GroupProfile) -> Duration {
    if profile.one_source {
        // There will be none.
        return Duration::ZERO;
    }
    let second = profile.election_max.saturating_mul(2);
    second.min(profile.snapshot_ttl / 2)
}

#[cfg(test)]
mod tests;
