//! A member that answers and makes no progress, while the writes go on.
//!
//! The permanent faults of the liveness phase begin when the writes end. A full or slow disk then
//! holds nobody back, and nothing checks what the group says of it. Here a [`LastingFault`] runs
//! under writes before anything is healed, and the group's claims are put to the test:
//!
//! - `trouble-is-own`: all other members are current again after [`ROUTED_AROUND`].
//! - `stuck-voter-replaced`: a healthy learner takes the vote of a stuck voter, and keeps it.
//! - `survives-what-it-says`: the group writes after as many voters are stopped as it claims to
//!   survive. The claim is no lower than the healthy voters allow.
//! - `available-is-true`: with one more voter stopped, writes complete or each member says that
//!   they cannot. No member says so while the healthy voters are a quorum.
//!
//! [`slow_leader`] has the checks for a slow leader, and for a fault that every member has.

mod slow_leader;

use std::{collections::VecDeque, time::Duration};

use quorate_core::{Index, unstable::are_writes_blocked};

use crate::{
    check::ClientResult,
    scenario::{
        PATIENCE,
        lasting_fault::{LastingFault, LastingKind, Victim},
        operation::Action,
    },
    util::rng::{DurationRange, Rng},
    world::World,
};

/// The interval between two writes.
const STEP: Duration = Duration::from_millis(50);

/// The size of a write, which gives 80 kB a second.
const VALUE: u32 = 4_000;

/// The keys that the writes overwrite.
const KEYS: u32 = 200;

/// The bytes per second of a thin link.
const THIN: u64 = 20_000;

const SLOW: DurationRange = DurationRange::micros(8_000_000, 10_000_000);

/// The time between two turns of a starved process.
const STARVED: DurationRange = DurationRange::micros(1_800_000, 2_200_000);

/// The time by which a claim may lag.
const CLAIM_LAG: Duration = Duration::from_secs(5);

/// The time after which a member's fault holds back no other.
const ROUTED_AROUND: Duration = Duration::from_secs(7);

/// The lag up to which a member is current.
const CURRENT: Duration = Duration::from_secs(1);

/// The longest `replace_after` whose end a trial waits for.
const AWAITED_REPLACEMENT: Duration = Duration::from_secs(10);

/// One run of a plan.
struct Trial {
    plan: LastingFault,
    victim: usize,
    /// The members without a fault.
    healthy: Vec<usize>,
    rng: Rng,
    /// The operations of the writes, oldest first.
    writes: Vec<usize>,
    /// The group's commit index at each step of the last [`CURRENT`].
    commits: VecDeque<Index>,
}

impl Trial {
    fn is_victim_stuck(&self) -> bool {
        self.plan.kind != LastingKind::ThinUplink
    }

    fn has_slow_leader(&self) -> bool {
        use LastingKind::{Starved, ThinDownlink, ThinUplink};
        self.plan.victim == Victim::Leader
            && matches!(self.plan.kind, ThinDownlink | ThinUplink | Starved)
    }
}

impl World {
    /// Runs the scenario's [`LastingFault`], if it has one.
    pub(super) fn bear_lasting_fault(&mut self) {
        let Some(plan) = self.lasting_fault.take() else {
            return;
        };
        if !self.run_until(PATIENCE * 10, |world| world.divided().is_none()) {
            return self.missing("convergence before a lasting fault", PATIENCE * 10);
        }
        self.await_steady_voters();
        let mut rng = Rng::new(self.scenario.seed, "lasting fault", 0);
        let Some(victim) = self.choose_victim(plan.victim, &mut rng) else {
            return;
        };
        let mut trial = Trial {
            plan,
            victim,
            healthy: (0..self.peers()).filter(|peer| *peer != victim).collect(),
            rng,
            writes: Vec::new(),
            commits: VecDeque::new(),
        };
        // A stuck member is sent the same entries again.
        self.amplification = None;
        self.mark("liveness: a lasting fault");
        self.write_for(&mut trial, CURRENT);
        for peer in 0..self.peers() {
            if peer == victim || plan.victim == Victim::Everyone {
                self.apply_lasting_fault(peer, plan.kind);
            }
        }
        let steps: &[fn(&mut Self, &mut Trial)] = if plan.victim == Victim::Everyone {
            &[Self::require_steady_leader]
        } else if trial.has_slow_leader() {
            &[Self::require_takeover]
        } else {
            &[
                Self::require_others_current,
                Self::require_replacement,
                Self::require_survival,
                Self::require_true_availability,
            ]
        };
        for step in steps {
            if self.violation().is_none() {
                step(self, &mut trial);
            }
        }
        self.heal();
        if matches!(plan.kind, LastingKind::SlowDisk | LastingKind::Starved) {
            self.run_for(Duration::from_nanos(SLOW.high) * 2);
        }
    }

    fn apply_lasting_fault(&mut self, victim: usize, kind: LastingKind) {
        match kind {
            LastingKind::FullDisk => self.nodes[victim].disk.set_full(true),
            LastingKind::SlowDisk => self.nodes[victim].slow_disk = Some(SLOW),
            LastingKind::Starved => self.nodes[victim].slow_steps = Some(STARVED),
            LastingKind::ThinDownlink => self.set_bandwidth(victim, None, Some(THIN)),
            LastingKind::ThinUplink => self.set_bandwidth(victim, Some(THIN), None),
            LastingKind::NoDownlink => self.cut(&self.ways_into(&[victim])),
            LastingKind::NoUplink => {
                let mut ways = self.ways_of(victim);
                ways.retain(|(from, _)| *from == victim);
                self.cut(&ways);
            }
        }
    }

    fn choose_victim(&self, victim: Victim, rng: &mut Rng) -> Option<usize> {
        let leader = self.leader()?;
        let voters = self.voting_peers();
        let descendants = |peer: usize| {
            let ancestors = |of| std::iter::successors(self.parent(of), |at| self.parent(*at));
            let is_below = |of: &usize| ancestors(*of).take(self.peers()).any(|at| at == peer);
            (0..self.peers()).filter(is_below).count()
        };
        let most = (0..self.peers()).map(descendants).max()?;
        let fits = |peer: &usize| match victim {
            Victim::Leader | Victim::Everyone => *peer == leader && voters.len() > 2,
            Victim::Follower => *peer != leader && voters.contains(peer) && voters.len() > 2,
            Victim::Parent => most > 0 && descendants(*peer) == most,
            Victim::Learner => !voters.contains(peer),
        };
        let mut candidates = Vec::from_iter((0..self.peers()).filter(fits));
        rng.shuffle(&mut candidates);
        candidates.pop()
    }

    /// Returns the voters of the last committed configuration.
    pub(super) fn voting_peers(&self) -> Vec<usize> {
        let committed = self.configurations().pop().unwrap_or_default();
        let votes = |peer: &usize| self.member(*peer).is_some_and(|me| committed.is_voter(me));
        (0..self.peers()).filter(votes).collect()
    }

    fn require_others_current(&mut self, trial: &mut Trial) {
        self.write_for(trial, ROUTED_AROUND);
        let committed = trial.commits.front().copied();
        let is_behind = |peer: &usize| self.view(*peer).map(|view| view.applied.index) < committed;
        if let Some(peer) = trial.healthy.iter().copied().find(is_behind) {
            let detail = format!("peer {peer} is held back by peer {}", trial.victim);
            self.fail_trial(trial, "trouble-is-own", &detail);
        } else if !self.has_written(trial, CURRENT * 2) {
            self.fail_trial(trial, "trouble-is-own", "no write completes");
        }
    }

    fn require_replacement(&mut self, trial: &mut Trial) {
        let replace_after = self.scenario.profile.replace_after;
        if replace_after > AWAITED_REPLACEMENT || !trial.is_victim_stuck() {
            return;
        }
        self.write_for(trial, replace_after + CLAIM_LAG);
        let voters = self.voting_peers();
        let is_spare = |peer: &usize| !voters.contains(peer) && !self.nodes[*peer].plan.reader;
        if voters.contains(&trial.victim) && trial.healthy.iter().any(is_spare) {
            let detail = format!("peer {} votes, although a learner is healthy", trial.victim);
            self.fail_trial(trial, "stuck-voter-replaced", &detail);
        }
    }

    fn require_survival(&mut self, trial: &mut Trial) {
        let witness = trial.healthy[trial.rng.index(trial.healthy.len())];
        let claim = self.view(witness).and_then(|view| view.fault_tolerance());
        let claimed = claim.map(|(failures, _)| failures);
        let mut voters = self.voting_peers();
        let majority = voters.len() / 2 + 1;
        voters.retain(|voter| *voter != trial.victim);
        let spare = voters.len().saturating_sub(majority);
        let Some(claimed) = claimed.filter(|claimed| *claimed >= spare) else {
            let detail = format!("peer {witness} claims fewer than {spare} spare voters");
            return self.fail_trial(trial, "survives-what-it-says", &detail);
        };
        if !trial.is_victim_stuck() {
            // A thin uplink delays nothing until its member leads.
            return;
        }
        trial.rng.shuffle(&mut voters);
        for voter in voters.into_iter().take(claimed) {
            self.isolate(trial, voter);
        }
        self.write_for(trial, CLAIM_LAG * 2);
        if !self.has_written(trial, CURRENT * 2) {
            let detail = format!("no write completes after {claimed} voters were stopped");
            self.fail_trial(trial, "survives-what-it-says", &detail);
        } else if let Some(peer) = trial.healthy.iter().find(|peer| !self.is_available(**peer)) {
            let detail = format!("peer {peer} denies that writes complete");
            self.fail_trial(trial, "available-is-true", &detail);
        }
    }

    fn require_true_availability(&mut self, trial: &mut Trial) {
        let leader = self.leader_among(&trial.healthy);
        let mut followers = self.voting_peers();
        followers.retain(|voter| trial.healthy.contains(voter) && Some(*voter) != leader);
        let Some(follower) = followers.pop() else {
            return;
        };
        self.isolate(trial, follower);
        let mut claiming = trial.healthy.clone();
        // A member that is behind may take a while to hear of it.
        let period = CLAIM_LAG + CURRENT;
        for _ in 0..steps(period) {
            self.write_for(trial, STEP);
            claiming.retain(|peer| self.is_available(*peer));
        }
        match claiming.first() {
            None => self.mark("liveness: unavailable, and says so"),
            Some(_) if self.has_written(trial, CLAIM_LAG) => {}
            Some(peer) => {
                let detail = format!("peer {peer} claims that writes complete, and none does");
                self.fail_trial(trial, "available-is-true", &detail);
            }
        }
    }

    fn is_available(&self, peer: usize) -> bool {
        let view = self.view(peer);
        view.is_some_and(|view| view.leader.is_some() && !are_writes_blocked(&view))
    }

    fn isolate(&mut self, trial: &mut Trial, peer: usize) {
        let ways = self.ways_of(peer);
        self.cut(&ways);
        trial.healthy.retain(|other| *other != peer);
    }

    /// Writes through the healthy members in turn.
    fn write_for(&mut self, trial: &mut Trial, time: Duration) {
        for _ in 0..steps(time) {
            let count = trial.writes.len();
            let peer = trial.healthy[count % trial.healthy.len()];
            let write = Action::Insert {
                key: count as u32 % KEYS,
                size: VALUE,
            };
            trial.writes.extend(self.ask(peer, write, PATIENCE));
            self.run_for(STEP);
            let commits = (0..self.peers()).filter_map(|peer| Some(self.view(peer)?.commit));
            trial.commits.extend(commits.max());
            if trial.commits.len() > steps(CURRENT) {
                trial.commits.pop_front();
            }
        }
    }

    /// Returns true if a write that was submitted within the last `time` has completed.
    fn has_written(&self, trial: &Trial, time: Duration) -> bool {
        let mut recent = trial.writes.iter().rev().take(steps(time));
        recent.any(|write| matches!(self.client_result(*write), Some(ClientResult::Written(_))))
    }

    fn fail_trial(&mut self, trial: &Trial, invariant: &'static str, detail: &str) {
        self.found_at(
            trial.victim,
            invariant,
            format!("{detail} ({})", trial.plan),
        );
    }
}

fn steps(time: Duration) -> usize {
    (time.as_millis() / STEP.as_millis()) as usize
}
