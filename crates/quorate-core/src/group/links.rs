//! The links that one group needs on this peer.
//!
//! All members of a group of up to [`limits::FULL_MESH`] have links to each other. In a larger
//! group:
//!
//! | This peer | Keeps links to |
//! |---|---|
//! | the leader | all members; learners dial in, so it dials them rarely |
//! | a voter | the voters |
//! | a learner | the leader, and its parent or one other voter, which announces the next leader |
//! | a learner that catches up or is to be promoted | also the voters, and what the leader names |
//! | a learner without a leader | after a moment all voters, and later a few other peers |
//! | a joiner | the leader that a linked peer announces; until then a few known peers |
//!
//! A peer that is no member may be a joiner or belong to another history, so it is dialed too, but
//! late. Under a leader of an earlier release, which passes nothing on, every group is a full mesh.

use std::{collections::BTreeMap, time::Duration};

use super::Group;
use crate::{
    configuration::Configuration,
    cursor::Index,
    id::{Member, PeerId},
    limits,
    raft::Raft,
    time::Time,
    wire::{BootstrapIntent, Capabilities},
};

/// The links at which a peer without a leader stops dialing more. Each of those peers searches too.
const SEARCH_LINKS: usize = 8;

/// The election timeouts without a leader after which a member dials more than the voters.
const SEARCH_TIMEOUTS: u32 = 4;

/// The time between the dials of two learners to a new leader: a few times a handshake's work.
const STAGGER: Duration = Duration::from_millis(10);

/// How long a peer that is being dialed still counts as idle, and not as missing.
const DIAL_GRACE: Duration = Duration::from_secs(2);

/// How long a learner tries its first backup voter. The time doubles with each further voter.
const BACKUP_TRIAL: Duration = Duration::from_secs(8);

/// How long a link is kept after the last demand for it.
const DEMAND: Duration = Duration::from_secs(30);

/// How much a link is needed. The peer dials by the highest need of its groups.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) enum Need {
    /// The link is closed unless the other side needs it.
    #[default]
    None,
    /// As `Rare`, after a long wait in which the other side usually dials or becomes a member.
    Late,
    /// The dial is paced, and its backoff grows to a minute.
    Rare,
    /// The dial is paced.
    Soon,
    /// A quorum or this peer's progress may depend on the link.
    Now,
}

/// The state behind a group's needs.
#[derive(Clone, Hash, Debug)]
pub(crate) struct LinkNeeds {
    /// The role for which the needs were last reviewed. `None` forces a review.
    pub(super) reviewed: Option<Situation>,
    /// The time of that review, if any need depends on time.
    now: Time,
    /// When time alone changes a need.
    pub(super) due: Time,
    /// The leaders that linked peers announce, each with the time from which it is dialed.
    leaders: BTreeMap<PeerId, Time>,
    /// A learner's second voter, and when it tries another one unless they have a link.
    backup: Option<(PeerId, Time)>,
    backup_attempts: usize,
    leaderless_since: Option<Time>,
    /// The peers that are needed for a request, with the times of the first and the last one.
    demanded: BTreeMap<PeerId, (Time, Time)>,
}

/// The facts that a review depends on, and that change without a message to this module.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Situation {
    configuration: Option<Index>,
    leader: Option<Member>,
    parent: Option<Member>,
    seeks_other_voter: bool,
    is_catching_up: bool,
    may_bootstrap: bool,
}

impl Default for LinkNeeds {
    fn default() -> Self {
        Self {
            reviewed: None,
            now: Time(0),
            due: Time::NEVER,
            leaders: BTreeMap::new(),
            backup: None,
            backup_attempts: 0,
            leaderless_since: None,
            demanded: BTreeMap::new(),
        }
    }
}

impl Group {
    /// Returns how much this group needs a link to `peer`, as of the last review.
    pub(crate) fn need(&self, peer: PeerId) -> Need {
        let (needs, raft) = (&self.link_needs, self.raft.as_ref());
        let requested = raft.map(Raft::requested_links);
        if self.leader().is_some_and(|it| it.peer == peer)
            || needs.leaders.get(&peer).is_some_and(|at| *at <= needs.now)
            || requested.is_some_and(|it| it.urgent.contains(&peer))
        {
            return Need::Now;
        }
        let by_role = match raft.map(|raft| raft.configuration().1) {
            Some(members) if members.contains(self.me) => self.member_need(members, peer),
            members => self.joiner_need(members, peer),
        };
        let is_asked_for = requested.is_some_and(|it| it.paced.contains(&peer))
            || needs.demanded.contains_key(&peer)
            || self.parent().is_some_and(|it| it.peer == peer)
            || self.tunnels.uses(peer)
            || self.is_new_voter(peer);
        by_role.max(if is_asked_for { Need::Soon } else { Need::None })
    }

    /// Asks for a link to `peer` for a while.
    pub(crate) fn demand_link(&mut self, now: Time, peer: PeerId) {
        let needs = &mut self.link_needs;
        if needs.demanded.len() < limits::PEERS {
            needs.demanded.entry(peer).or_insert((now, now)).1 = now;
            needs.reviewed = None;
        }
    }

    /// Returns true if this peer lacks a link to the member `peer` only because it has needed none.
    pub(crate) fn is_idle_member(&self, peer: PeerId) -> bool {
        let (needs, contact) = (&self.link_needs, self.directory.others.get(&peer));
        if !self.is_sparse() || !contact.is_some_and(|it| it.is_linked_to_leader) {
            return false;
        }
        let has_begun = |since: Time| needs.now.since(since) < DIAL_GRACE;
        let is_untried = match needs.demanded.get(&peer) {
            Some((since, _)) => has_begun(*since),
            None => needs.leaderless_since.is_none_or(has_begun),
        };
        let is_essential = self.raft.as_ref().is_some_and(|raft| {
            let members = raft.configuration().1;
            raft.is_leader() || (members.is_voter(self.me) && votes(members, peer))
        });
        let leads = self.leader().is_some_and(|it| it.peer == peer);
        is_untried && !is_essential && !leads && !self.is_linked(peer)
    }

    /// Updates the state behind the needs. Returns true if any of them may have changed.
    #[inline]
    pub(crate) fn review_needs(&mut self, now: Time) -> bool {
        let situation = Situation {
            configuration: self.raft.as_ref().map(|raft| raft.configuration().0),
            leader: self.leader(),
            parent: self.parent(),
            seeks_other_voter: self.seeks_other_voter(),
            is_catching_up: self.is_catching_up(),
            may_bootstrap: self.may_bootstrap(),
        };
        let before = self.link_needs.reviewed.replace(situation);
        let is_due = before != Some(situation) || self.link_needs.due <= now;
        if is_due {
            self.update_needs(now);
        }
        is_due
    }

    fn update_needs(&mut self, now: Time) {
        let (is_sparse, has_leader) = (self.is_sparse(), self.leader().is_some());
        let leaders = self.announced_leaders(now);
        self.choose_backup(now);
        self.joining.forget_refusal(|_| has_leader);
        self.heard_voters.take_if(|_| has_leader);
        let (backup, timeout) = (self.link_needs.backup, self.profile.election_max);
        let backup = backup.filter(|(peer, _)| !self.is_linked(*peer));
        let needs = &mut self.link_needs;
        let since = needs.leaderless_since.unwrap_or(now);
        needs.leaderless_since = (is_sparse && !has_leader).then_some(since);
        needs.leaders = leaders;
        needs.demanded.retain(|_, it| now.since(it.1) < DEMAND);
        let searches = [timeout, timeout.saturating_mul(SEARCH_TIMEOUTS), DIAL_GRACE];
        let searches = searches.map(|wait| Some(needs.leaderless_since?.after(wait)));
        let times = (needs.demanded.values().map(|it| it.1.after(DEMAND)))
            .chain(needs.leaders.values().copied())
            .chain(backup.map(|it| it.1))
            .chain(searches.into_iter().flatten());
        needs.due = times.filter(|at| *at > now).min().unwrap_or(Time::NEVER);
        // A small group keeps no time, so that equal states of it stay equal for a model checker.
        if is_sparse || !needs.demanded.is_empty() {
            needs.now = now;
        }
    }

    /// Returns the leaders that linked peers announce. The learners of a group take turns.
    fn announced_leaders(&self, now: Time) -> BTreeMap<PeerId, Time> {
        let raft = self.raft.as_ref().filter(|_| self.is_sparse());
        let place = raft.and_then(|it| it.configuration().1.learners.binary_search(&self.me).ok());
        let turn = place.map_or(Time(0), |place| now.after(STAGGER * place as u32));
        let announced = self.formation.established_peers().map(|(_, it)| it);
        let announced = announced
            .filter(|it| self.history.genesis().is_none() || it.genesis == self.history.genesis());
        let since = |it: Member| {
            let earlier = self.link_needs.leaders.get(&it.peer).copied();
            (it.peer, earlier.unwrap_or(turn).min(turn))
        };
        announced.filter_map(|it| it.leader).map(since).collect()
    }

    /// Keeps a learner's backup voter, or chooses another. A voter with a link is preferred.
    fn choose_backup(&mut self, now: Time) {
        let raft = self.raft.as_ref().filter(|_| self.is_sparse());
        let members = raft.map(|raft| raft.configuration().1);
        let members = members.filter(|it| it.is_learner(self.me) && self.parent().is_none());
        let voters = members.into_iter().flat_map(|it| &it.voters);
        let mut voters = Vec::from_iter(voters.map(|it| it.peer));
        voters.retain(|it| self.leader().is_none_or(|leader| leader.peer != *it));
        let (current, attempts) = (self.link_needs.backup, self.link_needs.backup_attempts);
        let current = current.filter(|(peer, _)| voters.contains(peer));
        let turn = (usize::from(self.me.peer.0[0]) + attempts).checked_rem(voters.len());
        voters.rotate_left(turn.unwrap_or(0));
        let mut preferred = current.iter().map(|it| it.0).chain(voters.iter().copied());
        let next = match preferred.find(|it| self.is_linked(*it)) {
            Some(linked) => (Some((linked, now)), 0),
            None if current.is_some_and(|(_, until)| now < until) => (current, attempts),
            None => {
                let until = now.after(BACKUP_TRIAL * (1 << attempts.min(5)));
                let next = voters.first().map(|it| (*it, until));
                (next, next.map_or(0, |_| attempts + 1))
            }
        };
        (self.link_needs.backup, self.link_needs.backup_attempts) = next;
    }

    fn member_need(&self, members: &Configuration, peer: PeerId) -> Need {
        let (needs, is_sparse) = (&self.link_needs, self.is_sparse());
        let leads = self.leader() == Some(self.me);
        let has_waited = |timeouts: u32| {
            let wait = self.profile.election_max.saturating_mul(timeouts);
            (needs.leaderless_since).is_some_and(|since| needs.now.since(since) >= wait)
        };
        if votes(members, peer) {
            let announces = |it: &Member| members.is_voter(*it) || self.parent() == Some(*it);
            let has_voter = self.presence.linked().iter().any(announces);
            if leads || !is_sparse || members.is_voter(self.me) || self.is_catching_up() {
                return Need::Now;
            } else if has_waited(1) || (has_waited(0) && !has_voter) || self.seeks_other_voter() {
                return Need::Soon;
            }
        }
        let is_member = members.life_of(peer).is_some();
        let searches = has_waited(SEARCH_TIMEOUTS) || (!is_sparse && self.leader().is_none());
        if leads
            || (is_member && !is_sparse)
            || (searches && self.presence.linked().len() < SEARCH_LINKS)
            || needs.backup.is_some_and(|it| it.0 == peer)
        {
            Need::Rare
        } else if !is_member || ((searches || self.is_catching_up()) && self.is_linked(peer)) {
            Need::Late
        } else {
            Need::None
        }
    }

    fn joiner_need(&self, members: Option<&Configuration>, peer: PeerId) -> Need {
        let has_leader = self.leader().is_some();
        let searches = !has_leader && self.link_needs.leaders.is_empty();
        if !has_leader && members.is_some_and(|it| votes(it, peer)) {
            // A peer whose removal is not committed may have to campaign.
            Need::Now
        } else if self.may_bootstrap()
            || self.has_released_leader()
            || (searches && self.presence.linked().len() < SEARCH_LINKS)
        {
            Need::Soon
        } else {
            Need::Late
        }
    }

    /// Returns true if only some members have links to each other.
    pub(crate) fn is_sparse(&self) -> bool {
        self.raft.as_ref().is_some_and(Raft::is_sparse) && !self.has_released_leader()
    }

    fn has_released_leader(&self) -> bool {
        let lacks = |it: Member| self.directory.lacks(it.peer, Capabilities::PLACEMENT);
        self.leader().is_some_and(lacks)
    }

    pub(crate) fn leader(&self) -> Option<Member> {
        self.raft.as_ref().and_then(Raft::leader)
    }

    pub(super) fn parent(&self) -> Option<Member> {
        self.raft.as_ref().and_then(Raft::parent)
    }

    pub(super) fn is_linked(&self, peer: PeerId) -> bool {
        self.presence
            .linked()
            .binary_search_by_key(&peer, |it| it.peer)
            .is_ok()
    }

    /// Returns true if this peer needs the voters' snapshots or digests.
    fn is_catching_up(&self) -> bool {
        self.state_sync.session.is_some() || self.is_diverged()
    }

    /// Returns true if this peer looks for a running group, and not for peers that start with it.
    pub(crate) fn seeks_history(&self) -> bool {
        let intent = self.formation.bootstrap_intent();
        self.raft.is_none() && matches!(intent, BootstrapIntent::Never | BootstrapIntent::Perhaps)
    }

    fn may_bootstrap(&self) -> bool {
        self.raft.is_none() && self.formation.bootstrap_intent() != BootstrapIntent::Never
    }
}

fn votes(members: &Configuration, peer: PeerId) -> bool {
    let mut voters = members.voters.iter().chain(&members.outgoing);
    voters.any(|it| it.peer == peer)
}
