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

use super::placement::{Pair, Reason, VoterChange, pair};
use crate::{
    canary::Bug,
    cursor::Index,
    id::{Member, PeerId},
    limits,
    outbox::Outbox,
    raft::{Raft, assessment::Duty},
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

/// The heartbeats between repeated requests for a promotion.
const REPEAT_FOR_PROMOTION: u32 = 4;

/// The heartbeats between repeated requests for a restore.
const REPEAT_FOR_RESTORE: u32 = 40;

/// The leader's knowledge of the links between its followers.
#[derive(Clone, Hash, Debug, Default)]
pub(in crate::raft) struct Connectivity {
    /// The pairs that lack a link that they should have, and since when.
    trials: BTreeMap<Pair, Time>,
    /// The next automatic change of the voters, and since when it has been that.
    pub(super) change: Option<(VoterChange, Time)>,
    /// Whether time alone may still change a decision.
    pub(super) is_pending: bool,
}

/// The leader's knowledge of one follower's links, in one replication stream.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct FollowerLinks {
    reported: Option<Vec<PeerId>>,
    requested: Requested,
    repeat_at: Time,
}

/// A follower's side: the leader's request, and the last report.
#[derive(Clone, Hash, Debug, Default)]
pub(in crate::raft) struct OwnLinks {
    requested: Requested,
    /// The stream and the configuration of the last report. `None` once a link has changed.
    checked: Option<(u64, Index)>,
    reported: Option<(u64, Vec<PeerId>)>,
}

impl FollowerLinks {
    /// Returns false if the follower has reported that it has no link to `peer`.
    pub(in crate::raft) fn may_reach(&self, peer: PeerId) -> bool {
        self.reported
            .as_ref()
            .is_none_or(|peers| peers.contains(&peer))
    }

    /// Returns the peers to which the follower has reported links.
    pub(in crate::raft) fn reported(&self) -> impl Iterator<Item = &PeerId> {
        self.reported.iter().flatten()
    }

    /// Returns true if the leader has asked the follower for no link.
    pub(in crate::raft) fn is_idle(&self) -> bool {
        self.requested.is_empty()
    }
}

impl Raft {
    /// Returns true if the group is too large for links between all members.
    pub(crate) fn is_sparse(&self) -> bool {
        self.configurations.latest().1.is_sparse()
    }

    /// Returns the links that the current leader has asked this peer for.
    pub(crate) fn requested_links(&self) -> &Requested {
        &self.membership.own_links.requested
    }

    /// Drops the previous leader's request, and what that leader was told.
    pub(in crate::raft) fn forget_link_requests(&mut self) {
        self.membership.own_links = OwnLinks::default();
    }

    pub(in crate::raft) fn on_links_changed(&mut self) {
        self.membership.own_links.checked = None;
    }

    /// Takes the leader's request, which is always answered.
    pub(super) fn on_connect(&mut self, requested: Requested) {
        self.membership.own_links = OwnLinks {
            requested,
            ..OwnLinks::default()
        };
    }

    /// On a follower: reports its links if they have changed. A voter lists only the voters.
    #[inline]
    pub(in crate::raft) fn report_links(&mut self, leader: Member, out: &mut Outbox) {
        let (index, configuration) = self.configurations.latest();
        let state = (self.stream.id(), index);
        if self.membership.own_links.checked.replace(state) == Some(state)
            || !self.peers.has(leader.peer, Capabilities::PLACEMENT)
        {
            return;
        }
        let mut linked = self.peers.linked().to_vec();
        linked.retain(|member| configuration.is_voter(*member) || !self.configurations.votes());
        let is_urgent = |member: &Member| self.requested_links().urgent.contains(&member.peer);
        linked.sort_by_key(|member| !configuration.is_voter(*member) && !is_urgent(member));
        let peers = Vec::from_iter(linked.iter().take(LISTED_PEERS).map(|member| member.peer));
        let report = Some((self.stream.id(), peers.clone()));
        if self.membership.own_links.reported != report {
            self.membership.own_links.reported = report;
            out.place(leader, PlacementMessage::Links(peers));
        }
    }

    /// On the leader: takes a follower's report.
    pub(super) fn on_links(&mut self, from: Member, peers: Vec<PeerId>) {
        if let Some(progress) = self.role.progress_mut(from) {
            progress.links.reported = Some(peers);
        }
    }

    /// Returns true if either member has reported a link to the other, or cannot report any.
    pub(super) fn are_linked(&self, one: Member, other: Member) -> bool {
        let lists = |by: Member, of: Member| {
            let reported = self.links_of(by).and_then(|links| links.reported.as_ref());
            by == self.me
                || !self.peers.has(by.peer, Capabilities::PLACEMENT)
                || reported.is_some_and(|peers| peers.contains(&of.peer))
        };
        lists(one, other) || lists(other, one)
    }

    /// Returns the pairs of reachable members that have failed to connect.
    pub(super) fn unreachable_pairs(&self, now: Time) -> BTreeSet<Pair> {
        let Some(leader) = self.role.leader() else {
            return BTreeSet::new();
        };
        let trials = leader.membership.connectivity.trials.iter();
        let failed = trials.filter(|(_, since)| now.since(**since) >= self.trial_time());
        failed.map(|(pair, _)| *pair).collect()
    }

    /// Returns true if the learners of `change` have checked logs and links to the staying voters.
    pub(super) fn has_links(&self, change: &VoterChange) -> bool {
        // An idle learner of a large group is heard rarely, so it must have answered a request.
        let has_answered = |new: &Member| {
            !self.is_sparse()
                || !self.peers.has(new.peer, Capabilities::PLACEMENT)
                || (self.links_of(*new))
                    .is_some_and(|links| links.reported.is_some() && !links.requested.is_empty())
        };
        let is_linked = |(one, other): &(Member, Member)| self.are_linked(*one, *other);
        let is_ready = |new: &Member| has_answered(new) && self.has_checked_log(*new);
        change.new.iter().all(is_ready) && self.pairs_of(change).iter().all(is_linked)
    }

    /// On the leader, at each heartbeat: plans the next change, and asks for the links that it and
    /// the restores need.
    pub(in crate::raft) fn tick_connectivity(&mut self, now: Time, out: &mut Outbox) {
        let (next, changes) = self.planned_changes(now);
        for new in changes.iter().flat_map(|change| &change.new) {
            self.prepare_promotion(now, *new);
        }
        let mut wanted = Vec::from_iter(changes.iter().flat_map(|change| self.pairs_of(change)));
        let mut voters = self.configurations.latest().1.voters.clone();
        voters.retain(|voter| self.peers.is_linked(*voter));
        for (at, one) in voters.iter().enumerate() {
            wanted.extend(voters[..at].iter().map(|other| (*one, *other)));
        }
        wanted.retain(|(one, other)| !self.are_linked(*one, *other));
        let trials = self.next_trials(now, &wanted);
        let mut requests = self.restore_requests(now);
        for change in changes
            .iter()
            .filter(|change| self.is_sparse() || !self.has_links(change))
        {
            let voters = &self.configurations.latest().1.voters;
            for new in &change.new {
                let others = voters
                    .iter()
                    .chain(&change.new)
                    .filter(|other| *other != new);
                let urgent = &mut requests.entry(*new).or_default().urgent;
                urgent.extend(others.map(|other| other.peer));
            }
        }
        for (new, voter) in &wanted {
            let since = trials.get(&pair(new.peer, voter.peer));
            if since.is_some_and(|since| now.since(*since) >= REVERSE_DIAL) {
                requests.entry(*voter).or_default().paced.push(new.peer);
            }
        }
        self.request_links(now, requests, out);
        let is_trying = trials
            .values()
            .any(|since| now.since(*since) < self.trial_time());
        if let Some(leader) = self.role.leader_mut() {
            let state = &mut leader.membership.connectivity;
            let before = state
                .change
                .take()
                .filter(|planned| Some(&planned.0) == next.as_ref());
            state.change = before.or(next.map(|next| (next, now)));
            state.trials = trials;
            state.is_pending = is_trying || state.change.is_some();
        }
    }

    /// Returns the next automatic change, and all changes whose learners should dial.
    fn planned_changes(&self, now: Time) -> (Option<VoterChange>, Vec<VoterChange>) {
        let mut placement = self.placement(now);
        let next = placement.next_change();
        let leavers = self.leaving_voters();
        let mut changes = Vec::from_iter(
            leavers
                .iter()
                .filter_map(|leaver| placement.replace(*leaver, Reason::Order)),
        );
        changes.extend(next.clone());
        if !placement.unreachable.is_empty() {
            let is_voter = |peer: &PeerId| {
                placement
                    .voters
                    .iter()
                    .any(|voter| voter.member.peer == *peer)
            };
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
        if is_exempt || change.reason == Reason::Restart {
            return Vec::new();
        }
        let mut others = self.configurations.latest().1.voters.clone();
        others.retain(|voter| !change.old.contains(voter) && self.peers.is_linked(*voter));
        let mut pairs = Vec::new();
        for new in &change.new {
            pairs.extend(others.iter().map(|other| (*new, *other)));
            others.push(*new);
        }
        pairs
    }

    /// Returns the trials of the `wanted` pairs, and the failures that are still remembered.
    fn next_trials(&self, now: Time, wanted: &[(Member, Member)]) -> BTreeMap<Pair, Time> {
        let Some(leader) = self.role.leader() else {
            return BTreeMap::new();
        };
        let linked = |peer: PeerId| {
            self.peers
                .linked()
                .iter()
                .copied()
                .find(|member| member.peer == peer)
        };
        let before = &leader.membership.connectivity.trials;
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
    fn restore_requests(&self, now: Time) -> BTreeMap<Member, Requested> {
        let Some(leader) = self.role.leader() else {
            return BTreeMap::new();
        };
        let configuration = self.configurations.latest().1;
        let (mut restoring, mut providers, mut all) = (Vec::new(), Vec::new(), BTreeMap::new());
        let voters = || Requested {
            urgent: Vec::from_iter(configuration.all_voters().iter().map(|voter| voter.peer)),
            paced: Vec::new(),
        };
        for (member, progress) in leader.followers.iter() {
            let is_restoring = progress.is_restoring();
            if is_restoring && self.peers.is_linked(*member) {
                restoring.push(*member);
            } else if progress.is_replicating() && configuration.is_learner(*member) {
                providers.extend(self.assess(now, *member).can(Duty::Feed).then_some(*member));
            } else if progress.is_delegating() && configuration.is_sparse() {
                all.insert(*member, voters());
            }
        }
        let affordable = self.local_state.state_bytes().unwrap_or(0) / BYTES_PER_PROVIDER;
        let affordable = affordable.min(limits::SWARM_PEERS as u64) as usize;
        let request = |(at, member): (usize, &Member)| {
            // Neighbors on a ring name each other, so the links of a crowd grow with its size.
            let ring = restoring.iter().enumerate().filter(|(other, _)| {
                let distance = other.abs_diff(at);
                (1..=affordable / 2).contains(&distance.min(restoring.len() - distance))
            });
            let (earlier, later) =
                providers.split_at(providers.partition_point(|other| other < member));
            let providers = later.iter().chain(earlier);
            let providers = providers.take(affordable.min(LEARNER_PROVIDERS));
            let paced = ring.map(|(_, other)| other).chain(providers);
            let requested = Requested {
                paced: paced.map(|other| other.peer).collect(),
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
        let Some(leader) = self.role.leader_mut() else {
            return;
        };
        for (member, progress) in leader.followers.iter_mut() {
            let is_level = progress.is_replicating();
            let (links, mut requested) = (&mut progress.links, all.remove(member));
            requested.take_if(|_| !self.peers.has(member.peer, Capabilities::PLACEMENT));
            let mut requested = requested.unwrap_or_default();
            requested.urgent.sort_unstable();
            requested.urgent.dedup();
            if requested == links.requested && (requested.is_empty() || now < links.repeat_at) {
                continue;
            }
            if is_sparse && is_level && links.requested.is_empty() && !requested.urgent.is_empty() {
                links.reported = None;
            }
            let heartbeats = if is_level {
                REPEAT_FOR_PROMOTION
            } else {
                REPEAT_FOR_RESTORE
            };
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
        Some(&self.role.progress(member)?.links)
    }
}
