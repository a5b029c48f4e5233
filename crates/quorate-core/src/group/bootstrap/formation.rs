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
//!   on a slow machine.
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

/// How often an unestablished genesis is proposed again, and a joiner asks again.
const REPEAT: Duration = Duration::from_millis(200);

/// For how long nothing may be in the way of a founder that nobody named.
const LOOK_AROUND: Duration = Duration::from_millis(500);

/// How long this peer waits for each connected peer with a lower id to propose a genesis.
///
/// Founders that are started together see each other within a second or two, also on a machine
/// with much to do.
const TURN: Duration = Duration::from_secs(3);

/// The formation of one group on one peer.
#[derive(Clone, Hash, Debug)]
pub(crate) struct Formation {
    group: GroupId,
    me: Member,
    form: Bootstrap,
    /// Where the peers connected stand, and which life each is in.
    announcements: BTreeMap<PeerId, (Member, GroupAnnouncement)>,
    /// Histories that this peer never takes part in, the oldest refusal first.
    refused: VecDeque<GenesisId>,
    /// The first established history that was seen.
    met: Option<GenesisId>,
    held: Option<Held>,
    /// Refusals that wait to be durable, and who is told of each then.
    refusals: Vec<(DiskId, Option<Member>, GenesisId)>,
    repeat_at: Time,
    /// Whether this peer holds the lock that picks the founder.
    holds_lock: bool,
    /// Whether a peer with a known address has neither answered nor failed to.
    unanswered: bool,
    /// Since when nothing is in the way of founding, and for how long that has to last.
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
    /// Who said that it never will.
    refused: BTreeSet<Member>,
    /// Of whose peers another life was seen since they were.
    renewed: BTreeSet<Member>,
    /// Who proposed it and waits for an answer.
    proposers: BTreeSet<Member>,
    mine: bool,
}

/// What formation wants done with the group.
#[derive(Clone, Hash, Debug)]
pub(crate) enum Step {
    /// Start the consensus with this genesis, which is durable; `first` if it is this peer's own.
    Start {
        /// The genesis.
        genesis: Genesis,
        /// Whether this peer proposed it, so that it campaigns first.
        first: bool,
    },
    /// Forget the consensus of this genesis: it was dropped.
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
            held: None,
            refusals: Vec::new(),
            repeat_at: Time(0),
            holds_lock: false,
            unanswered: false,
            clear: None,
            planted,
        }
    }

    /// Returns whether and how this peer founds, if it sees nothing to join.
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

    /// Takes note that this peer holds the lock that picks the founder.
    pub(crate) fn on_bootstrap_lock(&mut self) {
        self.holds_lock = true;
    }

    /// Never founds from now on: this peer has left, or its history was given up for another one.
    pub(crate) fn retire(&mut self) {
        self.form = Bootstrap::Join;
        self.clear = None;
    }

    /// Tells whether this peer looks around, or will.
    pub(crate) fn looks_around(&self) -> bool {
        self.held.is_none() && matches!(self.form, Bootstrap::Auto { .. })
    }

    /// Takes note of whether a peer with a known address has neither answered nor failed to.
    pub(crate) fn note_unanswered(&mut self, unanswered: bool) {
        self.unanswered = unanswered;
    }

    /// Tells whether the genesis was refused here while it was proposed.
    pub(crate) fn has_refused(&self, genesis: GenesisId) -> bool {
        self.refused.contains(&genesis)
    }

    /// Takes over a genesis that the durable log held, with nothing after it.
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

    /// Takes note of where a peer stands.
    pub(crate) fn on_announcement(&mut self, from: Member, announcement: GroupAnnouncement) {
        self.announcements.insert(from.peer, (from, announcement));
        let Some(held) = &mut self.held else {
            return;
        };
        let mut members = held.genesis.voters.iter();
        let Some(member) = members.find(|member| member.peer == from.peer) else {
            return;
        };
        if *member != from {
            // A newer life of a member cannot keep the word of the older one.
            held.renewed.insert(*member);
            return;
        }
        // What was heard of another life was old news.
        held.renewed.remove(member);
        if announcement.genesis == Some(held.id) {
            // A leader had it join, though it had refused.
            held.refused.remove(member);
        } else {
            // It has dropped what it had accepted: asked once more, it refuses.
            held.accepted.remove(member);
        }
    }

    /// Takes note of an established history that is not this peer's.
    pub(crate) fn on_met(&mut self, genesis: GenesisId, out: &mut Outbox) {
        if self.met.is_none() {
            out.mark("formation.met_a_history");
            self.met = Some(genesis);
        }
    }

    /// Takes note that a peer is out of sight.
    pub(crate) fn on_gone(&mut self, peer: PeerId) {
        self.announcements.remove(&peer);
    }

    /// Returns a peer connected that takes part in an established history.
    pub(crate) fn established_peers(
        &self,
    ) -> impl Iterator<Item = (Member, GroupAnnouncement)> + '_ {
        self.announcements
            .values()
            .filter(|(_, announcement)| announcement.established)
            .copied()
    }

    /// Takes a proposed genesis; `holds` is what the log here holds, and whether durably so.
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
        // What is on its way to the disk counts as held: a proposal that comes twice, or comes
        // again once others are seen to be further, must not be taken for a new one.
        let held = self.held.as_ref().map(|held| (held.id, false));
        let holds = holds.or(held);
        if let Some((_, durable)) = holds.filter(|(held, _)| *held == id) {
            match &mut self.held {
                Some(held) if held.write.is_some() => {
                    held.proposers.insert(from);
                }
                // Who joined the history without its genesis says nothing before it has it.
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
            // Who proposes that many histories is no founder, and may wait for the disk.
            if self.refusals.len() < limits::REFUSALS_UNDER_WAY {
                self.never_join(id);
                let write = out.write(DiskWrite::Refuse(id));
                self.refusals.push((write, Some(to), id));
            }
        } else if self.refusals.iter().all(|(_, _, refused)| *refused != id) {
            out.send(to, Message::Refuse(id));
        }
    }

    /// Remembers that a history is refused, and forgets the oldest of too many, as the log does.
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

    /// Takes note that a member holds the genesis.
    pub(crate) fn on_accept(&mut self, from: Member, id: GenesisId) {
        if let Some(held) = self.held.as_mut().filter(|held| held.id == id) {
            held.accepted.insert(from);
        }
    }

    /// Takes note that a member never will.
    pub(crate) fn on_refuse(&mut self, from: Member, id: GenesisId) {
        if let Some(held) = self.held.as_mut().filter(|held| held.id == id) {
            held.refused.insert(from);
        }
    }

    /// Takes the completion of a write; returns what the group is to do.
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

    /// Tells whether another history is established, and this one had no leader and can have none
    /// unless this peer votes for one.
    fn is_overtaken(&self, held: &Held) -> bool {
        if held.genesis.voters == [self.me] {
            // It leads at once, and its own log gives the history up.
            return false;
        }
        let without_me = |member| member != self.me && !held.refused.contains(&member);
        let mut others = self.established_peers();
        others.any(|(_, other)| other.genesis != Some(held.id) && other.leader.is_some())
            && !held.genesis.configuration().quorum(without_me)
    }

    /// Tells whether a member's peer is connected and says that it takes no part in a history.
    fn is_seen_outside(&self, member: Member, id: GenesisId) -> bool {
        let seen = self.announcements.get(&member.peer);
        seen.is_some_and(|(_, announcement)| announcement.genesis != Some(id))
    }

    /// Tells whether nobody can have given this peer a seat that it did not ask for: founders that
    /// expect each other may be in a genesis that has not reached them.
    pub(crate) fn is_unbound(&self) -> bool {
        self.held.is_none() && !matches!(self.form, Bootstrap::Expect(_))
    }

    /// Tells whether a genesis is accepted here, or on its way to the disk.
    pub(crate) fn holds_one(&self) -> bool {
        self.held.is_some()
    }

    /// Returns when [`Formation::tick`] is due; never while a write is under way, which ends by
    /// itself.
    pub(crate) fn deadline(&self) -> Time {
        match &self.held {
            Some(held) if held.write.is_none() => self.repeat_at,
            Some(_) => Time::NEVER,
            None => self
                .clear
                .map_or(Time::NEVER, |(since, wait)| since.after(wait)),
        }
    }

    /// Tells whether nothing has been in the way for long enough.
    fn has_looked_around(&mut self, now: Time) -> bool {
        let in_the_way = |(member, announcement): &(Member, GroupAnnouncement)| {
            let bootstraps = match announcement.founding {
                BootstrapIntent::Never => false,
                BootstrapIntent::Alone | BootstrapIntent::Together(_) => true,
                BootstrapIntent::Perhaps => member.peer < self.me.peer,
            };
            announcement.genesis.is_some() || bootstraps
        };
        let may = self.bootstrap_intent() == BootstrapIntent::Perhaps && !self.unanswered;
        if !may || self.announcements.values().any(in_the_way) {
            self.clear = None;
            return false;
        }
        self.has_waited(now, LOOK_AROUND)
    }

    /// Tells whether nothing has been in the way for as long as `wait`.
    fn has_waited(&mut self, now: Time, wait: Duration) -> bool {
        let (since, _) = self.clear.unwrap_or((now, wait));
        self.clear = Some((since, wait));
        now.since(since) >= wait
    }

    /// Returns the founders that expect each other, if they are enough and it is this peer's turn.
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
        // Longer after each genesis that came to nothing: on slow disks two founders might else be
        // in each other's way again and again.
        let turns = lower * (1 + self.refused.len().min(8));
        let turns = u32::try_from(turns).expect("voters are few");
        self.has_waited(now, TURN * turns).then_some(voters)
    }

    /// Accepts a genesis of its own, if it is this peer's turn to found.
    fn bootstrap(&mut self, now: Time, random: &mut Random, out: &mut Outbox) {
        let voters = match self.form {
            Bootstrap::Join => return,
            Bootstrap::Alone => vec![self.me],
            Bootstrap::Auto { .. } => {
                if !self.has_looked_around(now) {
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
