//! The glue between state sync ([`crate::sync`]), Raft and the state machine of one group.
//!
//! The request queue, the provider and the session know nothing of each other. This module passes
//! events to them, and turns their outputs into messages, state operations and proposals.

use super::{
    Group, catch_up::CatchUp, digest_comparison::DigestComparison, divergence::Divergence,
};
use crate::{
    canary::Canary,
    cursor::{Cursor, Index},
    entry::{Body, Marker, Requester},
    event::{GroupEvent, Refusal},
    id::{Digest, Member, SessionId},
    membership::Outrun,
    outbox::{Chunk, Outbox},
    profile::GroupProfile,
    selection::Selection,
    state_op::{StateDone, StateOp},
    sync::{
        EntryProvider, FetchRequest, Leading, MarkerApplied, Phase, Provider, Replay, Requests,
        Session, SyncOut, authorize, pass_on, refuse_request,
    },
    time::{Now, Time},
    wire::{Address, Capabilities, Message, SyncMessage},
};

/// The state sync components of one group.
#[derive(Clone, Hash, Debug)]
pub(crate) struct StateSync {
    pub(super) requests: Requests,
    pub(super) provider: Provider,
    pub(super) session: Option<CatchUp>,
    pub(super) replay: Option<Replay>,
    pub(super) entry_provider: EntryProvider,
    /// Entries that an earlier process has applied.
    pub(super) was_applied: Option<[Cursor; 2]>,
    pub(super) divergence: Divergence,
    pub(super) comparison: DigestComparison,
    /// The commit index at which this peer started. No requester waits for an older marker any
    /// more.
    started_commit: Index,
    pub(super) was_leader: bool,
    /// Until when a `Behind` may predate the ack of the latest install, and the log's end then.
    pub(super) last_install: (Time, Index),
    /// Whether this peer holds a members' secret that its admission policy does not name yet.
    has_stale_policy: bool,
    /// The components' outputs, until the group turns them into its own effects.
    pub(super) effects: Vec<SyncOut>,
}

impl StateSync {
    pub(crate) fn new(profile: &GroupProfile) -> Self {
        Self {
            requests: Requests::new(profile),
            provider: Provider::new(profile),
            session: None,
            replay: None,
            entry_provider: EntryProvider::new(profile),
            was_applied: None,
            divergence: Divergence::default(),
            comparison: DigestComparison::default(),
            started_commit: Index(0),
            was_leader: false,
            last_install: (Time(0), Index(0)),
            has_stale_policy: false,
            effects: Vec::new(),
        }
    }

    /// Records the commit index at which this peer started.
    pub(crate) fn started_at(&mut self, commit: Index) {
        self.started_commit = commit;
    }

    /// Returns the earliest deadline of the components. The request queue counts only on the
    /// leader.
    pub(crate) fn deadline(&self, leads: bool) -> Time {
        let leads = leads && !self.requests.is_idle();
        if self.session.is_none() && !leads && self.provider.is_idle() {
            return self.divergence.ask_at.unwrap_or(Time::NEVER);
        }
        let session = self
            .session
            .as_ref()
            .and_then(|catch_up| catch_up.session.deadline());
        let requests = leads.then(|| self.requests.deadline()).flatten();
        [
            session,
            requests,
            self.provider.deadline(),
            self.divergence.ask_at,
        ]
        .into_iter()
        .flatten()
        .min()
        .unwrap_or(Time::NEVER)
    }

    /// Returns the earliest deadline of the own replay, and of those that this peer serves.
    pub(crate) fn replay_deadline(&self) -> Time {
        let own = self.replay.as_ref().map_or(Time::NEVER, Replay::deadline);
        own.min(self.entry_provider.deadline())
    }

    /// Returns true while the state installs a restored snapshot.
    pub(crate) fn is_installing(&self) -> bool {
        self.phase() == Some(Phase::Installing)
    }

    /// Returns true if a local session is going to replace the state.
    pub(super) fn is_restoring(&self) -> bool {
        self.phase().is_some_and(|phase| phase != Phase::Following)
    }

    /// Returns the index of the oldest live snapshot that a log after `base` continues.
    pub(crate) fn oldest_anchor(&self, base: Index) -> Option<Index> {
        let indexes = self.provider.anchors().map(|anchor| anchor.index);
        indexes.filter(|index| *index >= base).min()
    }

    /// Returns the index after which a live snapshot or a replay needs a log that starts after
    /// `base`. A replay that is further back will reach the base.
    pub(super) fn served_after(&self, base: Index) -> Option<Index> {
        let replayed = self.entry_provider.needed_after();
        let pins = [self.oldest_anchor(base), replayed.map(|it| it.max(base))];
        pins.into_iter().flatten().min()
    }

    /// Returns the anchors of the live snapshots.
    pub(crate) fn anchors(&self) -> impl ExactSizeIterator<Item = Cursor> {
        self.provider.anchors()
    }

    /// Drops all snapshots, so that none is served any more.
    pub(super) fn forget_snapshots(&mut self) {
        for anchor in self.provider.anchors().collect::<Vec<_>>() {
            self.provider.forget(anchor, &mut self.effects);
        }
    }

    fn on_fetch(&mut self, now: Time, request: FetchRequest) {
        let session = self.session.as_ref().map(|catch_up| &catch_up.session);
        // A restoring peer applies no revocation, so it cannot tell which peer has been revoked.
        let session = session.filter(|it| it.phase() == Phase::Fetching && !self.has_stale_policy);
        let restoring = session.and_then(|it| Some((it.anchor()?, it.snapshot_meta()?.items)));
        self.provider.note_restoring(restoring);
        self.provider.on_fetch(now, request, &mut self.effects);
    }

    fn phase(&self) -> Option<Phase> {
        self.session
            .as_ref()
            .map(|catch_up| catch_up.session.phase())
    }
}

impl Group {
    /// Records whether this peer may have missed a revocation.
    pub(crate) fn set_stale_policy(&mut self, is_stale: bool) {
        self.state_sync.has_stale_policy = is_stale;
    }

    /// Handles a state sync message that is not a response to the local session.
    pub(super) fn on_sync_message(
        &mut self,
        now: Now,
        from: Member,
        message: Message,
        out: &mut Outbox,
    ) {
        match message {
            Message::SnapshotRequest {
                member,
                session,
                have,
            } => {
                self.on_snapshot_request(
                    from,
                    Requester {
                        member,
                        session,
                        have,
                    },
                );
                self.share_snapshots(now.time, out);
            }
            Message::Authorize { session, anchor } => self.on_authorize(from, session, anchor),
            Message::Digests {
                anchor,
                stated,
                asks,
            } => self.on_digests(from, anchor, stated, asks, out),
            Message::Holds {
                anchor,
                digest,
                ranks,
            } => {
                self.on_holds(now.time, from, (anchor, digest), &ranks);
            }
            Message::Fetch {
                session,
                fetch,
                anchor,
                part,
                max_items,
                max_bytes,
            } => {
                let request = FetchRequest {
                    from,
                    session,
                    fetch,
                    anchor,
                    part,
                    max_items,
                    max_bytes,
                };
                self.state_sync.on_fetch(now.time, request);
            }
            _ => return,
        }
        self.carry_out(out);
    }

    fn on_holds(&mut self, now: Time, from: Member, of: (Cursor, Digest), ranks: &[(u64, u64)]) {
        let StateSync {
            provider,
            session,
            effects,
            ..
        } = &mut self.state_sync;
        provider.on_holds(now, from, of, ranks, effects);
        if let Some(CatchUp { session, .. }) = session {
            session.on_holds(now, from, of, ranks, effects);
            let round_trip = self.presence.round_trips().get(&from.peer).copied();
            session.note_round_trip(from, round_trip.unwrap_or_default());
        }
    }

    /// Handles an extension message about a catch-up.
    pub(crate) fn on_sync_extension(
        &mut self,
        now: Now,
        from: Member,
        address: Address,
        message: SyncMessage,
        out: &mut Outbox,
    ) {
        let is_ours = self.history.genesis() == Some(address.genesis) && !self.is_poisoned();
        let Some(raft) = self.raft.as_mut().filter(|_| is_ours) else {
            return;
        };
        let StateSync {
            provider, effects, ..
        } = &mut self.state_sync;
        match message {
            SyncMessage::Delegate(..) | SyncMessage::FetchPiece { .. } | SyncMessage::Replaying => {
                return self.on_replay_message(now, from, message, out);
            }
            SyncMessage::Share {
                anchor,
                member,
                session,
            } if raft.leader() == Some(from) => {
                provider.share(now.time, anchor, (member, session), None, effects);
            }
            SyncMessage::Share { .. } => {}
            SyncMessage::Cancel { session, fetch } => provider.cancel(from, session, fetch),
            SyncMessage::Lag {
                after,
                upto,
                outrun,
            } => {
                let outrun = outrun.map(|(written, received)| Outrun { written, received });
                raft.on_lag(from, after..upto, outrun, out);
            }
            SyncMessage::Select {
                session,
                fetch,
                anchor,
                query,
                runs,
                max_bytes,
            } => {
                let selection = Selection::from_runs(query, &runs);
                let request = FetchRequest {
                    from,
                    session,
                    fetch,
                    anchor,
                    part: selection.part(),
                    max_items: selection.count(),
                    max_bytes,
                };
                provider.on_query(now.time, request, selection, effects);
            }
            SyncMessage::Written { upto, bytes } => raft.on_written(from, upto, bytes, out),
        }
        self.carry_out(out);
    }

    /// Handles a request for a marker, or forwards it to the leader.
    pub(super) fn on_snapshot_request(&mut self, from: Member, requester: Requester) {
        if self.refuse_unreadable(requester) {
            return;
        }
        let Some(raft) = &self.raft else { return };
        let StateSync {
            requests, effects, ..
        } = &mut self.state_sync;
        let vouched = from == requester.member || raft.configuration().1.contains(from);
        if !vouched {
            effects.push(SyncOut::Mark("requests.nobody_vouches"));
        } else if raft.is_leader() {
            requests.on_request(requester, effects);
        } else {
            pass_on(from, requester, raft.leader(), &self.profile, effects);
        }
    }

    /// On the leader: refuses a request if the requester's release cannot read the snapshot. That
    /// release would take every chunk for a provider's lie. Returns true if it has refused.
    fn refuse_unreadable(&mut self, requester: Requester) -> bool {
        let (version, peer) = (self.applier.version(), requester.member.peer);
        let leads = self.raft.as_ref().is_some_and(|raft| raft.is_leader());
        let is_tree_2 = (self.directory.own.tree_2_version).is_some_and(|first| version >= first);
        let contact = self.directory.others.get_mut(&peer);
        let contact = contact.filter(|it| !it.capabilities.contains(Capabilities::TREE_2));
        let Some(contact) = contact.filter(|_| leads && is_tree_2) else {
            return false;
        };
        let effects = &mut self.state_sync.effects;
        if !std::mem::replace(&mut contact.was_refused, true) {
            effects.push(SyncOut::Event(GroupEvent::SnapshotWithheld {
                peer,
                version,
            }));
        }
        // The released reasons have none for this case, and a session ignores the reason.
        let (to, wait) = (requester.member, self.profile.request_timeout);
        refuse_request(to, requester.session, Refusal::Busy, wait, effects);
        true
    }

    fn on_authorize(&mut self, from: Member, session: SessionId, anchor: Cursor) {
        let Some(raft) = self.raft.as_ref().filter(|raft| raft.is_leader()) else {
            return;
        };
        let voters = raft.configuration().1.all_voters();
        let leading = Leading {
            term: raft.hard_state().term,
            voters: &voters,
        };
        authorize(
            from,
            (session, anchor),
            raft.stored_term_at(anchor.index),
            raft.commit(),
            leading,
            &mut self.state_sync.effects,
        );
    }

    /// Returns the running session if it has this id, and the queue for its outputs.
    fn session_of(&mut self, id: SessionId) -> Option<(&mut Session, &mut Vec<SyncOut>)> {
        let StateSync {
            session, effects, ..
        } = &mut self.state_sync;
        let catch_up = session.as_mut().filter(|c| c.session.id() == id)?;
        Some((&mut catch_up.session, effects))
    }

    /// Handles a reply of the state that concerns snapshots.
    pub(super) fn on_sync_done(&mut self, now: Now, done: StateDone, out: &mut Outbox) {
        if self.on_comparison_done(&done, out) {
            return;
        }
        let time = now.time;
        let StateSync {
            provider, effects, ..
        } = &mut self.state_sync;
        match done {
            StateDone::Cut {
                anchor,
                items,
                bytes,
            } => provider.on_cut(anchor, items, bytes, effects),
            StateDone::NotCut { anchor } => provider.forget(anchor, effects),
            StateDone::Hashed { anchor, digest } => self.on_hashed(time, anchor, digest, out),
            StateDone::Read { fetch, chunk, .. } => provider.on_read(time, fetch, chunk, effects),
            StateDone::Weighed { anchor, pinned } => {
                provider.on_weighed(time, anchor, pinned, effects)
            }
            StateDone::Swept { more } => provider.on_swept(more, effects),
            StateDone::Verified {
                session,
                fetch,
                verdict,
            } => {
                if let Some((session, effects)) = self.session_of(session) {
                    session.on_verified(time, fetch, verdict, effects);
                }
            }
            StateDone::Gathered { session, more, any } => {
                if let Some((session, effects)) = self.session_of(session) {
                    session.on_gathered(time, more, any, effects);
                }
            }
            StateDone::Installed { session, restored } => {
                self.on_installed(now, session, restored, out);
            }
            StateDone::Applied { .. }
            | StateDone::Begun { .. }
            | StateDone::Checkpointed { .. }
            | StateDone::Failed { .. }
            | StateDone::Recalled { .. } => {}
        }
        self.carry_out(out);
    }

    fn on_hashed(&mut self, time: Time, anchor: Cursor, digest: Option<Digest>, out: &mut Outbox) {
        let voters = self.leading_voters();
        let leading = voters.as_ref().map(|(term, voters)| Leading {
            term: *term,
            voters,
        });
        let StateSync {
            provider, effects, ..
        } = &mut self.state_sync;
        provider.on_hashed(time, anchor, digest, leading, effects);
        if let Some(digest) = digest {
            self.on_own_digest(anchor, digest, out);
        }
    }

    pub(super) fn leading_voters(&self) -> Option<(crate::cursor::Term, Vec<Member>)> {
        let raft = self.raft.as_ref().filter(|raft| raft.is_leader())?;
        Some((raft.hard_state().term, raft.configuration().1.all_voters()))
    }

    /// Handles a peer that has become reachable over a new route.
    pub(super) fn on_source_up(&mut self, now: Now, member: Member, out: &mut Outbox) {
        let voters = self.leading_voters();
        let leading = voters.as_ref().map(|(term, voters)| Leading {
            term: *term,
            voters,
        });
        let StateSync {
            session,
            provider,
            effects,
            ..
        } = &mut self.state_sync;
        provider.on_peer_up(member, leading, effects);
        if let Some(catch_up) = session {
            catch_up.session.on_peer_up(now.time, member, effects);
        }
        self.carry_out(out);
    }

    /// Handles a peer that has become unreachable.
    pub(super) fn on_source_gone(&mut self, now: Now, member: Member, out: &mut Outbox) {
        let StateSync {
            session,
            provider,
            effects,
            ..
        } = &mut self.state_sync;
        provider.on_peer_down(member.peer);
        if let Some(catch_up) = session {
            catch_up.session.on_peer_down(now.time, member, effects);
        }
        self.carry_out(out);
    }

    /// Runs the state sync timers that are due.
    pub(super) fn tick_sync(&mut self, now: Now, out: &mut Outbox) {
        let voters = self.leading_voters();
        let offers = !self.state_sync.is_installing() && !self.is_diverged();
        let handed = offers.then(|| self.applier.handed());
        let StateSync {
            requests,
            provider,
            session,
            effects,
            ..
        } = &mut self.state_sync;
        provider.tick(now.time, effects);
        if let Some(raft) = &self.raft {
            requests.set_commit_timeout(raft.profile().election_max);
        }
        if let Some((term, voters)) = &voters {
            let leading = Leading {
                term: *term,
                voters,
            };
            requests.tick(now, handed, leading, provider, effects);
        }
        if let Some(catch_up) = session {
            catch_up.session.tick(now.time, effects);
        }
        self.carry_out(out);
    }

    /// Cuts a snapshot at a marker that was just handed to the state.
    pub(super) fn on_marker(
        &mut self,
        now: Now,
        anchor: Cursor,
        marker: &Marker,
        out: &mut Outbox,
    ) {
        if marker.requesters.is_empty() {
            return self.on_comparison_marker(anchor, out);
        }
        // A marker from the disk may have any age, and the commit index at a start does not cover
        // it. A requester that still waits asks again.
        self.history.note_markers(now.time, out.markers.drain(..));
        let Some(mut appended_at) = self.history.marker_time(anchor.index) else {
            return out.mark("provider.marker_from_before");
        };
        if self.planted.has(Canary::TtlByWallClock) {
            let millis = now.wall.0.abs_diff(marker.requested_at.0);
            appended_at = Time(now.time.0.saturating_sub(millis.saturating_mul(1_000_000)));
        }
        let me = self.me;
        let StateSync {
            requests,
            provider,
            effects,
            started_commit,
            was_leader,
            ..
        } = &mut self.state_sync;
        requests.on_applied(marker);
        let started_commit = *started_commit;
        let applied = MarkerApplied {
            anchor,
            marker,
            me,
            started_commit,
            appended_at,
        };
        let has_room = provider.on_marker_applied(now.time, &applied, effects);
        if !has_room && *was_leader {
            requests.refuse(marker, effects);
        }
        self.share_snapshots(now.time, out);
        self.carry_out(out);
    }

    /// Turns the components' outputs into the group's effects. Usually there are none.
    #[inline]
    pub(super) fn carry_out(&mut self, out: &mut Outbox) {
        if !self.state_sync.effects.is_empty() {
            self.carry_out_effects(out);
        }
    }

    fn carry_out_effects(&mut self, out: &mut Outbox) {
        for output in std::mem::take(&mut self.state_sync.effects) {
            match output {
                SyncOut::State(StateOp::Install { session }) => self.install(session, out),
                SyncOut::State(op) => {
                    match op {
                        StateOp::Cut { anchor } => self.state_sync.comparison.note_cut(anchor),
                        StateOp::Forget { anchor } => {
                            self.state_sync.comparison.note_forgotten(anchor);
                        }
                        _ => {}
                    }
                    out.state.push(op);
                }
                SyncOut::Send { to, message } => out.send(to, message),
                SyncOut::Announce(message) => {
                    for peer in self.presence.linked() {
                        out.send(*peer, message.clone());
                    }
                }
                SyncOut::Chunk {
                    to,
                    session,
                    fetch,
                    anchor,
                    chunk,
                } => {
                    out.chunks.push(Chunk {
                        to,
                        session,
                        fetch,
                        anchor,
                        chunk,
                    });
                }
                SyncOut::Event(event) => self.report_sync_event(event, out),
                SyncOut::Mark(mark) => out.mark(mark),
                SyncOut::Propose(marker) => self.propose_marker(marker, out),
                SyncOut::StageFrom(anchor) => self.stage_from(anchor, out),
                SyncOut::Replay { to, after } => {
                    if let Some(raft) = &mut self.raft {
                        raft.replay(to, after, out);
                    }
                }
            }
        }
        if let Some(CatchUp { session, .. }) = &mut self.state_sync.session {
            out.sync_messages.extend(session.take_queries());
            let (cancelled, session) = (session.take_cancelled(), session.id());
            let cancel = |(to, fetch)| (to, SyncMessage::Cancel { session, fetch });
            out.sync_messages.extend(cancelled.into_iter().map(cancel));
        }
        if !self.state_sync.effects.is_empty() {
            self.carry_out(out);
        }
    }

    fn report_sync_event(&mut self, event: GroupEvent, out: &mut Outbox) {
        if let (GroupEvent::RestoreProgress { bytes, .. }, Some(raft)) = (&event, &mut self.raft) {
            raft.note_chunk(*bytes);
        }
        out.event(event);
    }

    fn propose_marker(&mut self, marker: Marker, out: &mut Outbox) {
        let body = Body::Marker(Box::new(marker.clone()));
        let proposed = self.raft.as_mut().and_then(|raft| raft.propose(body, out));
        if proposed.is_none() {
            let StateSync {
                requests, effects, ..
            } = &mut self.state_sync;
            requests.on_unproposable(&marker, effects);
        }
    }
}
