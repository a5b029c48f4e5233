//! The links between followers: what the leader knows of them, and which it asks for.
//!
//! A follower reports its links whenever they change. The leader sends `Connect` in these cases:
//!
//! | Follower | Is asked to dial |
//! |---|---|
//! | a learner that is to be promoted | the voters, and the learner that is promoted with it |
//! | a voter that such a learner has not reached | that learner, in case the voter is behind NAT |
//! | a member that restores a snapshot | the voters, others that restore, and a few learners |
//! | a member that fetches entries from other members | the voters |
//!
//! Two members that should have a link, and have had none for a while, count as unreachable for
//! each other. The learners that would be best otherwise keep dialing, so a repaired network is
//! noticed. Any other pair is tried again after [`RETRY`]. A peer of an earlier release reports
//! nothing, dials everyone and counts as reachable.
//!
//! None of this affects a quorum. It only decides what the leader proposes.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::placement::{Pair, VoterChange, pair};
use crate::{
    canary::Bug,
    cursor::Index,
    id::{Member, PeerId},
    limits,
    outbox::Outbox,
    raft::{Raft, replication::progress::Mode, role::RoleState},
    time::Time,
    wire::{Capabilities, LISTED_PEERS, PlacementMessage, Requested},
};

/// The least time that two members get for a link: longer than one dial may take.
const TRIAL: Duration = Duration::from_secs(6);

/// How long a learner dials a voter before the voter dials too.
const REVERSE_DIAL: Duration = Duration::from_millis(500);

/// How long the failure of a pair is remembered once neither dials the other.
const RETRY: Duration = Duration::from_secs(600);

/// The bytes of state that justify one more link for a restore: twice a handshake.
const BYTES_PER_PROVIDER: u64 = 64 << 10;

/// The most caught-up learners that serve one restore, beside the voters.
const LEARNER_PROVIDERS: usize = 8;

/// The heartbeats between repeated requests for a promotion, and for a restore.
const REPEAT: (u32, u32) = (4, 40);

/// The leader's knowledge of the links between its followers.
#[derive(Clone, Hash, Debug, Default)]
pub(in crate::raft) struct Connectivity {
    /// The pairs that lack a link that they should have, and since when.
    trials: BTreeMap<Pair, Time>,
    /// The next automatic change of the voters, and since when it has been that.
    pub(super) change: Option<(VoterChange, Time)>,
    /// Whether time alone may still change a decision.
    pub(in crate::raft) is_pending: bool,
}

/// The leader's knowledge of one follower's links, in one replication stream.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct FollowerLinks {
    reported: Option<Vec<PeerId>>,
    pub(in crate::raft) requested: Requested,
    repeat_at: Time,
}

/// A follower's side: the leader's request, and the last report.
#[derive(Clone, Hash, Debug, Default)]
pub(in crate::raft) struct OwnLinks {
    pub(in crate::raft) requested: Requested,
    /// The stream and the configuration of the last report. `None` once a link has changed.
    pub(in crate::raft) checked: Option<(u64, Index)>,
    reported: Option<(u64, Vec<PeerId>)>,
}

impl FollowerLinks {
    /// Returns false if the follower has reported that it has no link to `peer`.
    pub(in crate::raft) fn may_reach(&self, peer: PeerId) -> bool {
        self.reported.as_ref().is_none_or(|it| it.contains(&peer))
    }

    /// Returns the peers to which the follower has reported links.
    pub(in crate::raft) fn reported(&self) -> impl Iterator<Item = &PeerId> {
        self.reported.iter().flatten()
    }
}

impl Raft {
    /// Returns true if the group is too large for links between all members.
    pub(crate) fn is_sparse(&self) -> bool {
        self.configurations.latest().1.is_sparse()
    }

    /// Returns the links that the current leader has asked this peer for.
    pub(crate) fn requested_links(&self) -> &Requested {
        &self.own_links.requested
    }

    /// Takes the leader's request, which is always answered.
    pub(super) fn on_connect(&mut self, requested: Requested) {
        self.own_links = OwnLinks {
            requested,
            ..OwnLinks::default()
        };
    }

    /// On a follower: reports its links if they have changed. A voter lists only the voters.
    #[inline]
    pub(in crate::raft) fn report_links(&mut self, leader: Member, out: &mut Outbox) {
        let (index, configuration) = self.configurations.latest();
        let state = (self.stream_id, index);
        if self.own_links.checked.replace(state) == Some(state)
            || !self.directory.has(leader.peer, Capabilities::PLACEMENT)
        {
            return;
        }
        let mut linked = self.linked.clone();
        linked.retain(|it| configuration.is_voter(*it) || !self.configurations.votes());
        let is_urgent = |it: &Member| self.own_links.requested.urgent.contains(&it.peer);
        linked.sort_by_key(|it| !configuration.is_voter(*it) && !is_urgent(it));
        let peers = Vec::from_iter(linked.iter().take(LISTED_PEERS).map(|it| it.peer));
        let report = Some((self.stream_id, peers.clone()));
        if self.own_links.reported != report {
            self.own_links.reported = report;
            out.place(leader, PlacementMessage::Links(peers));
        }
    }

    /// On the leader: takes a follower's report.
    pub(super) fn on_links(&mut self, from: Member, peers: Vec<PeerId>) {
        if let RoleState::Leader(leader) = &mut self.role
            && let Some(progress) = leader.followers.get_mut(&from)
        {
            progress.links.reported = Some(peers);
        }
    }

    /// Returns true if either member has reported a link to the other, or cannot report any.
    pub(super) fn are_linked(&self, one: Member, other: Member) -> bool {
        let lists = |by: Member, of: Member| {
            let reported = self.links_of(by).and_then(|it| it.reported.as_ref());
            by == self.me
                || !self.directory.has(by.peer, Capabilities::PLACEMENT)
                || reported.is_some_and(|it| it.contains(&of.peer))
        };
        lists(one, other) || lists(other, one)
    }

    /// Returns the pairs of reachable members that have failed to connect.
    pub(super) fn unreachable_pairs(&self, now: Time) -> BTreeSet<Pair> {
        let RoleState::Leader(leader) = &self.role else {
            return BTreeSet::new();
        };
        let trials = leader.connectivity.trials.iter();
        let failed = trials.filter(|(_, since)| now.since(**since) >= self.trial_time());
        failed.map(|(pair, _)| *pair).collect()
    }

    /// Returns true if the learners of `change` have checked logs and links to the staying voters.
    pub(super) fn has_links(&self, change: &VoterChange) -> bool {
        // An idle learner of a large group is heard rarely, so it must have answered a request.
        let has_answered = |new: &Member| {
            !self.is_sparse()
                || !self.directory.has(new.peer, Capabilities::PLACEMENT)
                || (self.links_of(*new))
                    .is_some_and(|it| it.reported.is_some() && !it.requested.is_empty())
        };
        let is_linked = |(one, other): &(Member, Member)| self.are_linked(*one, *other);
        let is_ready = |new: &Member| has_answered(new) && self.has_checked_log(*new);
        change.parts().1.iter().all(is_ready) && self.pairs_of(change).iter().all(is_linked)
    }

    /// On the leader, at each heartbeat: plans the next change, and asks for the links that it and
    /// the restores need.
    pub(in crate::raft) fn tick_connectivity(&mut self, now: Time, out: &mut Outbox) {
        let (next, changes) = self.planned_changes(now);
        for new in changes.iter().flat_map(|it| it.parts().1) {
            self.prepare_promotion(now, *new);
        }
        let mut wanted = Vec::from_iter(changes.iter().flat_map(|it| self.pairs_of(it)));
        let mut voters = self.configurations.latest().1.voters.clone();
        voters.retain(|it| self.linked.contains(it));
        for (at, one) in voters.iter().enumerate() {
            wanted.extend(voters[..at].iter().map(|other| (*one, *other)));
        }
        wanted.retain(|(one, other)| !self.are_linked(*one, *other));
        let trials = self.next_trials(now, &wanted);
        let mut requests = self.restore_requests();
        for change in changes
            .iter()
            .filter(|it| self.is_sparse() || !self.has_links(it))
        {
            let voters = &self.configurations.latest().1.voters;
            for new in change.parts().1 {
                let others = voters
                    .iter()
                    .chain(change.parts().1)
                    .filter(|it| *it != new);
                let urgent = &mut requests.entry(*new).or_default().urgent;
                urgent.extend(others.map(|it| it.peer));
            }
        }
        for (new, voter) in &wanted {
            let since = trials.get(&pair(new.peer, voter.peer));
            if since.is_some_and(|since| now.since(*since) >= REVERSE_DIAL) {
                requests.entry(*voter).or_default().paced.push(new.peer);
            }
        }
        self.request_links(now, requests, out);
        let is_trying = trials.values().any(|it| now.since(*it) < self.trial_time());
        if let RoleState::Leader(leader) = &mut self.role {
            let state = &mut leader.connectivity;
            let before = state
                .change
                .take()
                .filter(|it| Some(&it.0) == next.as_ref());
            state.change = before.or(next.map(|next| (next, now)));
            (state.trials, state.is_pending) = (trials, is_trying || state.change.is_some());
        }
    }

    /// Returns the next automatic change, and all changes whose learners should dial.
    fn planned_changes(&self, now: Time) -> (Option<VoterChange>, Vec<VoterChange>) {
        let mut placement = self.placement(now);
        let next = placement.next_change();
        let leavers = self.leaving_voters();
        let mut changes = Vec::from_iter(leavers.iter().filter_map(|it| placement.replace(*it)));
        changes.extend(next.clone());
        if !placement.unreachable.is_empty() {
            let is_voter =
                |peer: &PeerId| placement.voters.iter().any(|it| it.member.peer == *peer);
            let among_voters = placement.unreachable.iter().copied();
            let among_voters = among_voters.filter(|(one, other)| is_voter(one) && is_voter(other));
            placement.unreachable = among_voters.collect();
            changes.extend(placement.next_change());
        }
        (next, changes)
    }

    /// Returns the links that `change` needs, each with a learner first. The leader's own are left
    /// out, and so are those to voters that it has no link to.
    fn pairs_of(&self, change: &VoterChange) -> Vec<(Member, Member)> {
        let is_exempt = self.planted.has_bug(Bug::PromotedWithoutLinks);
        if is_exempt || matches!(change, VoterChange::Restart { .. }) {
            return Vec::new();
        }
        let (old, entering) = change.parts();
        let mut others = self.configurations.latest().1.voters.clone();
        others.retain(|it| Some(*it) != old && self.linked.contains(it));
        let mut pairs = Vec::new();
        for new in entering {
            pairs.extend(others.iter().map(|other| (*new, *other)));
            others.push(*new);
        }
        pairs
    }

    /// Returns the trials of the `wanted` pairs, and the failures that are still remembered.
    fn next_trials(&self, now: Time, wanted: &[(Member, Member)]) -> BTreeMap<Pair, Time> {
        let RoleState::Leader(leader) = &self.role else {
            return BTreeMap::new();
        };
        let linked = |peer: PeerId| self.linked.iter().copied().find(|it| it.peer == peer);
        let before = &leader.connectivity.trials;
        let mut trials = before.clone();
        trials.retain(|(one, other), since| {
            let members = linked(*one).zip(linked(*other));
            (self.trial_time()..RETRY).contains(&now.since(*since))
                && members.is_some_and(|(one, other)| !self.are_linked(one, other))
        });
        for pair in wanted.iter().map(|(one, other)| pair(one.peer, other.peer)) {
            trials.insert(pair, before.get(&pair).copied().unwrap_or(now));
        }
        trials
    }

    /// Returns the links that each follower needs to catch up.
    fn restore_requests(&self) -> BTreeMap<Member, Requested> {
        let RoleState::Leader(leader) = &self.role else {
            return BTreeMap::new();
        };
        let configuration = self.configurations.latest().1;
        let (mut restoring, mut providers, mut all) = (Vec::new(), Vec::new(), BTreeMap::new());
        let voters = || Requested {
            urgent: Vec::from_iter(configuration.all_voters().iter().map(|it| it.peer)),
            paced: Vec::new(),
        };
        for (member, progress) in &leader.followers {
            let is_restoring = matches!(progress.mode, Mode::Behind | Mode::Stage(_));
            if is_restoring && self.linked.contains(member) {
                restoring.push(*member);
            } else if progress.mode == Mode::Replicate && configuration.is_learner(*member) {
                providers.push(*member);
            } else if matches!(progress.mode, Mode::Delegate(_)) && configuration.is_sparse() {
                all.insert(*member, voters());
            }
        }
        let affordable = self.state_bytes.unwrap_or(0) / BYTES_PER_PROVIDER;
        let affordable = affordable.min(limits::SWARM_PEERS as u64) as usize;
        let request = |(at, member): (usize, &Member)| {
            // Neighbors on a ring name each other, so the links of a crowd grow with its size.
            let ring = restoring.iter().enumerate().filter(|(other, _)| {
                let distance = other.abs_diff(at);
                (1..=affordable / 2).contains(&distance.min(restoring.len() - distance))
            });
            let (earlier, later) = providers.split_at(providers.partition_point(|it| it < member));
            let providers = later.iter().chain(earlier);
            let providers = providers.take(affordable.min(LEARNER_PROVIDERS));
            let paced = ring.map(|(_, it)| it).chain(providers);
            let requested = Requested {
                paced: paced.map(|it| it.peer).collect(),
                ..voters()
            };
            (*member, requested)
        };
        all.extend(restoring.iter().enumerate().map(request));
        all
    }

    /// Sends the requests that have changed, and repeats the others in case they were lost.
    fn request_links(&mut self, now: Time, mut all: BTreeMap<Member, Requested>, out: &mut Outbox) {
        let is_sparse = self.is_sparse();
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        for (member, progress) in &mut leader.followers {
            let (links, mut requested) = (&mut progress.links, all.remove(member));
            requested.take_if(|_| !self.directory.has(member.peer, Capabilities::PLACEMENT));
            let mut requested = requested.unwrap_or_default();
            requested.urgent.sort_unstable();
            requested.urgent.dedup();
            if requested == links.requested && (requested.is_empty() || now < links.repeat_at) {
                continue;
            }
            let is_level = progress.mode == Mode::Replicate;
            if is_sparse && is_level && links.requested.is_empty() && !requested.urgent.is_empty() {
                links.reported = None;
            }
            let heartbeats = if is_level { REPEAT.0 } else { REPEAT.1 };
            links.repeat_at = now.after(self.profile.heartbeat.saturating_mul(heartbeats));
            links.requested = requested.clone();
            out.mark("placement.links_requested");
            out.place(*member, PlacementMessage::Connect(requested));
        }
    }

    fn trial_time(&self) -> Duration {
        self.profile.election_max.saturating_mul(2).max(TRIAL)
    }

    fn links_of(&self, member: Member) -> Option<&FollowerLinks> {
        match &self.role {
            RoleState::Leader(leader) => Some(&leader.followers.get(&member)?.links),
            _ => None,
        }
    }
}
