//! The catch-up of a lagging peer: the receiving side of InstallSnapshot (Raft, section 7).
//!
//! A catch-up starts in three cases:
//!
//! - The leader reports that it has compacted the entries that this peer needs.
//! - The local log starts after the last applied entry.
//! - The local log continues with commands that this peer cannot run, followed by ones that it can.
//!
//! It ends when the state follows the log again, after an install or because the entries arrived
//! after all. The install is one critical section. Nothing is applied while the state machine
//! installs the snapshot. The log, the configuration and the commit index change in the step that
//! receives its answer.
//!
//! If the leader has compacted the entries after the anchor by then, the next catch-up starts at
//! once and fetches the differences. The rounds become shorter, as in the live migration of a
//! virtual machine.

use std::time::Duration;

use super::{Group, applier::Applier, state_sync::StateSync, view::SessionView};
use crate::{
    cursor::{Cursor, Index},
    entry::{Body, Entry},
    event::GroupEvent,
    id::{Member, PeerId, SessionId},
    limits,
    outbox::Outbox,
    raft::{Raft, local_state::StatePresence},
    random::Purpose,
    state_op::{Restored, StateOp},
    sync::{Arrival, Phase, Route, Session, SessionStart, SnapshotMeta},
    time::{Now, Time},
    wire::Append,
    wire::{BulkChunk, Capabilities, Message},
};

/// A catch-up.
#[derive(Clone, Hash, Debug)]
pub(super) struct CatchUp {
    pub(super) session: Session,
    /// The match index when the catch-up started.
    matched: Index,
    /// The first index of the leader's log, as last reported.
    leader_first: Index,
    /// Whether the entries after an anchor were requested.
    has_staged: bool,
}

/// Staged entries may take one byte for this many of the snapshot.
///
/// On a shared link, a byte of entries costs the same before and after the install. Before it, the
/// byte is wasted if the snapshot expires, and it keeps later writes to a key from replacing
/// earlier ones in a difference.
const STAGED_SHARE: u64 = 16;

impl Group {
    /// Passes a message to the local session. Other kinds of message are ignored.
    pub(super) fn on_session_message(
        &mut self,
        now: Time,
        from: Member,
        message: Message,
        out: &mut Outbox,
    ) {
        let route = self.route_to(from);
        let StateSync {
            session, effects, ..
        } = &mut self.state_sync;
        let Some(CatchUp {
            session: catch_up, ..
        }) = session
        else {
            out.mark("session.answer_without_session");
            return;
        };
        match message {
            Message::SnapshotRefused {
                session,
                retry_after_ms,
                ..
            } => {
                let wait = Duration::from_millis(u64::from(retry_after_ms));
                catch_up.on_refused(now, from, session, wait, effects);
            }
            Message::Offer {
                session,
                anchor,
                items,
                bytes,
                digest,
            } => {
                let meta = SnapshotMeta {
                    items,
                    bytes,
                    digest,
                };
                catch_up.on_routed_offer(now, (from, route), session, (anchor, meta), effects);
                let round_trip = self.presence.round_trips().get(&from.peer).copied();
                catch_up.note_round_trip(from, round_trip.unwrap_or_default());
            }
            Message::Authorized {
                term,
                session,
                anchor,
                good,
                voters,
            } => {
                catch_up.on_authorized(now, from, session, anchor, (term, good, &voters), effects);
            }
            Message::FetchRefused {
                session,
                fetch,
                reason,
            } => {
                catch_up.on_fetch_refused(now, from, (session, fetch), reason, effects);
            }
            _ => {}
        }
    }

    /// Tells the session of a link's first measurement. An offer on a new link arrives before it,
    /// and a window for a provider at no distance would leave a long link idle.
    pub(super) fn on_first_round_trip(&mut self, peer: PeerId, time: Duration) {
        if let Some(CatchUp { session, .. }) = &mut self.state_sync.session
            && let Some(provider) = self
                .presence
                .linked()
                .iter()
                .find(|member| member.peer == peer)
        {
            session.note_round_trip(*provider, time);
        }
    }

    fn route_to(&self, provider: Member) -> Route {
        if self.tunnels.via(provider).is_some() {
            Route::Tunnel
        } else if self.directory.has(provider.peer, Capabilities::SYNC_3) {
            Route::Queries
        } else {
            Route::Fetches
        }
    }

    /// Asks the leader for the entries after `anchor`, unless the catch-up has already lost staged
    /// entries. Its link or its providers are then likely to fail again.
    pub(super) fn stage_from(&mut self, anchor: Cursor, out: &mut Outbox) {
        let (Some(raft), Some(catch_up)) = (&mut self.raft, &mut self.state_sync.session) else {
            return;
        };
        if std::mem::replace(&mut catch_up.has_staged, true) {
            return match raft.staged() {
                Some((staged, _)) if staged == anchor => raft.stage_again(out),
                _ => raft.stop_staging(),
            };
        }
        // A rate limit leaves the link to the entries, and differences need equal encodings.
        let is_free = self.profile.catch_up_rate.is_some() || self.profile.one_source;
        let state_bytes = catch_up
            .session
            .snapshot_meta()
            .map_or(0, |meta| meta.bytes);
        // A difference may be smaller than the staged entries, and each round or restart would
        // stage them again.
        let is_large = state_bytes > limits::APPEND_BYTES as u64;
        if !is_free && is_large && catch_up.session.has_local_data() {
            return raft.stop_staging();
        }
        let share = if is_free {
            self.memory.queued_bytes()
        } else {
            state_bytes / STAGED_SHARE
        };
        let wanted = share.min(limits::STAGED_BYTES as u64 / 2);
        raft.stage_from(anchor, wanted as usize, out);
    }

    /// Returns true if this peer waits for chunks or for delegated entries.
    pub(crate) fn awaits_data(&self) -> bool {
        self.state_sync.session.is_some() || self.raft.as_ref().is_some_and(Raft::has_delegations)
    }

    /// Tells a running catch-up if `append` shows that the group takes writes.
    pub(super) fn note_writes(&mut self, now: Time, append: &Append) {
        let is_write = |entry: &Entry| matches!(entry.body, Body::Command(_) | Body::Named(_));
        if let Some(CatchUp { session, .. }) = &mut self.state_sync.session
            && append.entries.iter().any(is_write)
        {
            session.note_write(now);
        }
    }

    /// Postpones the timeouts of the requests to `peer`, because its data is arriving.
    pub(crate) fn on_arrival(
        &mut self,
        now: Time,
        peer: PeerId,
        arrival: Arrival,
        out: &mut Outbox,
    ) {
        let Some(from) = self
            .presence
            .linked()
            .iter()
            .copied()
            .find(|it| it.peer == peer)
        else {
            return;
        };
        if let Some(CatchUp { session, .. }) = &mut self.state_sync.session {
            session.on_arrival(now, from, arrival);
        }
        if let Some((replay, raft)) = self.state_sync.replay.as_mut().zip(self.raft.as_ref()) {
            replay.on_arrival(now, from);
            raft.report_replay(out);
        }
    }

    /// Passes a chunk to the local session, or to the replay that has asked for it.
    pub(crate) fn on_chunk(&mut self, now: Now, from: Member, chunk: BulkChunk, out: &mut Outbox) {
        let BulkChunk {
            address,
            session,
            fetch,
            anchor,
            chunk,
        } = chunk;
        if self.is_poisoned() {
            return;
        }
        let StateSync {
            session: catch_up,
            replay,
            effects,
            ..
        } = &mut self.state_sync;
        let is_ours = self.history.genesis() == Some(address.genesis);
        let replay = (replay.as_mut()).filter(|replay| is_ours && replay.id() == session);
        if let Some((replay, raft)) = replay.zip(self.raft.as_mut()) {
            replay.on_piece(now.time, (from, fetch), &chunk, raft, effects, out);
        } else if let Some(catch_up) = catch_up.as_mut().filter(|_| is_ours) {
            (catch_up.session).on_chunk(now.time, from, (session, fetch, anchor), chunk, effects);
        } else {
            out.mark("session.answer_without_session");
        }
        self.follow_up(now, out);
    }

    /// The second half of the install: the log, the configuration and the commit index follow the
    /// state in one step.
    pub(super) fn on_installed(
        &mut self,
        now: Now,
        session: SessionId,
        restored: Option<Box<Restored>>,
        out: &mut Outbox,
    ) {
        let StateSync {
            session: catch_up,
            effects,
            ..
        } = &mut self.state_sync;
        let (mut meta, mut swarm) = (None, Vec::new());
        if let Some(catch_up) = catch_up.as_mut().filter(|c| c.session.id() == session) {
            (meta, swarm) = (catch_up.session.snapshot_meta(), catch_up.session.fellows());
            catch_up
                .session
                .on_installed(now.time, restored.as_deref(), effects);
        }
        let (Some(restored), Some(raft)) = (restored, &mut self.raft) else {
            return;
        };
        raft.install_snapshot(restored.anchor, restored.configuration.clone(), out);
        let acked_by = now.time.after(raft.profile().election_max);
        self.state_sync.last_install = (acked_by, raft.log().last().index);
        self.on_checkpoint_durable(now, restored.anchor, out);
        if let Some(meta) = meta {
            self.on_restored_digest(restored.anchor, meta.digest, out);
        }
        let StateSync {
            provider, effects, ..
        } = &mut self.state_sync;
        provider.keep_for(now.time, restored.anchor, swarm, effects);
        self.stand_at(now, *restored, out);
    }

    /// Updates the applier, Raft and the history status after a snapshot or checkpoint has replaced
    /// the state.
    pub(super) fn stand_at(&mut self, now: Now, restored: Restored, out: &mut Outbox) {
        let Some(raft) = &mut self.raft else { return };
        let Restored {
            anchor,
            fate,
            version,
            items,
            bytes,
            ..
        } = restored;
        self.applier.installed(anchor, version, items, bytes);
        raft.note_version(anchor.index, version, out);
        if anchor.index < raft.readable_base().index {
            // The log starts after this anchor, so a newer snapshot is needed.
            out.mark("install.below_the_log");
            self.state_sync.session = None;
        }
        raft.passed_over(anchor, out);
        self.history.forget_markers(anchor.index);
        self.on_history_status(now, fate, out);
    }

    /// Starts, advances or ends the catch-up according to Raft's state.
    pub(super) fn follow_sync(&mut self, now: Now, out: &mut Outbox) {
        let awaits_checkpoint = self.awaits_checkpoint();
        let (diverged, outvoted) = (self.is_diverged(), self.is_outvoted());
        let Some(raft) = &mut self.raft else { return };
        raft.note_divergence(diverged);
        let leads = raft.is_leader();
        match (self.state_sync.was_leader, leads) {
            (true, false) => self.state_sync.requests.on_leadership_lost(),
            (false, true) => self.state_sync.requests.on_leadership(now.time),
            _ => {}
        }
        self.state_sync.was_leader = leads;
        self.applier.look_ahead(raft);
        // The log cannot advance the local state if the state is outvoted, the log starts too late,
        // or the next commands have an unsupported version.
        let begins_late = outvoted
            || self.applier.handed().index < raft.readable_base().index
            || self.applier.is_passed_over();
        let reads_evicted = self.applier.handed().index < raft.log().base().index;
        // A peer that is loading a checkpoint has no state either. It may wait for ever, for
        // example if a newer binary wrote the checkpoint.
        let presence = if begins_late && !awaits_checkpoint {
            StatePresence::Lost
        } else if awaits_checkpoint || reads_evicted || self.state_sync.divergence.contradicted {
            StatePresence::Uncertain
        } else {
            StatePresence::Present
        };
        raft.note_presence(now.time, presence);
        // A second restore would displace the replay. A leader that wants one repeats `Behind`, and
        // a leader that has sent or delegated further entries knows of the install.
        let (acked_by, installed) = self.state_sync.last_install;
        let has_resumed = raft.log().last().index > installed || self.state_sync.replay.is_some();
        let is_just_installed = now.time < acked_by && !has_resumed;
        let next = raft.log().last().index.next();
        // The restore fetches what the state lacks, so the state first gets all that the log has.
        if raft.is_behind() {
            let applied = self.state_sync.was_applied.take().into_iter().flatten();
            applied.for_each(|cursor| raft.commit_applied(cursor));
        }
        let can_apply = !(begins_late || diverged || self.applier.is_stuck());
        let is_applying = can_apply && self.applier.handed().index < raft.commit();
        let waits = self.state_sync.session.is_none() && (awaits_checkpoint || is_applying);
        let behind = if waits { None } else { raft.take_behind() };
        if let Some(behind) = behind.filter(|behind| !is_just_installed || behind.first > next) {
            self.on_behind(now, behind.first, out);
        } else if begins_late && !awaits_checkpoint && !leads {
            // The restored snapshot may predate the upgrade that this binary needs.
            let ended = |one: &CatchUp| one.session.phase() == Phase::Following;
            if self.state_sync.session.as_ref().is_none_or(ended) {
                self.start_session(now);
            }
        } else if let Some(catch_up) = &self.state_sync.session
            && catch_up.session.phase() == Phase::Following
            && raft.log().last().index.next() < catch_up.leader_first
            && !leads
        {
            // The leader would say so again, but only after several heartbeats.
            out.mark("install.tail_gone");
            self.start_session(now);
        }
        self.follow_session(now, out);
        self.carry_out(out);
    }

    /// Handles the leader's report that it has compacted entries that this peer needs.
    fn on_behind(&mut self, now: Now, first: Index, out: &mut Outbox) {
        let (Some(raft), Some(catch_up)) = (&mut self.raft, &mut self.state_sync.session) else {
            return self.start_session(now);
        };
        let session = &mut catch_up.session;
        let was_first = std::mem::replace(&mut catch_up.leader_first, first);
        match (session.phase(), session.anchor()) {
            (Phase::Following, _) => self.start_session(now),
            // Raft itself has dropped the staged entries, and the leader has said nothing.
            _ if first == Index(u64::MAX) => catch_up.leader_first = was_first,
            (_, Some(anchor)) if first <= anchor.index.next() => raft.stage_again(out),
            (_, Some(anchor)) if was_first <= anchor.index.next() => {
                session.on_staging_lost(now.time, &mut self.state_sync.effects);
            }
            _ => {}
        }
    }

    fn start_session(&mut self, now: Now) {
        let (Some(raft), Some(genesis)) = (&self.raft, self.history.genesis()) else {
            return;
        };
        // A snapshot from before the log's base would leave a gap, so it is useless.
        let (base, applied) = (raft.log().base(), self.applier.applied);
        let have = if applied.index < base.index {
            Cursor::new(base.term, base.index.previous())
        } else {
            applied
        };
        let start = SessionStart {
            session: SessionId(self.random.draw(Purpose::Session)),
            genesis,
            me: self.me,
            have,
            leader: raft.leader(),
            term: raft.hard_state().term,
        };
        let effects = &mut self.state_sync.effects;
        let mut session = Session::new(now.time, start, raft.profile(), effects);
        session.plant(self.planted);
        self.state_sync.replay = None;
        session.limit_size(self.memory.snapshot_bytes());
        self.state_sync.session = Some(CatchUp {
            session,
            matched: raft.matched(),
            leader_first: Index(0),
            has_staged: false,
        });
    }

    /// Tells the session of the current leader, and ends the session once this peer has caught up.
    fn follow_session(&mut self, now: Now, out: &mut Outbox) {
        let (
            Some(raft),
            Some(CatchUp {
                session, matched, ..
            }),
        ) = (&self.raft, &mut self.state_sync.session)
        else {
            return;
        };
        session.on_leader(
            now.time,
            raft.leader(),
            raft.hard_state().term,
            &mut self.state_sync.effects,
        );
        let followed =
            is_followed(raft, &self.applier) && self.state_sync.divergence.doubt.is_none();
        // Entries that were on their way must not end a restore, or it would start again after each
        // of them. A released leader sends such entries even after `Behind`.
        let needed = session.anchor().map_or(Index(0), |it| it.index);
        match session.phase() {
            Phase::Following if followed => {
                let session = session.id();
                let applied = self.applier.applied;
                out.event(GroupEvent::CaughtUp { session, applied });
                self.state_sync.session = None;
            }
            Phase::Asking | Phase::Choosing | Phase::Fetching
                if followed && raft.matched() > *matched && raft.matched() >= needed =>
            {
                out.mark("session.overtaken_by_replay");
                if let Some(CatchUp { session, .. }) = self.state_sync.session.take() {
                    let (id, applied) = (session.id(), self.applier.applied);
                    session.abandon(&mut self.state_sync.effects);
                    out.event(GroupEvent::CaughtUp {
                        session: id,
                        applied,
                    });
                }
                if let Some(raft) = &mut self.raft {
                    raft.stop_staging();
                }
            }
            _ => {}
        }
    }

    /// Installs the restored snapshot, unless the state has reached its anchor meanwhile.
    pub(super) fn install(&mut self, session: SessionId, out: &mut Outbox) {
        let handed = self.applier.handed().index;
        let Some(CatchUp {
            session: catch_up, ..
        }) = &self.state_sync.session
        else {
            return;
        };
        if catch_up
            .anchor()
            .is_some_and(|anchor| anchor.index > handed)
        {
            out.state.push(StateOp::Install { session });
            return;
        }
        out.mark("install.state_is_ahead");
        if let Some(CatchUp { session, .. }) = self.state_sync.session.take() {
            session.abandon(&mut self.state_sync.effects);
        }
        if let Some(raft) = &mut self.raft {
            raft.stop_staging();
        }
    }

    /// Returns the status of the current catch-up, if any.
    pub(super) fn session_view(&self) -> Option<SessionView> {
        let CatchUp { session, .. } = self.state_sync.session.as_ref()?;
        let progress = session.progress();
        Some(SessionView {
            session: session.id(),
            anchor: progress.anchor,
            verified: progress.verified,
            total: progress.total,
            staged: self
                .raft
                .as_ref()
                .and_then(Raft::staged)
                .map_or(0, |(_, staged)| staged),
        })
    }
}

/// Returns true if the local state has caught up with the leader's log.
///
/// A stuck applier counts as caught up, unless a later snapshot could get it further.
fn is_followed(raft: &Raft, applier: &Applier) -> bool {
    let stays = applier.is_stuck() && !applier.is_passed_over();
    raft.leader().is_some()
        && raft.matched() >= raft.commit()
        && (applier.applied.index >= raft.commit() || stays)
        && raft.commit() > Index(0)
}
