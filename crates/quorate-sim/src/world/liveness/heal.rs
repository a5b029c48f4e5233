//! Ends the faults, first for a quorum while the permanent faults persist, and then for all peers.
//!
//! A peer may stay broken only if the healed peers have a quorum without it. A voter is *fit* if it
//! is healed, still has everything that it acknowledged, is not leaving, and runs the active
//! version. These conditions must hold:
//!
//! - Fit voters are a majority of each half of the last committed configuration, and of the last
//!   configuration in every log that has all committed entries.
//! - One fit voter has the state, or a log from which to build it.
//! - Both remain true if the leader promotes learners that are broken or out of space, also in
//!   place of a voter that was absent or stuck until just now. The leader cannot know about either.
//!
//! Every committed entry is then in a fit voter's log, and one fit voter can win an election.
//!
//! A broken peer without a history is stopped, because several of them could bootstrap a second
//! history in their partition. A group with a split brain is healed as a whole, because its
//! resolution depends on all peers.

use std::collections::BTreeSet;

use quorate_core::{
    Bootstrap, Configuration, Genesis, GenesisId, GroupView, Member, Role, unstable::stuck_members,
};

use crate::{
    scenario::{
        Storage,
        permanent::{PermanentFault, PermanentFaultKind},
    },
    util::{rng::DurationRange, text::text},
    world::{World, faults::inject::FaultEnd, node::Process},
};

/// The latency of a disk that stays slow.
const SLOW: DurationRange = DurationRange::micros(200_000, 2_000_000);

/// Returns true if a leader finds `member` stuck, or may do so at its next look.
fn may_be_stuck(leader: &GroupView<'_>, member: Member) -> bool {
    let progress = leader.members().into_iter().find(|it| it.member == member);
    let matched = progress.and_then(|it| Some(it.followed?.matched));
    matched.is_some_and(|matched| matched < leader.commit)
        || (stuck_members(leader).iter()).any(|(peer, _)| *peer == member.peer)
}

impl World {
    /// Ends all faults, and starts every peer that is down.
    pub fn heal(&mut self) {
        self.healed = (0..self.peers()).collect();
        self.gone.clear();
        self.trace.fault(self.at, || "all faults end".to_owned());
        self.repair_healed();
    }

    /// Ends all faults except the scenario's permanent ones that leave a quorum. Returns true if a
    /// peer stays broken.
    pub(crate) fn heal_quorum(&mut self) -> bool {
        // A peer whose disk has failed cannot be counted on.
        let lost = |_: &u64, lift: &mut FaultEnd| matches!(lift, FaultEnd::DiskLost(..));
        for (_, lift) in self.fault_ends.extract_if(.., lost).collect::<Vec<_>>() {
            self.end_fault(lift);
        }
        let broken = self.stay_broken();
        if broken.is_empty() {
            return false;
        }
        let stays = |peer: &usize| broken.iter().any(|one| one.peer == *peer);
        self.healed = (0..self.peers()).filter(|peer| !stays(peer)).collect();
        self.trace
            .fault(self.at, || text!("all faults end, except that {}", broken));
        self.repair_healed();
        for one in broken {
            self.break_for_good(one);
        }
        true
    }

    /// Returns true if no peer stays broken.
    pub(crate) fn all_are_healed(&self) -> bool {
        self.healed.len() == self.peers()
    }

    /// Returns the scenario's permanent faults that leave a quorum.
    fn stay_broken(&mut self) -> Vec<PermanentFault> {
        let mut broken = Vec::new();
        let Some(living) = self.checkers.living_one() else {
            return broken;
        };
        // The healed peers may need a voter that is about to leave.
        if self.scenario.apart || self.live_clone.is_some() || self.is_anyone_leaving() {
            return broken;
        }
        for peer in 0..self.peers() {
            self.note_whole(peer);
        }
        let mut healed: BTreeSet<usize> = (0..self.peers()).collect();
        for one in self.scenario.broken.clone() {
            healed.remove(&one.peer);
            if self.decide(&healed, living) {
                broken.push(one);
            } else {
                self.mark("liveness: too many to stay broken");
                healed.insert(one.peer);
            }
        }
        broken
    }

    /// Returns true if `healed` has a quorum without the other peers.
    fn decide(&self, healed: &BTreeSet<usize>, living: GenesisId) -> bool {
        let fit: Vec<Member> = healed
            .iter()
            .filter(|peer| self.is_fit(**peer))
            .filter_map(|peer| self.nodes[*peer].kept.member)
            .collect();
        let decided = |one: &Configuration| {
            one.voters.is_empty() || one.quorum(|member| fit.contains(&member))
        };
        let Some(committed) = self.checkers.configuration_in(living) else {
            return false;
        };
        decided(committed)
            && self.logs_that_count(living).iter().all(decided)
            && self.outlives_growth(committed, &fit, healed)
            && self.outlives_replacement(committed, &fit, healed)
            && self.has_source(living, &committed.all_voters(), healed, None)
    }

    /// Returns the last configuration of each log that has all committed entries, since no other
    /// log can win an election. Logs of broken peers count too, because their appends may still
    /// arrive.
    fn logs_that_count(&self, living: GenesisId) -> Vec<Configuration> {
        let committed = self.checkers.committed();
        let disk = self.scenario.storage == Storage::Disk;
        let of = |peer: usize| match self.view(peer) {
            Some(view) => {
                let counts = view.genesis == Some(living) && view.last.index >= committed;
                counts.then(|| view.configuration.clone())
            }
            None if disk => {
                let (last, configuration) = self.nodes[peer].kept.last()?;
                (last >= committed).then(|| configuration.clone())
            }
            None => None,
        };
        (0..self.peers()).filter_map(of).collect()
    }

    /// Returns true if the fit voters remain a quorum after the leader has promoted broken learners
    /// that it heard until just now.
    fn outlives_growth(
        &self,
        committed: &Configuration,
        fit: &[Member],
        healed: &BTreeSet<usize>,
    ) -> bool {
        let voters = &committed.voters;
        let enter = 1 + voters.len() % 2;
        let grows = voters.len() + enter <= self.scenario.profile.voters;
        let fit = voters.iter().filter(|voter| fit.contains(voter)).count();
        !grows || self.broken_learners(committed, healed) == 0 || fit > (voters.len() + enter) / 2
    }

    /// Returns true if the fit voters remain a quorum after a leader has replaced just healed
    /// voters, which were long absent or stuck, with broken learners.
    fn outlives_replacement(
        &self,
        committed: &Configuration,
        fit: &[Member],
        healed: &BTreeSet<usize>,
    ) -> bool {
        let missed_by = |leader: usize| -> Option<usize> {
            let heard = self.heard_by(leader)?;
            let view = self.view(leader)?;
            let is_missed = |one: &&Member| !heard.contains(one) || may_be_stuck(&view, **one);
            let missed = fit.iter().filter(is_missed);
            let missed = missed.filter(|one| committed.is_voter(**one)).count();
            // A leader that cannot receive leads for a moment, and sees every voter as absent.
            Some(missed + usize::from(!healed.contains(&leader)))
        };
        let missed = (0..self.peers()).filter_map(missed_by).max().unwrap_or(0);
        let replaced = missed.min(self.broken_learners(committed, healed));
        let voters = &committed.voters;
        let fit = voters.iter().filter(|voter| fit.contains(voter)).count();
        replaced == 0 || fit.saturating_sub(replaced) > voters.len() / 2
    }

    /// Returns a leader and the members that it has heard recently.
    fn heard_by(&self, leader: usize) -> Option<Vec<Member>> {
        let process = self.nodes[leader].process.as_ref()?;
        let view = process.peer.view(self.group)?;
        if view.role != Role::Leader {
            return None;
        }
        let patience = self.scenario.profile.replace_after / 2;
        let now = process.clock.now(self.at).time;
        let heard = view.members().into_iter().filter(|one| {
            let heard = one.heard.is_some_and(|heard| now.since(heard) < patience);
            heard && one.member != view.me
        });
        Some(heard.map(|one| one.member).chain([view.me]).collect())
    }

    /// Returns true if the group survives the replacement of a voter by a learner that has just
    /// died. The members that the leader hears must be a majority without that learner.
    fn survives_dead_replacement(&self) -> bool {
        let is_alive = |member: &&Member| {
            let number = self.numbers.get(&member.peer);
            number.is_some_and(|number| self.member(*number) == Some(**member))
        };
        (0..self.peers()).all(|leader| {
            let (Some(heard), Some(view)) = (self.heard_by(leader), self.view(leader)) else {
                return true;
            };
            let voters = &view.configuration.voters;
            let heard = voters
                .iter()
                .filter(is_alive)
                .filter(|one| heard.contains(one));
            heard.count() > voters.len() / 2
        })
    }

    /// Counts the broken non-voters, which a leader may have heard until now.
    fn broken_learners(&self, committed: &Configuration, healed: &BTreeSet<usize>) -> usize {
        let learns = |peer: &usize| {
            let member = self.member(*peer);
            member.is_some_and(|member| !committed.is_voter(member))
        };
        let broken = (0..self.peers()).filter(|peer| !healed.contains(peer));
        broken.filter(learns).count()
    }

    /// Returns true if a peer will be fit once it is healed; see the module header.
    fn is_fit(&self, peer: usize) -> bool {
        let node = &self.nodes[peer];
        let in_effect = (0..self.peers()).filter_map(|peer| Some(self.view(peer)?.version()));
        let in_effect = in_effect.max().unwrap_or(1);
        let whole = match self.scenario.storage {
            Storage::Disk => node.kept.hurt().is_none(),
            Storage::Memory => {
                let runs = |process: &Process| process.versions.contains(in_effect);
                node.process.as_ref().is_some_and(runs) && !self.lacks_state(peer)
            }
        };
        whole && self.at >= node.leaving_until
    }

    /// Ends the faults of the healed peers, and starts those that are down.
    fn repair_healed(&mut self) {
        self.calm = true;
        for number in self.healed.clone() {
            let node = &mut self.nodes[number];
            node.disk.mend();
            if let Some(living) = &node.process {
                living.failures.end();
            }
        }
        let fault_ends = std::mem::take(&mut self.fault_ends);
        for (number, lift) in fault_ends {
            if lift.peer().is_none_or(|peer| self.healed.contains(&peer)) {
                self.trace
                    .record(|timeline| timeline.fault_ended(self.at, number));
                self.end_fault(lift);
            }
        }
        self.network.heal(self.at, &mut self.later);
        self.schedule_network();
        self.clear_copies();
        for number in self.healed.clone() {
            let node = &mut self.nodes[number];
            node.doomed = None;
            node.slow_disk = None;
            node.late_reports = None;
            node.slow_steps = None;
            node.hostile.end();
            if node.paused > 0 {
                node.paused = 1;
                self.resume(number);
            }
            if self.view(number).is_some_and(|view| view.has_left()) {
                // The peer has left, and rejoins only after a restart.
                self.stop(number);
            }
            self.renew_binary(number);
        }
        for number in self.healed.clone() {
            self.start(number);
        }
    }

    /// Applies a permanent fault to a peer, whatever other faults it has.
    fn break_for_good(&mut self, PermanentFault { peer, how }: PermanentFault) {
        // The healed peers may depend on this peer's frames.
        self.nodes[peer].hostile.end();
        let here = self.view(peer).is_some_and(|view| view.genesis.is_some());
        let disk = self.scenario.storage == Storage::Disk;
        let how = match how {
            _ if !here => PermanentFaultKind::Down,
            _ if self.nodes[peer].paused > 0 => PermanentFaultKind::Paused,
            PermanentFaultKind::NoSpace if !disk => PermanentFaultKind::Down,
            how => how,
        };
        if !matches!(
            how,
            PermanentFaultKind::NoSpace | PermanentFaultKind::SlowDisk
        ) {
            self.gone.insert(peer);
        }
        let into = self.ways_into(&[peer]);
        match how {
            PermanentFaultKind::Down => self.end(peer, "dies", None),
            PermanentFaultKind::Paused => self.pause(peer),
            PermanentFaultKind::Apart => {
                let ways = self.ways_of(peer);
                self.cut(&ways);
            }
            PermanentFaultKind::Deaf => self.cut(&into),
            PermanentFaultKind::Mute => {
                let from: Vec<_> = into.iter().map(|(from, to)| (*to, *from)).collect();
                self.cut(&from);
            }
            PermanentFaultKind::NoSpace => self.nodes[peer].disk.set_full(true),
            PermanentFaultKind::SlowDisk => self.nodes[peer].slow_disk = Some(SLOW),
        }
        self.mark(match how {
            PermanentFaultKind::Down => "liveness: without one that is down",
            PermanentFaultKind::Paused => "liveness: without one that stands still",
            PermanentFaultKind::Apart => "liveness: without one that is cut off",
            PermanentFaultKind::Deaf => "liveness: without one that hears nobody",
            PermanentFaultKind::Mute => "liveness: without one that nobody hears",
            PermanentFaultKind::NoSpace => "liveness: beside one without space",
            PermanentFaultKind::SlowDisk => "liveness: beside one whose disk is slow",
        });
    }

    /// Stops a peer with an old binary so that it restarts with the newest, unless the group needs
    /// the peer's volatile state.
    fn renew_binary(&mut self, number: usize) {
        if self.runs_old_binary(number) && self.is_renewable(number) {
            self.mark("operator: newest binary");
            self.end(number, "stops", None);
        }
    }

    /// Returns a peer that still runs an old binary, and that can be restarted safely by now.
    pub(crate) fn old_binary(&self) -> Option<usize> {
        let mut peers = self.healed.iter().copied();
        peers.find(|peer| {
            let spared = || self.is_orderly() && self.outlives(*peer);
            self.runs_old_binary(*peer) && (self.is_renewable(*peer) || spared())
        })
    }

    /// Returns true if a peer cannot run the active version and cannot be restarted safely, such as
    /// one of two voters without disks.
    pub(crate) fn stays_too_old(&self, number: usize) -> bool {
        let Some(living) = self.nodes[number].process.as_ref() else {
            return false;
        };
        let in_effect = self.view(number).map(|view| view.version());
        let runs = in_effect.is_none_or(|version| living.versions.contains(version));
        !runs && self.old_binary() != Some(number)
    }

    /// Returns a peer that has left and has no restart scheduled.
    pub(crate) fn left_over(&self) -> Option<usize> {
        let started = |peer: usize| {
            let mut fault_ends = self.fault_ends.values();
            fault_ends.any(|lift| lift.peer() == Some(peer))
        };
        let left = |peer: &usize| self.view(*peer).is_some_and(|view| view.has_left());
        let mut peers = self.healed.iter().copied();
        peers.find(|peer| left(peer) && !started(*peer))
    }

    fn runs_old_binary(&self, number: usize) -> bool {
        let newest = self.scenario.all_versions();
        let process = self.nodes[number].process.as_ref();
        process.is_some_and(|process| process.versions != newest)
    }

    /// Returns true if every member runs and none is leaving, so that a voter may be restarted.
    pub(super) fn is_orderly(&self) -> bool {
        let living: Vec<Member> = (0..self.peers())
            .filter_map(|peer| self.member(peer))
            .collect();
        let configuration = self.checkers.configuration();
        let is_alive = |one: &Configuration| one.voters.iter().all(|voter| living.contains(voter));
        !self.is_shrinking() && !self.awaits_learner() && configuration.is_some_and(is_alive)
    }

    fn is_renewable(&self, number: usize) -> bool {
        if self.scenario.storage == Storage::Disk {
            let mut others = self.healed.iter().filter(|peer| **peer != number);
            let mut all_know = || others.all(|peer| self.comes_back(*peer));
            return self.outlives(number) || (all_know() && self.keeps_state(number, true));
        }
        // A peer must not forget a genesis that it has accepted before the bootstrap has committed.
        let founded = self.checkers.committed() > Genesis::CURSOR.index;
        let joins = self.nodes[number].plan.form == Bootstrap::Join;
        let here = self.view(number).is_some_and(|view| view.genesis.is_some());
        let member = self.member(number);
        let votes = |peer| {
            let view = self.view(peer);
            view.is_some_and(|view| member.is_some_and(|one| view.configuration.is_voter(one)))
        };
        let learns = || {
            let configuration = self.checkers.configuration();
            configuration.is_some_and(|one| member.is_some_and(|member| one.is_learner(member)))
        };
        (joins || here || founded)
            && !(0..self.peers()).any(votes)
            && !(learns() && (self.awaits_learner() || !self.survives_dead_replacement()))
    }

    /// Returns true if a learner is down. The leader may promote it before noticing, and the group
    /// survives only one such voter.
    fn awaits_learner(&self) -> bool {
        let ended = |learner: &Member| {
            let number = self.numbers.get(&learner.peer);
            let healed = number.filter(|number| self.healed.contains(number));
            healed.is_some_and(|number| self.member(*number) != Some(*learner))
        };
        let configuration = self.checkers.configuration();
        configuration.is_some_and(|one| one.learners.iter().any(ended))
    }

    /// Returns true if a peer has a history, or will recover one from its disk.
    pub(crate) fn comes_back(&self, number: usize) -> bool {
        let node = &self.nodes[number];
        match &node.process {
            Some(_) => self.view(number).is_some_and(|view| view.genesis.is_some()),
            None => {
                let configuration = node.kept.configuration();
                !node.kept.emptied && configuration.is_some_and(|one| !one.voters.is_empty())
            }
        }
    }
}
