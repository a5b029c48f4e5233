//! The voters' judgement of their leader, and the replacement of a slow one.
//!
//! A leader with a thin link or a starved CPU still sends heartbeats, so no election timer expires.
//! Slow writes alone prove nothing either, because the load may be too high for any leader. A voter
//! therefore measures:
//!
//! 1. *Suspicion.* The voter's forwarded writes wait for over [`LATE`], or the leader or a learner
//!    says that its writes do.
//! 2. *Probe.* Once that has lasted, the voter sends the same [padding](probe) to the leader and to
//!    the other voters, at several times the rate at which the leader has delivered entries.
//! 3. *Takeover.* If a quorum echoes the padding and the leader does not, the voter campaigns
//!    without a pre-vote. No step waits for the leader.
//!
//! With slow disks, the leader echoes too. With equally thin links, nobody does. Probes back off in
//! both cases, and so do repeated takeovers.
//!
//! The slow leader usually has the longest log, so the voters refuse its pre-votes for a moment.
//! An election at any time is safe, so none of this affects safety.
//!
//! Rejected alternative: a slow leader transfers leadership, to see whether that helps. Every burst
//! on thin links would cause an election, and the target would first need the leader's backlog.

mod probe;

use std::time::Duration;

use self::probe::Probe;
use super::{Raft, judgement::LATE, role::Cause};
use crate::{
    canary::Bug,
    cursor::Term,
    event::Role,
    id::{Member, PeerId},
    invariant::{Checked, ensure},
    outbox::Outbox,
    time::Time,
    wire::{Capabilities, Padding, PlacementMessage},
};

/// The interval at which a leader or a learner repeats that its writes wait.
const NOTICE_INTERVAL: Duration = Duration::from_millis(250);

/// The time without a slow write that ends a suspicion.
const RELIEF: Duration = Duration::from_secs(3);

/// The longest pause between two probes.
const MAX_BACKOFF: Duration = Duration::from_secs(32);

/// How long a slow leader is reported, and is passed over for the leadership.
const REMEMBERED: Duration = Duration::from_secs(600);

/// The election timeouts for which a slow leader gets no pre-vote.
const BARRED_TIMEOUTS: u32 = 4;

/// This peer's evidence against its leaders.
#[derive(Clone, Hash, Debug, Default)]
pub(super) struct Takeover {
    /// The number of a forwarded write that has no outcome yet, and since when.
    forwarded: Option<(u64, Time)>,
    suspicion: Option<Suspicion>,
    probe: Option<Probe>,
    next_probe_at: Time,
    backoff: Duration,
    /// The earliest time of this peer's next notice.
    next_notice_at: Time,
    deposed: Option<Deposed>,
    late_entries: Option<LateEntries>,
}

/// The entries of a former leader that have arrived after the end of its term.
#[derive(Clone, Copy, Hash, Debug)]
struct LateEntries {
    leader: PeerId,
    term: Term,
    first_at: Time,
    last_at: Time,
}

/// A period in which writes have been slow under one leader.
#[derive(Clone, Copy, Hash, Debug)]
struct Suspicion {
    leader: Member,
    since: Time,
    last_seen: Time,
    /// The bytes of entries that have arrived in this period.
    received: u64,
}

/// The latest takeover.
#[derive(Clone, Copy, Hash, Debug)]
struct Deposed {
    leader: PeerId,
    term: Term,
    at: Time,
    /// The number of takeovers in a row that were still remembered at the next one.
    repeats: u32,
}

impl Takeover {
    /// Returns when [`Raft::tick_takeover`] is due.
    pub(super) fn deadline(&self) -> Time {
        let forgotten = self.deposed.map(|deposed| deposed.at.after(REMEMBERED));
        let probe = self.probe.as_ref().map_or(Time::NEVER, Probe::deadline);
        probe.min(forgotten.unwrap_or(Time::NEVER))
    }

    #[inline]
    pub(super) fn note_entries(&mut self, bytes: usize) {
        if let Some(suspicion) = &mut self.suspicion {
            suspicion.received = suspicion.received.saturating_add(bytes as u64);
        }
    }

    pub(super) fn check_invariants(&self) -> Checked {
        ensure(
            (self.probe.as_ref()).is_none_or(|probe| probe.end() <= self.next_probe_at),
            "no probe starts before the last one has ended",
        )
    }

    fn current_suspicion(&self, now: Time) -> Option<Suspicion> {
        (self.suspicion).filter(|suspicion| now.since(suspicion.last_seen) < RELIEF)
    }
}

impl Raft {
    /// Returns the peer that has recently lost the leadership because it was too slow.
    pub(crate) fn deposed(&self) -> Option<PeerId> {
        self.takeover.deposed.map(|deposed| deposed.leader)
    }

    /// As [`Self::deposed`], but only while the election after the takeover may still run.
    pub(super) fn just_deposed(&self, now: Time) -> Option<PeerId> {
        let deposed = self.takeover.deposed?;
        let barred = self.profile.election_max.saturating_mul(BARRED_TIMEOUTS);
        (now.since(deposed.at) < barred).then_some(deposed.leader)
    }

    /// Returns true if another voter should lead rather than `member`.
    pub(super) fn is_poor_leader(&self, member: Member) -> bool {
        self.deposed() == Some(member.peer) || self.disk_fault(member).is_some()
    }

    /// Records entries that `leader` has sent in `term`, which has ended.
    pub(super) fn note_late_entries(&mut self, now: Time, leader: PeerId, term: Term) {
        let earlier = self
            .takeover
            .late_entries
            .filter(|earlier| earlier.term == term);
        self.takeover.late_entries = Some(LateEntries {
            leader,
            term,
            first_at: earlier.map_or(now, |earlier| earlier.first_at),
            last_at: now,
        });
    }

    /// Returns true if the entries of `member` have recently gone on arriving long after its term.
    /// A thin link that also delays heartbeats causes an ordinary election before any probe.
    pub(super) fn has_left_backlog(&self, now: Time, member: Member) -> bool {
        self.takeover.late_entries.is_some_and(|late| {
            late.leader == member.peer
                && late.last_at.since(late.first_at) > LATE
                && now.since(late.last_at) < REMEMBERED
        })
    }

    /// On the leader, at each heartbeat: tells the voters if its commits wait for them.
    pub(super) fn report_slow_commits(&mut self, now: Time, out: &mut Outbox) {
        let bytes = self.uncommitted_bytes() as u64;
        self.notify_voters(now, self.replication_wait(now), bytes, out);
    }

    /// On a follower: times one of its forwarded writes.
    #[inline]
    pub(super) fn time_forwarded_writes(&mut self, now: Time, out: &mut Outbox) {
        let unanswered = self.proposals.unanswered();
        match self.takeover.forwarded {
            Some((number, since)) if unanswered.contains(&number) => {
                let bytes = self.proposals.bytes() as u64;
                if self.configurations.votes() {
                    self.on_slow_write(now, now.since(since), bytes, out);
                } else {
                    self.notify_voters(now, now.since(since), bytes, out);
                }
            }
            _ => self.takeover.forwarded = unanswered.max().map(|number| (number, now)),
        }
    }

    fn notify_voters(&mut self, now: Time, waited: Duration, bytes: u64, out: &mut Outbox) {
        if waited <= LATE || now < self.takeover.next_notice_at {
            return;
        }
        self.takeover.next_notice_at = now.after(NOTICE_INTERVAL);
        for voter in self.probe_targets() {
            if self.leader() != Some(voter) {
                out.place(voter, PlacementMessage::SlowCommits { waited, bytes });
            }
        }
    }

    /// Handles the news that `bytes` of writes are pending, of which one has `waited`.
    pub(super) fn on_slow_write(
        &mut self,
        now: Time,
        waited: Duration,
        bytes: u64,
        out: &mut Outbox,
    ) {
        if waited <= LATE || !self.configurations.votes() {
            return;
        }
        let Some(leader) = self.leader().filter(|leader| *leader != self.me) else {
            return;
        };
        // The leader's own round trip includes the queue that is in question.
        let others = self
            .probe_targets()
            .into_iter()
            .filter(|voter| *voter != leader);
        let round_trips = others.map(|voter| self.timeouts.round_trip_to(voter));
        let round_trip = round_trips.min().unwrap_or_default();
        if waited <= LATE + round_trip * 4 {
            return;
        }
        let fresh = Suspicion {
            leader,
            since: now,
            last_seen: now,
            received: 0,
        };
        let earlier = self.takeover.current_suspicion(now);
        let mut suspicion = earlier
            .filter(|earlier| earlier.leader == leader)
            .unwrap_or(fresh);
        suspicion.last_seen = now;
        self.takeover.suspicion = Some(suspicion);

        let lasted = now.since(suspicion.since);
        if lasted < self.patience(leader) || now < self.takeover.next_probe_at {
            return;
        }
        self.takeover.suspicion = Some(fresh);
        // If nothing has arrived, one entry may be in transit that has all the pending bytes.
        let delivered = match suspicion.received {
            0 => bytes.min(crate::limits::COMMAND as u64) / 2,
            received => received,
        };
        let rate = u128::from(delivered) * 1_000 / lasted.as_millis();
        self.start_probe(now, leader, rate, round_trip, out);
    }

    /// Returns how long a suspicion lasts before a probe. A profile that bears long outages also
    /// bears slow writes for as long.
    fn patience(&self, leader: Member) -> Duration {
        let repeats = self.takeover.deposed.map_or(0, |deposed| deposed.repeats);
        let first = self.timeouts.configured_max().max(LATE);
        first
            .saturating_mul(4_u32.saturating_pow(repeats))
            .saturating_add(self.probe_turn(leader))
    }

    /// Returns this voter's delay. The voters take turns, because two takeovers at once would
    /// split the vote.
    fn probe_turn(&self, leader: Member) -> Duration {
        let voters = self.configurations.latest().1.voters.iter();
        let earlier = voters.filter(|voter| **voter < self.me && **voter != leader);
        NOTICE_INTERVAL.max(self.profile.heartbeat) * earlier.count() as u32
    }

    fn start_probe(
        &mut self,
        now: Time,
        leader: Member,
        rate: u128,
        round_trip: Duration,
        out: &mut Outbox,
    ) {
        let targets = self.probe_targets();
        let could_vote = |voter| voter == self.me || (voter != leader && targets.contains(&voter));
        let could_win = self.configurations.latest().1.quorum(could_vote);
        if !could_win || !targets.contains(&leader) || !self.could_lead() {
            return;
        }
        let Some(probe) = Probe::new(now, leader, &targets, rate, round_trip) else {
            return;
        };
        out.mark("takeover.probe");
        let takeover = &mut self.takeover;
        if now.since(takeover.next_probe_at) > MAX_BACKOFF {
            takeover.backoff = Duration::ZERO;
        }
        takeover.backoff = (takeover.backoff * 2).clamp(LATE, MAX_BACKOFF);
        takeover.next_probe_at = probe.limit().after(takeover.backoff);
        takeover.probe = Some(probe);
    }

    /// Sends the padding that is due, and acts on a probe that has ended.
    pub(super) fn tick_takeover(&mut self, now: Time, out: &mut Outbox) {
        (self.takeover.deposed).take_if(|deposed| now.since(deposed.at) >= REMEMBERED);
        if let Some(probe) = &mut self.takeover.probe {
            probe.send(now, self.log.last().index, out);
        }
        let Some(probe) = self.takeover.probe.take_if(|probe| now >= probe.end()) else {
            return;
        };
        let leader = probe.leader();
        let is_faster = |voter| voter == self.me || probe.has_kept_up(voter);
        if !self.configurations.latest().1.quorum(is_faster) {
            return out.mark("takeover.no_faster_quorum");
        }
        let cause = match self.role() {
            _ if self.leader().is_some_and(|other| other != leader) => return,
            _ if !self.could_lead() || !self.peers.is_linked(leader) => return,
            Role::Follower => Cause::TimeoutNow,
            Role::PreCandidate => Cause::PreVotes,
            Role::Candidate | Role::Leader => return,
        };
        out.mark("takeover.begun");
        let term = self.hard_state.term();
        for peer in self.peers.linked() {
            out.place(*peer, PlacementMessage::Deposed(term, leader.peer));
        }
        self.on_deposed(now, self.me, term, leader.peer);
        self.campaign(now, cause, out);
    }

    /// Records that the voter `from` takes over from the leader of `term`.
    pub(super) fn on_deposed(&mut self, now: Time, from: Member, term: Term, leader: PeerId) {
        let earlier = self.takeover.deposed;
        let is_new = earlier.is_none_or(|earlier| earlier.term < term);
        if is_new && self.configurations.latest().1.is_voter(from) {
            let repeats = earlier.map_or(0, |earlier| earlier.repeats.saturating_add(1));
            self.takeover = Takeover {
                deposed: Some(Deposed {
                    leader,
                    term,
                    at: now,
                    repeats,
                }),
                ..Takeover::default()
            };
        }
    }

    /// Counts an echo, or sends one unless this peer would not vote for the sender.
    pub(crate) fn on_padding(
        &mut self,
        now: Time,
        from: Member,
        padding: Padding,
        out: &mut Outbox,
    ) {
        if self.local_state.is_poisoned() || !self.configurations.latest().1.is_voter(from) {
            return;
        }
        let takeover = &mut self.takeover;
        if padding.is_echo {
            if let Some(probe) = &mut takeover.probe {
                probe.on_echo(now, from, padding.probe);
                if probe.has_cleared_leader() {
                    out.mark("takeover.leader_is_fast");
                    takeover.probe = None;
                }
            }
            return;
        }
        // Of two probes that begin together, the one with the earlier turn goes on.
        if from < self.me {
            takeover.probe = None;
        }
        // A voter that lags while this peer sees nothing wrong has a slow path of its own.
        let agrees =
            takeover.current_suspicion(now).is_some() || padding.last >= self.commit.index();
        if self.is_leader() || (agrees && !self.disk.is_full()) {
            let echo = Padding {
                is_echo: true,
                ..padding
            };
            out.padding.push((from, echo));
            // The probes of many voters at once would multiply the load of an overloaded group.
            let turn = self.probe_turn(self.leader().unwrap_or(from));
            let next = &mut self.takeover.next_probe_at;
            *next = now.after(LATE + turn).max(*next);
        }
    }

    fn could_lead(&self) -> bool {
        self.may_campaign()
            && self.serves_clients()
            && !self.local_state.lacks_state()
            && self.disk_fault(self.me).is_none()
            && !self.planted.has_bug(Bug::SlowLeaderKept)
    }

    /// Returns the linked voters that echo padding.
    fn probe_targets(&self) -> Vec<Member> {
        let mut voters = self.configurations.latest().1.all_voters();
        voters.retain(|voter| {
            self.peers.is_linked(*voter) && self.peers.has(voter.peer, Capabilities::TAKEOVER)
        });
        voters
    }
}
