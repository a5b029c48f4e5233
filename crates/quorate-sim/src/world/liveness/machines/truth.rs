//! The truth about each machine, and the checks of the leader's changes and claims against it.
//!
//! Each change of the voters must keep [the rules](crate::check::voter_rules), and:
//!
//! - `claim-counts-able-voters`: the failures that the leader claims to survive, and the target of
//!   its transfer, rest on no voter that is down, behind or without a working disk.
//! - `weakened-group-says-so`: a durable voter that was removed without a successor is reported
//!   until it is back, or the group has as many voters again.
//!
//! The leader learns of an event late, so a machine is unable only after [`NOTICE`], and may still
//! count as failed for a while after its return.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_core::{
    Bootstrap, Configuration, Cursor, GroupView, Index, Member, PeerId, PeerInput, Role,
    membership::StuckReason, unstable::dropped_voters,
};

use super::{Power, SHRINK_AFTER};
use crate::{
    check::voter_rules::{Change, Departure, Truth, judge},
    scenario::machine_plan::MachineKind,
    world::World,
};

/// The time in which a leader notices that a machine is down.
const NOTICE: Duration = Duration::from_secs(1);

/// The same beside a thin link, whose long round trips lengthen the leader's timeouts.
const SLOW_NOTICE: Duration = Duration::from_secs(4);

/// The time for which a peer keeps its estimate of a round trip after the link has improved.
const ROUND_TRIP_HOLD: Duration = Duration::from_secs(10);

/// The time in which a leader notices that a machine is well again.
const RECOVERY: Duration = Duration::from_secs(3);

/// What has happened to one machine.
#[derive(Debug, Default)]
pub(super) struct Condition {
    pub(super) is_thin: bool,
    /// Since when the machine has been off or asleep.
    down_since: Option<Duration>,
    /// Since when the machine's test writes have failed.
    disk_fault_since: Option<Duration>,
    /// When the machine was last off, asleep, on a thin link or without a leader.
    troubled_at: Duration,
    /// The start of that trouble, until [`RECOVERY`] after it.
    troubled_since: Option<Duration>,
    /// Whether that trouble includes a request to leave.
    has_asked_to_leave: bool,
    /// An index that was committed while the leader could know that the machine was down.
    missed: Index,
}

/// What the checks remember of the group.
#[derive(Debug, Default)]
pub(super) struct Observations {
    /// The joint configurations that have been checked.
    checked: BTreeSet<Cursor>,
    /// When each incarnation has lost its log.
    lost: BTreeMap<Member, Duration>,
    /// When a machine last had a thin link.
    thin_at: Option<Duration>,
    /// The commit index at the last check.
    committed: Index,
    /// The target of the transfer at the last check.
    transfer: Option<Member>,
}

impl World {
    pub(super) fn set_power(&mut self, peer: usize, power: Power) {
        let now = self.now();
        let Some(machine) = self.machines.all.get_mut(&peer) else {
            return;
        };
        let condition = &mut machine.condition;
        if power != Power::On || machine.power != Power::On {
            condition.troubled_at = now;
            condition.troubled_since.get_or_insert(now);
        }
        machine.power = power;
        condition.has_asked_to_leave |= matches!(power, Power::Leaving(_));
        condition.down_since = matches!(power, Power::Asleep | Power::Off).then_some(now);
    }

    pub(super) fn set_disk_fault(&mut self, peer: usize, fault: Option<StuckReason>) {
        let (now, group) = (self.now(), self.group);
        let is_open = self.view(peer).is_some();
        self.call_peer(peer, |_| PeerInput::DiskTested(group, fault));
        if let Some(machine) = self.machines.all.get_mut(&peer) {
            machine.condition.disk_fault_since = fault.filter(|_| is_open).map(|_| now);
        }
    }

    pub(super) fn note_loss(&mut self, peer: usize) {
        let lost = self.nodes[peer].kept.member;
        let now = self.now();
        (self.machines.observed.lost).extend(lost.map(|member| (member, now)));
    }

    /// Updates the machines' conditions, and checks what the leader says.
    pub(super) fn observe_machines(&mut self) {
        let (now, committed) = (self.now(), self.machines.observed.committed);
        if self.machines.all.values().any(|it| it.condition.is_thin) {
            self.machines.observed.thin_at = Some(now);
        }
        let notice = self.notice();
        for peer in self.machines.with(|_| true) {
            let follows = |view: GroupView<'_>| {
                view.leader.is_some() && view.durable >= committed && !view.is_leaving()
            };
            let is_current = self.view(peer).is_some_and(follows);
            let Some(machine) = self.machines.all.get_mut(&peer) else {
                continue;
            };
            let condition = &mut machine.condition;
            if condition
                .down_since
                .is_some_and(|at| now - at > notice + NOTICE)
            {
                condition.missed = committed;
            }
            if machine.power != Power::On || condition.is_thin || !is_current {
                condition.troubled_at = now;
                condition.troubled_since.get_or_insert(now);
            } else if now - condition.troubled_at > RECOVERY {
                condition.troubled_since = None;
                condition.has_asked_to_leave = false;
            }
        }
        self.machines.observed.committed = self.checkers.committed();
        let Some(leader) = self.leader().filter(|leader| self.is_awake(*leader)) else {
            return;
        };
        self.judge_claim(leader);
        self.judge_dropped_voters(leader);
    }

    /// Checks the change of the voters that a leader has proposed in its last turn.
    pub(in crate::world) fn judge_voter_change(&mut self, number: usize) {
        if self.machines.all.is_empty() {
            return;
        }
        let Some(view) = self
            .view(number)
            .filter(|view| view.configuration.is_joint())
        else {
            return;
        };
        let cursor = Cursor::new(view.ballot.term, view.configuration_index);
        let is_own = view.role == Role::Leader && view.term_at(cursor.index) == Some(cursor.term);
        if !is_own || self.machines.observed.checked.contains(&cursor) {
            return;
        }
        let Configuration {
            voters, outgoing, ..
        } = view.configuration;
        let truths = |members: &[Member], others: &[Member], is_in_both: bool| {
            let chosen = (members.iter()).filter(|member| others.contains(member) == is_in_both);
            Vec::from_iter(chosen.filter_map(|member| self.truth(*member)))
        };
        let asked = self.machines.all.values().map(|it| it.plan.asked_voters);
        let change = Change {
            staying: truths(voters, outgoing, true),
            leaving: truths(outgoing, voters, false),
            entering: truths(voters, outgoing, false),
            asked: asked.max().unwrap_or(0),
            expected: match self.nodes[number].plan.form {
                Bootstrap::Expect(peers) => peers,
                _ => 0,
            },
        };
        self.machines.observed.checked.insert(cursor);
        self.checkers.note(self.spot(number), judge(&change));
    }

    fn notice(&self) -> Duration {
        let thin_at = self.machines.observed.thin_at;
        if thin_at.is_some_and(|at| self.now() - at < ROUND_TRIP_HOLD + SLOW_NOTICE) {
            SLOW_NOTICE
        } else {
            NOTICE
        }
    }

    /// Returns true if the machine has run for long enough to know the others' conditions.
    fn is_awake(&self, peer: usize) -> bool {
        let machine = self.machines.all.get(&peer);
        machine.is_some_and(|it| {
            it.power == Power::On && self.now() - it.condition.troubled_at > NOTICE
        })
    }

    fn judge_claim(&mut self, leader: usize) {
        let Some(view) = self.view(leader) else {
            return;
        };
        let is_unable = |member: &Member| self.truth(*member).is_some_and(|it| it.is_unable);
        let voters = &view.configuration.voters;
        let unable = voters.iter().filter(|voter| is_unable(voter));
        let unable = Vec::from_iter(unable.map(|voter| self.numbers[&voter.peer]));
        let spare = (voters.len() - unable.len()).saturating_sub(voters.len() / 2 + 1);
        // A claim is about the voters of the last heartbeat.
        let claim = view
            .fault_tolerance()
            .filter(|_| view.configuration_index <= view.commit);
        let claimed = claim.map_or(0, |(failures, _)| failures);
        let target = view.leader_transfer();
        let is_bad_target =
            target.is_some_and(|it| is_unable(&it)) && target != self.machines.observed.transfer;
        self.machines.observed.transfer = target;
        if claimed > spare {
            let detail =
                format!("the leader claims {claimed} spare voters, but {unable:?} cannot commit");
            self.found_at(leader, "claim-counts-able-voters", detail);
        } else if is_bad_target {
            let detail = "the target of a transfer is down or behind".to_owned();
            self.found_at(leader, "claim-counts-able-voters", detail);
        }
    }

    fn judge_dropped_voters(&mut self, leader: usize) {
        let Some(view) = self.view(leader) else {
            return;
        };
        let committed = view.genesis.map(|it| self.checkers.configurations_in(it));
        let committed = committed.unwrap_or_default();
        if view.configuration_index > view.commit {
            return;
        }
        let mut dropped: BTreeMap<PeerId, usize> = BTreeMap::new();
        for Configuration {
            voters,
            outgoing,
            learners,
        } in committed
        {
            if voters.iter().all(|voter| outgoing.contains(voter)) {
                let is_durable = |it: &&Member| self.truth(**it).is_some_and(|it| it.is_durable);
                let leavers = outgoing.iter().filter(is_durable);
                dropped.extend(leavers.map(|voter| (voter.peer, outgoing.len())));
            }
            // The stored learners include the records, whose keys belong to no machine.
            let is_back = |peer: &PeerId| voters.iter().chain(learners).any(|it| it.peer == *peer);
            dropped.retain(|peer, before| !is_back(peer) && voters.len() < *before);
        }
        let reported = dropped_voters(&view);
        let is_hidden = |peer: &&PeerId| {
            !reported.contains(peer) && view.configuration.life_of(**peer).is_none()
        };
        if let Some(peer) = dropped.keys().find(is_hidden) {
            let detail = format!("nothing names the removed voter {}", self.numbers[peer]);
            self.found_at(leader, "weakened-group-says-so", detail);
        } else if !reported.is_empty() {
            self.mark("machines: a removed voter is reported");
        }
    }

    fn truth(&self, member: Member) -> Option<Truth> {
        let (peer, now) = (*self.numbers.get(&member.peer)?, self.now());
        let machine = self.machines.all.get(&peer)?;
        let condition = &machine.condition;
        let is_durable = machine.plan.kind != MachineKind::InMemory;
        let lost_at = self.machines.observed.lost.get(&member).copied();
        let troubled_since = condition.troubled_since.into_iter().chain(lost_at).min();
        let departure = match troubled_since {
            None => Departure::None,
            _ if condition.has_asked_to_leave && is_durable => Departure::Stopped,
            _ if condition.has_asked_to_leave => Departure::Left,
            Some(since) if now - since + NOTICE >= SHRINK_AFTER => Departure::LongAway,
            Some(_) => Departure::Failed,
        };
        let faults = [lost_at, condition.down_since, condition.disk_fault_since];
        let is_behind = |view: GroupView<'_>| view.me == member && view.durable < condition.missed;
        let zone = self.placement.zone(peer);
        Some(Truth {
            is_durable,
            zone: zone.and_then(|zone| zone.bytes().last()?.checked_sub(b'0')),
            departure,
            is_unable: faults
                .into_iter()
                .flatten()
                .any(|at| now - at > self.notice())
                || self.view(peer).is_some_and(is_behind),
        })
    }
}
