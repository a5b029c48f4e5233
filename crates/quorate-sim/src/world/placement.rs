//! Zones and voter priorities, and the invariants of the choice of voters.
//!
//! - `promoted-reaches-voters`: a promoted learner has had a link to each voter that stays and that
//!   the leader reaches.
//! - `voters-stop-changing`: without faults, the voters become steady.
//! - `zone-loss-survived`: the steady voters survive the loss of any zone, if any voters could.
//! - `tolerance-is-true`: every member then reports what the group survives.
//!
//! The invariants apply only to runs that place a peer.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_core::{Configuration, Member, MemberChange, PeerInput, PeerOutput, Role};

use super::World;
use crate::{
    scenario::fault::{Fault, FaultKind},
    util::text::text,
};

/// A time without a change of members after which they are steady. It exceeds a trial of links and
/// the wait before a swap together.
const STEADY: Duration = Duration::from_secs(10);

/// How many times [`STEADY`] the changes may go on: enough to swap every voter twice.
const STEADY_ROUNDS: usize = 6;

/// The placement of a run's peers.
#[derive(Debug, Default)]
pub(crate) struct Placement {
    /// The limit on the memory of each peer's log.
    max_log_bytes: Option<u64>,
    /// The zone and the voter priority of each peer that has been given any.
    settings: BTreeMap<usize, (Option<String>, u32)>,
    /// The pairs of peers that have ever had a link, in both orders.
    pub(super) linked: BTreeSet<(usize, usize)>,
    /// The joint configurations that have been checked.
    checked: Vec<Configuration>,
    /// The peers that an operator has asked to promote, which needs no links.
    promoted: BTreeSet<usize>,
}

impl Placement {
    pub(crate) fn note_change(&mut self, change: MemberChange, peer: usize) {
        self.promoted
            .extend((change == MemberChange::Promote).then_some(peer));
    }

    pub(super) fn zone(&self, peer: usize) -> Option<&str> {
        self.settings.get(&peer)?.0.as_deref()
    }
}

impl World {
    /// Sets the zone and the voter priority of `peer`, from its next turn on and after restarts.
    pub fn place(&mut self, peer: usize, zone: Option<&str>, voter_priority: u32) {
        let setting = (zone.map(str::to_owned), voter_priority);
        self.placement.settings.insert(peer, setting);
    }

    /// Limits the memory of every peer's log from now on, as the command does in a container.
    pub(super) fn limit_logs(&mut self, bytes: u64) {
        self.placement.max_log_bytes = Some(bytes);
        // The limit applies only to a peer that knows its free space.
        for peer in 0..self.peers() {
            self.set_volume(peer, u64::from(u32::MAX));
        }
    }

    pub(super) fn are_logs_limited(&self) -> bool {
        self.placement.max_log_bytes.is_some()
    }

    /// Gives a peer the limit of its log, once it has opened the group.
    pub(super) fn pass_log_limit(&mut self, number: usize, process: u64, output: &mut PeerOutput) {
        let (limit, group) = (self.placement.max_log_bytes, self.group);
        let Some(living) = self.nodes[number].living(process) else {
            return;
        };
        if living.profile.max_log_bytes != limit && living.peer.view(group).is_some() {
            living.profile.max_log_bytes = limit;
            let profile = living.profile.clone();
            let input = PeerInput::SetMemberProfile { group, profile };
            self.handle(number, process, input, output);
        }
    }

    /// Gives a peer its zone and its voter priority, once it has opened the group.
    pub(super) fn pass_placement(&mut self, number: usize, process: u64, output: &mut PeerOutput) {
        let (setting, group) = (self.placement.settings.get(&number), self.group);
        let Some(((zone, priority), living)) = setting.zip(self.nodes[number].living(process))
        else {
            return;
        };
        let profile = &mut living.profile;
        let is_new = (&profile.zone, profile.voter_priority) != (zone, *priority);
        if is_new && living.peer.view(group).is_some() {
            (profile.zone, profile.voter_priority) = (zone.clone(), *priority);
            let profile = profile.clone();
            let input = PeerInput::SetMemberProfile { group, profile };
            self.handle(number, process, input, output);
        }
    }

    /// Checks the promotions that a leader has proposed in its last turn.
    pub(super) fn judge_promotions(&mut self, number: usize) {
        if self.placement.settings.is_empty() {
            return;
        }
        let view = self.view(number).filter(|it| it.role == Role::Leader);
        let is_new = |it: &Configuration| it.is_joint() && !self.placement.checked.contains(it);
        let Some(view) = view.filter(|it| is_new(it.configuration)) else {
            return;
        };
        let (joint, members) = (view.configuration.clone(), view.members());
        let number_of = |it: &Member| self.numbers.get(&it.peer).copied();
        let is_reached =
            |it: &&Member| (members.iter()).any(|one| one.member == **it && one.linked);
        let staying = joint.voters.iter().filter(|it| joint.outgoing.contains(it));
        let staying = Vec::from_iter(staying.filter(is_reached).filter_map(number_of));
        let is_new = |it: &&Member| joint.outgoing.iter().all(|old| old.peer != it.peer);
        let entering = joint.voters.iter().filter(is_new).filter_map(number_of);
        let entering = entering.filter(|it| !self.placement.promoted.contains(it));
        let mut pairs = entering.flat_map(|new| staying.iter().map(move |voter| (new, *voter)));
        if let Some((new, voter)) = pairs.find(|it| !self.placement.linked.contains(it)) {
            let detail = format!("peer {new} is promoted, but has never reached the voter {voter}");
            self.found_at(number, "promoted-reaches-voters", detail);
        }
        self.placement.checked.push(joint);
    }

    /// Returns true if two more voters could make the group survive fewer zones than `voters` do.
    pub(super) fn could_lose_zones(&self, voters: &[Member]) -> bool {
        let zone_of = |voter: &Member| self.placement.zone(*self.numbers.get(&voter.peer)?);
        let zones = Vec::from_iter(voters.iter().map(zone_of));
        let lost_with = |zone: &str| {
            let is_lost = |other: &&Option<&str>| other.is_none_or(|other| other == zone);
            zones.iter().filter(is_lost).count()
        };
        let mut survived = (zones.iter().flatten()).map(|zone| 2 * lost_with(zone) < voters.len());
        if (0..self.peers()).all(|peer| self.placement.zone(peer).is_some()) {
            survived.all(|is_survived| is_survived)
        } else {
            survived.any(|is_survived| is_survived)
        }
    }

    /// Waits until the members of a healed group are steady, and checks its voters.
    pub(super) fn await_steady_voters(&mut self) {
        if self.placement.settings.is_empty() || !self.all_are_healed() {
            return;
        }
        let is_steady = (0..STEADY_ROUNDS).any(|_| {
            let before = self.configurations().len();
            self.run_for(STEADY);
            self.configurations().len() == before
        });
        if is_steady {
            self.judge_zones();
        } else {
            let limit = STEADY * STEADY_ROUNDS as u32;
            let detail = text!("the members still change {} after the last fault", limit);
            self.found("voters-stop-changing", detail);
        }
    }

    fn judge_zones(&mut self) {
        let Some(view) = self.leader().and_then(|leader| self.view(leader)) else {
            return;
        };
        let (voters, mut zones) = (&view.configuration.voters, BTreeMap::new());
        let runs = |voter: &Member| (0..self.peers()).any(|peer| self.member(peer) == Some(*voter));
        if self.machines.in_memory() > 0 && !voters.iter().all(runs) {
            // A voter in memory has ended, and only a peer in memory could replace it.
            return;
        }
        let spare = (voters.len() - 1) / 2;
        for peer in 0..self.peers() {
            let votes = self.member(peer).is_some_and(|it| voters.contains(&it));
            let is_held = view.hold(self.nodes[peer].peer).is_some();
            let (voting, eligible) = zones.entry(self.placement.zone(peer)).or_insert((0, 0));
            *voting += usize::from(votes);
            *eligible += usize::from(!self.nodes[peer].plan.reader && !is_held);
        }
        let could_spread = !zones.contains_key(&None)
            && self.placement.promoted.is_empty()
            && self.machines.in_memory() == 0
            && zones.values().map(|it| it.1.min(spare)).sum::<usize>() >= voters.len();
        let with_voters = zones.iter().filter(|(_, it)| it.0 > 0);
        let unplaced = zones.get(&None).map_or(0, |it| it.0);
        let survived =
            with_voters.filter_map(|(zone, it)| Some(((*zone)?.into(), it.0 + unplaced <= spare)));
        let survived: Vec<(String, bool)> = survived.collect();
        // The leader announces the tolerance once per stream, which reliable links allow.
        let is_storm = |it: &Fault| matches!(it.kind, FaultKind::Storm { .. });
        let is_lossy = self.scenario.faults.iter().any(is_storm);
        let is_wrong = |peer: &usize| {
            let reported = self.view(*peer).and_then(|it| it.fault_tolerance());
            !is_lossy && reported != Some((spare, &survived))
        };
        if let Some((zone, _)) = survived.iter().find(|it| could_spread && !it.1) {
            let detail = format!("zone {zone} has most votes, although other members could vote");
            self.found("zone-loss-survived", detail);
        } else if let Some(peer) = (0..self.peers()).find(is_wrong) {
            let detail = format!("peer {peer} is wrong about the failures that the group survives");
            self.found_at(peer, "tolerance-is-true", detail);
        }
    }
}
