//! The bootstrap protocol: a quorum of the initial voters durably accepts one genesis.
//!
//! A peer that sees an established history, one with entries after its genesis, always joins it.
//! Otherwise its [`Bootstrap`] mode decides:
//!
//! | Mode | Action |
//! |---|---|
//! | alone | bootstraps with itself as the only voter |
//! | expect n | the lowest of n connected peers proposes a genesis of those n |
//! | join | waits |
//! | auto | one peer waits briefly and then bootstraps alone; the others wait |
//!
//! **Messages.** Every peer sends a [`GroupAnnouncement`] to all that have proven the key, and
//! again whenever it changes, so a proposer needs no query round. The proposer sends `Propose`,
//! which is answered by `Accept` or `Refuse`. A peer accepts at most one genesis, and makes that
//! durable before it answers. Its log starts with the genesis, and an election does the rest: the
//! group exists once a quorum of the initial voters holds the genesis. Every holder repeats the
//! proposal to the voters that have not answered, so the proposer may die at any moment.
//!
//! **Competing proposals.** Two proposers may see different peers. Each peer holds at most one
//! genesis and durably refuses the other. The holders drop a genesis durably once refusals or newer
//! incarnations leave it without a quorum, provided that no entry follows it. Two exceptions apply:
//!
//! - A peer that has lost the end of its log to corruption never drops its genesis, because entries
//!   may have followed it.
//! - A peer that has voted may have elected a leader, whom the refusing peers joined after all. It
//!   drops the genesis only while each of them is connected and announces that it takes no part.
//!
//! A peer that returns to a dropped genesis resumes with the hard state that it had.
//!
//! **After an established history was seen,** the peer neither bootstraps nor accepts a genesis in
//! this incarnation, even if that history becomes unreachable. Otherwise in-memory peers that
//! restart one by one and are then partitioned together would cause a split brain. The peer
//! announces this, so that peers that expect it stop proposing.
//!
//! **Partial connectivity.** The lowest peer may never see n peers. So any of the lowest n that
//! sees n peers proposes, after a delay of some seconds for each lower peer that it sees. Rejected
//! alternative: announce the number of visible peers, and skip a peer that sees too few. The number
//! may be stale when it is read, and a needless proposal costs only a refusal.
//!
//! **A late initial voter** may return after the others have bootstrapped without it, while some
//! voters of its own genesis are gone for good and never refuse. If the refusals leave that genesis
//! without a quorum *apart from this peer*, it never had a leader, because this peer has not voted
//! and holds no entry. The peer then drops it as soon as it sees an established history with a
//! leader.
//!
//! **Not prevented:** enough in-memory peers restart at once to bootstrap again before any of them
//! sees a member of the old history. [`super::split_brain`] handles the result.
//!
//! **Auto mode.** On one machine a lock selects the peer that may bootstrap
//! ([`crate::Input::Founder`]). The holder bootstraps alone after half a second without any of
//! these obstacles:
//!
//! - an established history, or a genesis that some peer holds;
//! - a peer that bootstraps in another mode;
//! - a peer with a known address whose dial has neither succeeded nor failed, which may take longer
//!   on a slow machine;
//! - a connected peer whose first announcement has not arrived.
//!
//! If the holder dies, the next holder starts the wait again, so at most one peer bootstraps at a
//! time. Without a lock, the lowest connected peer in auto mode bootstraps after the same wait. A
//! partitioned network can then cause a split brain.
//!
//! The lock does not cover a stopped peer that returns with its history. A peer with a durable log
//! therefore leaves a bootstrap guard beside the lock before it writes a history. While that log
//! exists, the driver does not report the lock to any other peer's core.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use crate::{
    canary::{Canary, Planted},
    disk_op::{DiskId, DiskWrite},
    entry::Genesis,
    id::{GenesisId, GroupId, Member, PeerId},
    input::Bootstrap,
    limits,
    outbox::Outbox,
    random::{Purpose, Random},
    time::Time,
    wire::{BootstrapIntent, GroupAnnouncement, Message},
};

/// The interval at which an unestablished genesis is proposed again.
const REPEAT: Duration = Duration::from_millis(200);

/// How long a peer in auto mode must see no obstacle before it bootstraps.
const AUTO_BOOTSTRAP_DELAY: Duration = Duration::from_millis(500);

/// How long this peer waits for each connected peer with a lower id to propose a genesis.
///
/// Peers that start together connect within a second or two, even on a busy machine.
const TURN: Duration = Duration::from_secs(3);

/// The bootstrap state of one group on one peer.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Formation {
    group: GroupId,
    me: Member,
    form: Bootstrap,
    /// The incarnation and the latest announcement of each connected peer.
    announcements: BTreeMap<PeerId, (Member, GroupAnnouncement)>,
    /// The histories whose genesis this peer has refused or dropped, oldest first.
    refused: VecDeque<GenesisId>,
    /// The first established history that was seen.
    met: Option<GenesisId>,
    held: Option<Held>,
    /// The refusals that are being written, each with the proposer to answer once it is durable.
    refusals: Vec<(DiskId, Option<Member>, GenesisId)>,
    repeat_at: Time,
    /// The number of geneses that this process has dropped.
    dropped: u32,
    /// Whether this peer holds the bootstrap lock.
    holds_lock: bool,
    /// Whether a dial to a known address has neither succeeded nor failed yet.
    unanswered: bool,
    /// The number of connected peers that have proven the key.
    linked: usize,
    /// Since when nothing has blocked a bootstrap, and how long that must last.
    clear: Option<(Time, Duration)>,
    planted: Planted,
}

/// A genesis that this peer has accepted and that is not established yet.
#[derive(Clone, Hash, Debug)]
struct Held {
    genesis: Genesis,
    id: GenesisId,
    /// The write that makes the acceptance durable, until it is done.
    write: Option<DiskId>,
    accepted: BTreeSet<Member>,
    /// The voters that refused the genesis.
    refused: BTreeSet<Member>,
    /// The voters whose peers were seen with another incarnation.
    renewed: BTreeSet<Member>,
    /// The proposers that wait for an answer.
    proposers: BTreeSet<Member>,
    mine: bool,
}

/// An action that the bootstrap protocol requests from the group.
#[derive(Clone, Hash, Debug)]
pub(crate) enum Step {
    /// Start Raft with this genesis, which is durable.
    Start {
        /// The genesis.
        genesis: Genesis,
        /// Whether this peer proposed it, so that it campaigns first.
        first: bool,
    },
    /// Discard the Raft instance of this genesis, which was dropped.
    Drop(GenesisId),
}

/// The facts about the local log that decide whether its genesis may be dropped.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogStatus {
    /// The log holds nothing after its genesis.
    pub(crate) bare: bool,
    /// This peer has voted in the history, or may have.
    pub(crate) voted: bool,
}

impl Formation {
    pub(crate) fn new(
        group: GroupId,
        me: Member,
        form: Bootstrap,
        planted: Planted,
        refused: impl IntoIterator<Item = GenesisId>,
    ) -> Self {
        Self {
            group,
            me,
            form,
            announcements: BTreeMap::new(),
            refused: refused.into_iter().collect(),
            met: None,
            dropped: 0,
            held: None,
            refusals: Vec::new(),
            repeat_at: Time(0),
            holds_lock: false,
            unanswered: false,
            linked: 0,
            clear: None,
            planted,
        }
    }

    /// Returns whether and how this peer would bootstrap if it finds no history to join.
    pub(crate) fn bootstrap_intent(&self) -> BootstrapIntent {
        let ignores_lock = self.planted.has(Canary::FounderBySight);
        match self.form {
            _ if self.met.is_some() => BootstrapIntent::Never,
            Bootstrap::Alone => BootstrapIntent::Alone,
            Bootstrap::Expect(count) => {
                BootstrapIntent::Together(u16::try_from(count).unwrap_or(u16::MAX))
            }
            Bootstrap::Auto { locked } if self.holds_lock || !locked || ignores_lock => {
                BootstrapIntent::Perhaps
            }
            Bootstrap::Auto { .. } | Bootstrap::Join => BootstrapIntent::Never,
        }
    }

    /// Tells whether an established history was seen.
    pub(crate) fn has_met(&self) -> bool {
        self.met.is_some()
    }

    /// Records that this peer holds the bootstrap lock.
    pub(crate) fn on_bootstrap_lock(&mut self) {
        self.holds_lock = true;
    }

    /// Disables bootstrapping, because this peer has left or its history was dissolved.
    pub(crate) fn retire(&mut self) {
        self.form = Bootstrap::Join;
        self.clear = None;
    }

    /// Returns true if this peer is in auto mode and holds no genesis.
    pub(crate) fn looks_around(&self) -> bool {
        self.held.is_none() && matches!(self.form, Bootstrap::Auto { .. })
    }

    /// Records whether a dial to a known address has neither succeeded nor failed yet.
    pub(crate) fn note_unanswered(&mut self, unanswered: bool) {
        self.unanswered = unanswered;
    }

    /// Records the number of connected peers, each of which sends an announcement.
    pub(crate) fn note_linked(&mut self, linked: usize) {
        self.linked = linked;
    }

    /// Returns true if this peer has refused or dropped the genesis.
    pub(crate) fn has_refused(&self, genesis: GenesisId) -> bool {
        self.refused.contains(&genesis)
    }

    /// Resumes with a recovered genesis that no entry follows.
    pub(crate) fn resume(&mut self, genesis: Genesis) {
        let id = genesis.id();
        self.held = Some(Held {
            genesis,
            id,
            write: None,
            accepted: BTreeSet::from([self.me]),
            refused: BTreeSet::new(),
            renewed: BTreeSet::new(),
            proposers: BTreeSet::new(),
            mine: false,
        });
    }

    /// Stops proposing: the history is established.
    pub(crate) fn established(&mut self) {
        self.held = None;
    }

    /// Records a peer's announcement, and updates that peer's answer to the held genesis. Returns
    /// true if the announcement is new.
    pub(crate) fn on_announcement(
        &mut self,
        from: Member,
        announcement: GroupAnnouncement,
    ) -> bool {
        self.update_answer(from, announcement);
        self.announcements.insert(from.peer, (from, announcement)) != Some((from, announcement))
    }

    fn update_answer(&mut self, from: Member, announcement: GroupAnnouncement) {
        let Some(held) = &mut self.held else {
            return;
        };
        let mut members = held.genesis.voters.iter();
        let Some(member) = members.find(|member| member.peer == from.peer) else {
            return;
        };
        if *member != from {
            // A new incarnation cannot keep the promises of the old one.
            held.renewed.insert(*member);
            return;
        }
        // Any earlier report of another incarnation was stale.
        held.renewed.remove(member);
        if announcement.genesis == Some(held.id) {
            // The voter refused the genesis, but has since joined through a leader.
            held.refused.remove(member);
        } else {
            // The voter has dropped the genesis. It will refuse the next proposal.
            held.accepted.remove(member);
        }
    }

    /// Records that another established history was seen.
    pub(crate) fn on_met(&mut self, genesis: GenesisId, out: &mut Outbox) {
        if self.met.is_none() {
            out.mark("formation.met_a_history");
            self.met = Some(genesis);
        }
    }

    /// Forgets a disconnected peer.
    pub(crate) fn on_gone(&mut self, peer: PeerId) {
        self.announcements.remove(&peer);
    }

    /// Returns the connected peers that take part in an established history.
    pub(crate) fn established_peers(
        &self,
    ) -> impl Iterator<Item = (Member, GroupAnnouncement)> + '_ {
        self.announcements
            .values()
            .filter(|(_, announcement)| announcement.established)
            .copied()
    }

    /// Handles a proposed genesis. `holds` is the local log's genesis, and whether it is durable.
    pub(crate) fn on_propose(
        &mut self,
        from: Member,
        genesis: Genesis,
        holds: Option<(GenesisId, bool)>,
        out: &mut Outbox,
    ) {
        let id = genesis.id();
        if genesis.group != self.group || !genesis.voters.contains(&self.me) {
            return;
        }
        // A genesis that is still being written counts as held. A duplicated or repeated proposal
        // must not be treated as a new one, even if other peers have advanced meanwhile.
        let held = self.held.as_ref().map(|held| (held.id, false));
        let holds = holds.or(held);
        if let Some((_, durable)) = holds.filter(|(held, _)| *held == id) {
            match &mut self.held {
                Some(held) if held.write.is_some() => {
                    held.proposers.insert(from);
                }
                // A peer that joined the history without its genesis entry answers only once that
                // entry is durable.
                _ if durable => out.send(from, Message::Accept(id)),
                _ => {}
            }
        } else if holds.is_some() || self.refused.contains(&id) || self.sees_another(id) {
            self.refuse(from, id, out);
        } else {
            self.accept(genesis, false, out);
            if let Some(held) = &mut self.held {
                held.proposers.insert(from);
            }
        }
    }

    /// Tells whether `from` says that it takes part in this history, and that it is established.
    pub(crate) fn sees_established_at(&self, from: Member, genesis: GenesisId) -> bool {
        self.established_peers()
            .any(|(member, announcement)| member == from && announcement.genesis == Some(genesis))
    }

    /// Tells whether an established history other than `id` was seen.
    fn sees_another(&self, id: GenesisId) -> bool {
        self.met.is_some_and(|met| met != id)
            || self
                .established_peers()
                .any(|(_, announcement)| announcement.genesis != Some(id))
    }

    fn refuse(&mut self, to: Member, id: GenesisId, out: &mut Outbox) {
        if !self.refused.contains(&id) {
            // No correct peer proposes so many histories. Ignore the proposal until the pending
            // refusals are durable.
            if self.refusals.len() < limits::REFUSALS_UNDER_WAY {
                self.never_join(id);
                let write = out.write(DiskWrite::Refuse(id));
                self.refusals.push((write, Some(to), id));
            }
        } else if self.refusals.iter().all(|(_, _, refused)| *refused != id) {
            out.send(to, Message::Refuse(id));
        }
    }

    /// Remembers a refused history. At the limit it forgets the oldest one, as the durable log
    /// does.
    fn never_join(&mut self, id: GenesisId) {
        if self.refused.len() == limits::REFUSED {
            self.refused.pop_front();
        }
        self.refused.push_back(id);
    }

    fn accept(&mut self, genesis: Genesis, mine: bool, out: &mut Outbox) {
        let id = genesis.id();
        let write = out.write(DiskWrite::Genesis(genesis.clone()));
        self.held = Some(Held {
            genesis,
            id,
            write: Some(write),
            accepted: BTreeSet::from([self.me]),
            refused: BTreeSet::new(),
            renewed: BTreeSet::new(),
            proposers: BTreeSet::new(),
            mine,
        });
    }

    /// Records that a voter has accepted the genesis.
    pub(crate) fn on_accept(&mut self, from: Member, id: GenesisId) {
        if let Some(held) = self.held.as_mut().filter(|held| held.id == id) {
            held.accepted.insert(from);
        }
    }

    /// Records that a voter has refused the genesis.
    pub(crate) fn on_refuse(&mut self, from: Member, id: GenesisId) {
        if let Some(held) = self.held.as_mut().filter(|held| held.id == id) {
            held.refused.insert(from);
        }
    }

    /// Handles a completed write, and returns the group's next action, if any.
    pub(crate) fn on_disk(&mut self, id: DiskId, out: &mut Outbox) -> Option<Step> {
        self.refusals.retain(|(write, to, genesis)| {
            if let Some(to) = to.filter(|_| *write == id) {
                out.send(to, Message::Refuse(*genesis));
            }
            *write != id
        });
        let held = self.held.as_mut().filter(|held| held.write == Some(id))?;
        held.write = None;
        for proposer in std::mem::take(&mut held.proposers) {
            out.send(proposer, Message::Accept(held.id));
        }
        self.repeat_at = Time(0);
        Some(Step::Start {
            genesis: held.genesis.clone(),
            first: held.mine,
        })
    }

    /// Bootstraps, repeats a proposal, or drops a genesis that cannot reach a quorum.
    ///
    /// `holds` is the genesis of the local log.
    pub(crate) fn tick(
        &mut self,
        now: Time,
        holds: Option<GenesisId>,
        log: LogStatus,
        random: &mut Random,
        out: &mut Outbox,
    ) -> Option<Step> {
        let LogStatus { bare, voted } = log;
        if holds.is_none() && self.held.is_none() && self.met.is_none() {
            self.bootstrap(now, random, out);
        } else {
            self.clear = None;
        }
        let held = self.held.as_ref()?;
        let configuration = held.genesis.configuration();
        let planted = self.planted.has(Canary::FollowedGenesisDropped);
        let voted = voted && !planted;
        let is_out = |member: Member| {
            let gone = held.refused.contains(&member) || held.renewed.contains(&member);
            gone && (!voted || self.is_seen_outside(member, held.id))
        };
        let lost = !configuration.quorum(|member| !is_out(member));
        let overtaken = !voted && self.is_overtaken(held);
        if (lost || overtaken) && (bare || planted) {
            let id = held.id;
            let started = held.write.is_none();
            out.mark("formation.genesis_dropped");
            self.dropped = self.dropped.saturating_add(1);
            self.never_join(id);
            let write = out.write(DiskWrite::Refuse(id));
            self.refusals.push((write, None, id));
            self.held = None;
            return started.then_some(Step::Drop(id));
        }
        if now >= self.repeat_at && held.write.is_none() {
            self.repeat_at = now.after(REPEAT);
            for member in &held.genesis.voters {
                let silent = !held.accepted.contains(member) && !held.refused.contains(member);
                if *member != self.me && silent {
                    out.send(*member, Message::Propose(held.genesis.clone()));
                }
            }
        }
        None
    }

    /// Returns true if another history is established with a leader, and the held genesis cannot
    /// elect one without this peer's vote.
    fn is_overtaken(&self, held: &Held) -> bool {
        if held.genesis.voters == [self.me] {
            // A sole voter becomes the leader at once, and can dissolve the history through its
            // log.
            return false;
        }
        let without_me = |member| member != self.me && !held.refused.contains(&member);
        let mut others = self.established_peers();
        others.any(|(_, other)| other.genesis != Some(held.id) && other.leader.is_some())
            && !held.genesis.configuration().quorum(without_me)
    }

    /// Returns true if a member's peer is connected and announces that it is not in the history
    /// `id`.
    fn is_seen_outside(&self, member: Member, id: GenesisId) -> bool {
        let seen = self.announcements.get(&member.peer);
        seen.is_some_and(|(_, announcement)| announcement.genesis != Some(id))
    }

    /// Returns true if this peer cannot be a member without having asked. In expect mode it may be
    /// a voter of a genesis that has not reached it.
    pub(crate) fn is_unbound(&self) -> bool {
        self.held.is_none() && !matches!(self.form, Bootstrap::Expect(_))
    }

    /// Returns true if this peer has accepted a genesis, durably or not yet.
    pub(crate) fn holds_one(&self) -> bool {
        self.held.is_some()
    }

    /// Returns when [`Formation::tick`] is due. A pending write needs no timer, because its
    /// completion resumes the protocol.
    pub(crate) fn deadline(&self) -> Time {
        match &self.held {
            Some(held) if held.write.is_none() => self.repeat_at,
            Some(_) => Time::NEVER,
            None => self
                .clear
                .map_or(Time::NEVER, |(since, wait)| since.after(wait)),
        }
    }

    /// In auto mode: returns true once no obstacle was seen for [`AUTO_BOOTSTRAP_DELAY`].
    fn is_auto_bootstrap_due(&mut self, now: Time) -> bool {
        let is_obstacle = |(member, announcement): &(Member, GroupAnnouncement)| {
            let bootstraps = match announcement.founding {
                BootstrapIntent::Never => false,
                BootstrapIntent::Alone | BootstrapIntent::Together(_) => true,
                BootstrapIntent::Perhaps => member.peer < self.me.peer,
            };
            announcement.genesis.is_some() || bootstraps
        };
        let has_heard_all = !self.unanswered && self.announcements.len() >= self.linked;
        let may = self.bootstrap_intent() == BootstrapIntent::Perhaps && has_heard_all;
        if !may || self.announcements.values().any(is_obstacle) {
            self.clear = None;
            return false;
        }
        self.has_waited(now, AUTO_BOOTSTRAP_DELAY)
    }

    /// Starts or continues the wait, and returns true once it has lasted for `wait`.
    fn has_waited(&mut self, now: Time, wait: Duration) -> bool {
        let (since, _) = self.clear.unwrap_or((now, wait));
        self.clear = Some((since, wait));
        now.since(since) >= wait
    }

    /// In expect mode: returns the initial voters, once enough are connected and it is this peer's
    /// turn to propose.
    fn expected(&mut self, now: Time, count: usize) -> Option<Vec<Member>> {
        let candidates = self.announcements.values().filter(|(_, announcement)| {
            announcement.genesis.is_none()
                && matches!(announcement.founding, BootstrapIntent::Together(_))
        });
        let mut voters: Vec<Member> = candidates
            .map(|(member, _)| *member)
            .chain([self.me])
            .collect();
        voters.sort_unstable();
        let enough = voters.len() >= count;
        voters.truncate(count.clamp(1, limits::VOTERS));
        let place = voters.iter().position(|member| *member == self.me);
        let Some(lower) = place.filter(|_| enough) else {
            self.clear = None;
            return None;
        };
        // Back off after each failed genesis. On slow disks, two proposers could otherwise collide
        // again and again.
        let turns = lower * (1 + self.refused.len().min(8));
        let turns = u32::try_from(turns).expect("voters are few");
        let factor = 2_u32.saturating_pow(self.dropped.saturating_sub(1));
        let wait = (TURN * turns).saturating_mul(factor);
        self.has_waited(now, wait).then_some(voters)
    }

    /// Creates and accepts a new genesis, if it is this peer's turn to bootstrap.
    fn bootstrap(&mut self, now: Time, random: &mut Random, out: &mut Outbox) {
        let voters = match self.form {
            Bootstrap::Join => return,
            Bootstrap::Alone => vec![self.me],
            Bootstrap::Auto { .. } => {
                if !self.is_auto_bootstrap_due(now) {
                    return;
                }
                vec![self.me]
            }
            Bootstrap::Expect(count) => match self.expected(now, count) {
                Some(voters) => voters,
                None => return,
            },
        };
        let nonce = random.draw(Purpose::Genesis);
        self.accept(
            Genesis {
                group: self.group,
                nonce,
                voters,
            },
            true,
            out,
        );
    }
}

#[cfg(test)]
mod tests;
