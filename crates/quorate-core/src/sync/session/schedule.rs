//! The session's scheduler, which chooses a snapshot, assigns fetches and repeats requests.

use std::{ops::Range, time::Duration};

use super::{LocalData, Phase, STEPS, Session};
use crate::{
    cursor::Cursor,
    event::GroupEvent,
    id::Member,
    limits,
    state_op::StateOp,
    sync::{
        SyncOut,
        offers::{Choice, SnapshotMeta},
        restore::{Restore, ScheduleContext},
        window::Sample,
    },
    wire::Message,
};

/// How often a session renews its snapshot per TTL. A provider may evict a snapshot after half a
/// TTL, so one renewal may be late.
const RENEWALS: u32 = 5;

/// The time for one piece above which a link counts as thin: about 4 Mbit/s.
const THIN_PIECE_TIME: Duration = Duration::from_millis(600);

/// The average sizes of an item at which leaves are large, and hold their values themselves.
const ITEMIZED_BYTES: Range<u64> = 512..32 << 10;

impl Session {
    /// Requests a snapshot from the leader, and schedules a retry.
    pub(super) fn ask(&mut self, out: &mut Vec<SyncOut>) {
        self.sources.shorten_backoffs(self.now);
        self.ask_at = Some(self.now.after(self.profile.request_timeout));
        if let Some(leader) = self.leader.filter(|leader| *leader != self.start.me) {
            out.push(SyncOut::Send {
                to: leader,
                message: Message::SnapshotRequest {
                    member: self.start.me,
                    session: self.start.session,
                    have: self.start.have,
                },
            });
        }
    }

    /// Advances the session as far as the current offers and answers allow.
    pub(super) fn advance(&mut self, out: &mut Vec<SyncOut>) {
        match self.phase {
            Phase::Asking | Phase::Choosing => self.choose(out),
            Phase::Fetching => {
                self.reconsider(out);
                self.fetch(out);
                self.renew(out);
            }
            Phase::Installing | Phase::Following => {}
        }
        self.question(out);
    }

    pub(super) fn choose(&mut self, out: &mut Vec<SyncOut>) {
        match self.best(None) {
            Some(choice) => self.begin(choice, out),
            None if self.offers.has_candidates() => self.enter(Phase::Choosing),
            None => self.enter(Phase::Asking),
        }
    }

    pub(super) fn best(&self, but: Option<Cursor>) -> Option<Choice> {
        let usable = |member| {
            self.sources
                .get(member)
                .is_some_and(|s| s.is_usable(self.now))
        };
        self.offers.choose(self.now, self.leader, but, usable)
    }

    /// Starts restoring the chosen snapshot.
    pub(super) fn begin(&mut self, choice: Choice, out: &mut Vec<SyncOut>) {
        let Choice {
            anchor,
            meta,
            confirmed,
            providers,
        } = choice;
        for (member, other) in self.offers.offers_at(anchor) {
            if other != meta && !self.profile.one_source {
                let peer = member.peer;
                out.push(SyncOut::Event(GroupEvent::Diverged { anchor, peer }));
            }
        }
        (self.ask_at, self.progressed_at) = (None, self.now);
        self.renew_at = self.now.after(self.profile.snapshot_ttl / RENEWALS);
        let mut restore = Restore::new(self.now, anchor, meta, confirmed);
        if let Some(earlier) = &self.restore {
            self.is_awaited |= earlier.anchor != anchor;
            restore.continue_after(earlier);
            self.offers.forget_older(anchor);
        }
        if self.is_worth_sharing(meta) {
            out.push(SyncOut::Announce(restore.holds()));
        }
        if self.own == LocalData::Hashed {
            restore.start_with_outlines();
        }
        self.restore = Some(restore);
        self.enter(Phase::Fetching);
        let session = self.start.session;
        out.push(SyncOut::State(StateOp::Restore {
            session,
            anchor,
            items: meta.items,
            digest: meta.digest,
            genesis: self.start.genesis,
        }));
        if self.brought || self.is_itemized {
            out.push(SyncOut::Mark("session.resumes_at_another_anchor"));
            self.gather(out);
        }
        out.push(SyncOut::StageFrom(anchor));
        out.push(SyncOut::Event(GroupEvent::RestoreStarted {
            session,
            anchor,
            items: meta.items,
            bytes: meta.bytes,
            providers,
            confirmed,
        }));
        self.fetch(out);
    }

    /// Keeps less in flight from now on, if a thin link has just lost its last provider.
    ///
    /// A chunk that is still arriving is lost with its link. A link that fails once may fail again,
    /// and its working periods may be too short for a large leaf, or for several pieces at once.
    /// Large leaves therefore come item by item, for which the snapshot starts again.
    pub(super) fn adapt_to_outage(&mut self, out: &mut Vec<SyncOut>) {
        let Some(restore) = self.restore.as_ref().filter(|_| !self.is_itemized) else {
            return;
        };
        let (anchor, meta, confirmed) = (restore.anchor, restore.meta, restore.confirmed);
        let piece_time = self.sources.window.time_for(limits::PIECE);
        let is_thin = piece_time.is_none_or(|time| time > THIN_PIECE_TIME);
        let helps = ITEMIZED_BYTES.contains(&(meta.bytes / meta.items.max(1)));
        let is_cut_off = !self.sources.iter().any(|(_, source)| source.is_linked());
        if self.phase != Phase::Fetching || !is_cut_off || !is_thin {
            return;
        }
        self.has_fragile_link = true;
        if helps {
            out.push(SyncOut::Mark("session.itemized"));
            self.is_itemized = true;
            let choice = Choice {
                anchor,
                meta,
                confirmed,
                providers: 0,
            };
            // The providers' snapshot is no younger than it was.
            let progressed_at = self.progressed_at;
            self.begin(choice, out);
            self.progressed_at = progressed_at;
        }
    }

    /// Tells the providers that the snapshot is in use, if that is due. On a thin link, a provider
    /// may get no fetch for longer than the TTL. A session that is stuck lets the snapshot expire.
    fn renew(&mut self, out: &mut Vec<SyncOut>) {
        let Some(restore) = self.restore.as_ref().filter(|_| self.renew_at <= self.now) else {
            return;
        };
        self.renew_at = self.now.after(self.profile.snapshot_ttl / RENEWALS);
        if !self.is_stalled() {
            self.tell_providers(restore.holds(), out);
        }
    }

    fn tell_providers(&self, message: Message, out: &mut Vec<SyncOut>) {
        let Some(restore) = &self.restore else { return };
        let providers = self.offers.providers_of(restore.anchor, restore.meta);
        out.extend(providers.map(|to| SyncOut::Send {
            to,
            message: message.clone(),
        }));
    }

    /// Returns true if a swarm can help: the snapshot exceeds one fetch and is identical on all
    /// providers.
    pub(super) fn is_worth_sharing(&self, meta: SnapshotMeta) -> bool {
        let profile = &self.profile;
        let large = meta.items > profile.batch_items || meta.bytes > profile.batch_bytes;
        large && !profile.one_source
    }

    /// Updates the confirmation of the current snapshot, and switches to another one if needed.
    pub(super) fn reconsider(&mut self, out: &mut Vec<SyncOut>) {
        let Some(restore) = self.restore.as_mut() else {
            return;
        };
        let anchor = restore.anchor;
        let judged = self.offers.judge(self.now, self.leader, anchor, |_| true);
        if let Some(choice) = judged.filter(|choice| choice.confirmed && !restore.confirmed) {
            if choice.meta != restore.meta {
                out.push(SyncOut::Mark("session.unconfirmed_digest_was_wrong"));
                return self.begin(choice, out);
            }
            restore.confirmed = true;
            out.push(SyncOut::Mark("session.confirmed_later"));
        }
        let untouched = restore.verified() == 0 && !restore.confirmed;
        let fed = self.can_progress();
        let has_expired = self.has_expired();
        let better = |choice: &Choice| {
            let is_fresh = has_expired && choice.anchor > anchor;
            !fed || (choice.confirmed && (untouched || is_fresh))
        };
        if let Some(choice) = self.best(Some(anchor)).filter(better) {
            out.push(SyncOut::Mark("session.moved_to_another_anchor"));
            self.begin(choice, out);
        }
    }

    /// Returns true if nothing has arrived for so long that the providers have probably dropped the
    /// snapshot. Asking each of them would cost round trips that a brief connection does not have.
    pub(super) fn has_expired(&self) -> bool {
        !self.is_awaited && self.is_stalled()
    }

    fn is_stalled(&self) -> bool {
        let (ttl, timeout) = (self.profile.snapshot_ttl, self.profile.fetch_timeout);
        self.now.since(self.progressed_at) > ttl.max(timeout.saturating_mul(2))
    }

    /// Returns true if the chosen snapshot is complete, or a provider may still deliver parts of
    /// it.
    pub(super) fn can_progress(&self) -> bool {
        let usable = |member| {
            self.sources
                .get(member)
                .is_some_and(|s| s.is_usable(self.now))
        };
        self.restore.as_ref().is_some_and(|restore| {
            let mut providers = self.offers.providers_of(restore.anchor, restore.meta);
            restore.is_complete() || restore.is_waiting() || providers.any(usable)
        })
    }

    /// Assigns fetches. Installs the snapshot once it is complete, and requests a new one if no
    /// provider is left.
    pub(super) fn fetch(&mut self, out: &mut Vec<SyncOut>) {
        let Some(restore) = self.restore.as_mut() else {
            return;
        };
        if restore.is_complete() {
            // The providers need not keep the snapshot for this peer any longer.
            let finished = Message::Holds {
                anchor: restore.anchor,
                digest: restore.meta.digest,
                ranks: vec![(0, restore.meta.items)],
            };
            self.tell_providers(finished, out);
            self.enter(Phase::Installing);
            return out.push(SyncOut::State(StateOp::Install {
                session: self.start.session,
            }));
        }
        restore.announce(self.now, out);
        if matches!(self.own, LocalData::Gathering(_)) {
            return;
        }
        let providers: Vec<Member> = self
            .offers
            .providers_of(restore.anchor, restore.meta)
            .filter(|member| restore.swarm.holds(*member).is_none())
            .chain(restore.swarm.members())
            .collect();
        let takes_writes = self.now < self.writes_until;
        let votes = |member: &Member| self.leader == Some(*member) || self.offers.is_voter(*member);
        let mut busy_voters = providers.clone();
        busy_voters.retain(|member| takes_writes && votes(member));
        let around = ScheduleContext {
            session: self.start.session,
            leader: self.leader,
            providers: &providers,
            me: self.start.me,
            fetch_timeout: self.profile.fetch_timeout,
            has_fragile_link: self.has_fragile_link,
            busy_voters: &busy_voters,
        };
        let next = &mut self.next_fetch;
        restore.schedule(self.now, &around, &mut self.sources, next, out);
        if !self.can_progress() && self.ask_at.is_none() {
            out.push(SyncOut::Mark("session.no_source_remains"));
            self.ask(out);
        }
    }

    /// Asks the leader to authorize the anchors that it has not ruled on.
    pub(super) fn question(&mut self, out: &mut Vec<SyncOut>) {
        let Some(leader) = self.leader else {
            return;
        };
        if matches!(self.phase, Phase::Installing | Phase::Following) {
            return;
        }
        let chosen = self.anchor();
        let retry = self.profile.election_max;
        for anchor in self.offers.questions(self.now, self.term, retry, chosen) {
            out.push(SyncOut::Send {
                to: leader,
                message: Message::Authorize {
                    session: self.start.session,
                    anchor,
                },
            });
        }
    }

    pub(super) fn on_progress(
        &mut self,
        from: Member,
        sample: Sample,
        items: u64,
        bytes: u64,
        out: &mut Vec<SyncOut>,
    ) {
        self.brought |= bytes > 0 || items > 0;
        self.sources.on_answer(from, sample);
        if let Some(source) = self.sources.get_mut(from) {
            source.brought.items = source.brought.items.saturating_add(items);
            source.brought.bytes = source.brought.bytes.saturating_add(bytes);
        }
        if let Some(restore) = &self.restore {
            if restore.swarm.holds(from).is_some() {
                out.push(SyncOut::Mark("session.served_by_a_fellow"));
            }
            out.push(SyncOut::Event(GroupEvent::RestoreProgress {
                session: self.start.session,
                from: from.peer,
                items,
                bytes,
                verified: restore.verified(),
                total: restore.meta.items,
            }));
        }
    }

    pub(super) fn stray(&mut self, mark: &'static str, out: &mut Vec<SyncOut>) {
        self.strays = self.strays.saturating_add(1);
        out.push(SyncOut::Mark(mark));
    }

    pub(super) fn enter(&mut self, phase: Phase) {
        debug_assert!(
            self.phase == phase || STEPS.contains(&(self.phase, phase)),
            "no step from {:?} to {phase:?}",
            self.phase
        );
        #[cfg(test)]
        if self.phase != phase {
            self.taken.push((self.phase, phase));
        }
        self.phase = phase;
    }
}
