//! A catch-up whose faults and writes do not end before it does.
//!
//! The rest of the liveness phase ends the faults and the writes first, so it passes a catch-up
//! that loses its progress in each outage or never gains on the writes. Here a [`LoadedJoin`] runs
//! before anything is healed, and three rules are checked:
//!
//! - `catch-up-finishes`: if the link's average rate is 1.25 times that of the writes, the peer
//!   catches up within twice its *limit*, which is the state's bytes divided by the rate that the
//!   writes leave over.
//! - `catch-up-bytes`: the peer receives little more than the state and the writes meanwhile.
//! - `outrun-is-reported`: if the writes are faster than the link, the peer and its leader say so
//!   within half a minute.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use quorate_core::{
    GroupView, Index,
    unstable::{outrun_member, tunnel},
};

use crate::{
    scenario::{
        PATIENCE, Storage,
        loaded_join::{LoadedJoin, Outage},
        operation::Action,
    },
    util::rng::Rng,
    workload::machine,
    world::World,
};

/// The interval at which writes are submitted and the link is switched.
const STEP: Duration = Duration::from_millis(10);

/// The time within which a catch-up that cannot finish must be reported.
const REPORT_WITHIN: Duration = Duration::from_secs(30);

/// The entries whose time on the link adds to [`REPORT_WITHIN`].
const MEASURED_ENTRIES: u64 = 4;

/// The bytes that may be received, in percent of the state and the writes together.
const RECEIVED_PERCENT: u64 = 130;

/// The bytes that each working period may waste: the chunks in flight when it ends.
const PERIOD_SLACK: u64 = 512 << 10;

/// The bytes per second of heartbeats and announcements.
const BACKGROUND_RATE: u64 = 6_000;

/// One run of a plan.
struct Trial {
    plan: LoadedJoin,
    joiner: usize,
    keys: Rng,
    values: Values,
    began: Duration,
    writes: u64,
    periods: u32,
    is_up: bool,
    /// The bytes that have reached the joiner. Those that are sent during an outage do not count.
    received: u64,
    /// The group's commit index one second ago, and its later values.
    commits: VecDeque<Index>,
}

/// Makes the writes of a plan. The checkers need all of them to differ.
struct Values {
    size: u32,
    /// The number of writes to each key, if the values are short.
    writes: BTreeMap<u32, u64>,
}

impl Values {
    fn new(plan: LoadedJoin) -> Self {
        Self {
            size: plan.value,
            writes: BTreeMap::new(),
        }
    }

    fn insert(&mut self, key: u32) -> Action {
        let size = self.size;
        // An `Insert` pads its value to hold the operation's number.
        if size as usize >= size_of::<u64>() {
            return Action::Insert { key, size };
        }
        let writes = self.writes.entry(key).or_default();
        *writes += 1;
        let name = format!("short{key:05}");
        Action::Command {
            hex: machine::insert(name.as_bytes(), &writes.to_le_bytes()[..size as usize]),
            text: format!("insert {size} bytes at {name}"),
        }
    }
}

impl World {
    /// Runs the scenario's [`LoadedJoin`], if it has one.
    pub(super) fn join_under_load(&mut self) {
        let Some((joiner, plan)) = self.loaded_join.take() else {
            return;
        };
        let mut values = Values::new(plan);
        if plan.missed.is_some() {
            self.store_keys(joiner, plan.keys, &mut values);
        }
        if !self.run_until(PATIENCE * 10, |world| world.divided().is_none()) {
            return self.missing("convergence before a join", PATIENCE * 10);
        }
        // Entries are resent after each outage, and `catch-up-bytes` limits those that arrive.
        self.amplification = None;
        let ways = self.ways_of(joiner);
        self.cut(&ways);
        self.store_state(joiner, plan, &mut values);
        self.mend(&ways);
        if let Some(leader) = self.leader().filter(|_| plan.outage == Outage::Tunnel) {
            self.cut(&[(leader, joiner), (joiner, leader)]);
        }
        self.set_bandwidth(joiner, Some(plan.rate), Some(plan.rate));
        self.nodes[joiner].disk.vault_mut().staging().is_intact = true;
        let mut trial = Trial {
            plan,
            joiner,
            keys: Rng::new(self.scenario.seed, "keys of a loaded join", 0),
            values,
            began: self.now(),
            writes: 0,
            periods: 1,
            is_up: true,
            received: 0,
            commits: VecDeque::new(),
        };
        let average = plan.average_rate(plan.setup_time(&self.scenario));
        if average * 4 >= plan.writes * 5 && average > 0 {
            self.require_catch_up(&mut trial, average);
        } else if plan.average_rate(Duration::ZERO) * 5 <= plan.writes * 4 {
            self.require_report(&mut trial);
        }
        if plan.outage == Outage::Tunnel {
            // A write that is in a tunnel when a direct link replaces it has an unknown outcome.
            self.heal();
            let is_direct = |world: &Self| {
                let route = |view: GroupView<'_>| tunnel(&view, view.leader?);
                world.view(joiner).and_then(route).is_none()
            };
            self.run_until(REPORT_WITHIN * 4, is_direct);
        }
    }

    /// Writes what the joiner misses while it is cut off, and limits the members' logs.
    fn store_state(&mut self, joiner: usize, plan: LoadedJoin, values: &mut Values) {
        // The links must time out, or they would deliver the state's entries later.
        self.run_for(Duration::from_nanos(self.scenario.network.idle.high) * 2);
        if self.scenario.storage == Storage::Disk && plan.missed.is_none() {
            self.limit_logs((plan.state_bytes() / 2).max(1 << 20));
        }
        self.store_keys(joiner, plan.missed.unwrap_or(plan.keys), values);
    }

    fn store_keys(&mut self, joiner: usize, keys: u32, values: &mut Values) {
        let member = (joiner + 1) % self.peers();
        let batch = (200_000 / values.size).clamp(1, 1_000);
        for first in (0..keys).step_by(batch as usize) {
            let asked: Vec<usize> = (first..keys.min(first + batch))
                .filter_map(|key| self.ask(member, values.insert(key), PATIENCE))
                .collect();
            let is_done = |world: &Self| asked.iter().all(|op| world.client_result(*op).is_some());
            self.run_until(PATIENCE, is_done);
        }
    }

    fn require_catch_up(&mut self, trial: &mut Trial, average: u64) {
        let LoadedJoin { up, down, .. } = trial.plan;
        let state = trial.plan.missing_bytes();
        let limit = Duration::from_millis(state * 1_000 / (average - trial.plan.writes));
        let start = trial.plan.setup_time(&self.scenario);
        let periods = if down.is_zero() {
            down
        } else {
            (up + down) * 2
        };
        let allowed = limit * 2 + periods + start * 2;
        let mut is_current = false;
        while !is_current && self.now() - trial.began < allowed && self.violation().is_none() {
            self.advance_trial(trial);
            is_current = self.is_current(trial);
        }
        let (took, received) = (self.now() - trial.began, trial.received);
        let written = trial.writes * trial.plan.entry_bytes();
        let most = (state + written) * RECEIVED_PERCENT / 100
            + u64::from(trial.periods) * PERIOD_SLACK
            + (took.as_secs() + 1) * BACKGROUND_RATE;
        let figures = format!(
            "{received} bytes were received in {} ms, for a state of {state} bytes, {written} \
             bytes of writes and a limit of {} ms ({})",
            took.as_millis(),
            limit.as_millis(),
            trial.plan,
        );
        self.mark("liveness: a join under load");
        if !is_current {
            self.found_at(trial.joiner, "catch-up-finishes", figures);
        } else if received > most {
            self.found_at(trial.joiner, "catch-up-bytes", figures);
        }
    }

    fn require_report(&mut self, trial: &mut Trial) {
        // A peer that has no link cannot know the rate of the writes.
        let LoadedJoin { up, down, .. } = trial.plan;
        let mut allowed = REPORT_WITHIN + down;
        if down > REPORT_WITHIN / 2 {
            // One long outage says nothing about the next.
            allowed += up + down;
        }
        // A rate can be measured only over several entries.
        let average = trial.plan.average_rate(Duration::ZERO).max(1);
        allowed += Duration::from_secs(MEASURED_ENTRIES * trial.plan.entry_bytes() / average);
        // A peer that lags gets many entries in one frame, so small writes can fit the link after
        // all. The peer then has nothing to report, and must catch up instead.
        let batched = trial.plan.batched_writes();
        if batched * 5 <= average * 4 {
            allowed += Duration::from_secs(2 * trial.plan.missing_bytes() / (average - batched));
        }
        let joiner = trial.joiner;
        let is_reported = |world: &Self| {
            let leader = world.leader().and_then(|leader| world.view(leader));
            let by_leader = leader.zip(world.member(joiner));
            world.view(joiner).is_some_and(|view| view.is_outrun())
                && by_leader.is_some_and(|(view, member)| outrun_member(&view, member).is_some())
        };
        // Writes to few keys replace each other, so a restore can be faster than they are.
        while !is_reported(self) && !self.is_current(trial) && self.violation().is_none() {
            if self.now() - trial.began > allowed {
                let detail = format!("the writes outrun the link in silence ({})", trial.plan);
                self.found_at(joiner, "outrun-is-reported", detail);
            }
            self.advance_trial(trial);
        }
        if is_reported(self) {
            self.mark("liveness: a join that is outrun");
        }
    }

    /// Submits the writes of one step, switches the link if that is due, and runs the step.
    fn advance_trial(&mut self, trial: &mut Trial) {
        let (plan, joiner) = (trial.plan, trial.joiner);
        let elapsed = (self.now() - trial.began).as_millis() as u64;
        let member = (joiner + 1) % self.peers();
        while (trial.writes + 1) * plan.entry_bytes() * 1_000 <= plan.writes * elapsed {
            let key = trial.keys.below(plan.keys.into()) as u32;
            self.ask(member, trial.values.insert(key), PATIENCE);
            trial.writes += 1;
        }
        let period = (plan.up + plan.down).as_millis() as u64;
        let within = Duration::from_millis(elapsed % period);
        if (within < plan.up) != trial.is_up {
            trial.is_up = !trial.is_up;
            trial.periods += u32::from(trial.is_up);
            self.switch_link(trial);
        }
        let is_halfway = (plan.up / 2..plan.up / 2 + STEP).contains(&within);
        if plan.outage == Outage::Transfer && is_halfway {
            self.move_leadership(joiner);
        }
        let before = self.traffic(joiner).1;
        self.run_for(STEP);
        if trial.is_up {
            trial.received += self.traffic(joiner).1 - before;
        }
    }

    fn switch_link(&mut self, trial: &Trial) {
        let ways = self.ways_of(trial.joiner);
        match (trial.plan.outage, trial.is_up) {
            (Outage::Restart, true) => self.start(trial.joiner),
            (Outage::Restart, false) => _ = self.kill(trial.joiner),
            (_, true) => self.mend(&ways),
            (_, false) => self.cut(&ways),
        }
    }

    /// Transfers leadership to the next member.
    fn move_leadership(&mut self, joiner: usize) {
        let Some(leader) = self.leader() else {
            return;
        };
        let mut later = (1..self.peers()).map(|step| (leader + step) % self.peers());
        if let Some(next) = later.find(|peer| *peer != joiner) {
            self.transfer(leader, Some(next), PATIENCE);
        }
    }

    /// Returns true if the joiner has applied what was committed a second ago.
    fn is_current(&self, trial: &mut Trial) -> bool {
        let commits = (0..self.peers()).filter_map(|peer| Some(self.view(peer)?.commit));
        trial.commits.extend(commits.max());
        if trial.commits.len() as u128 > Duration::from_secs(1).as_millis() / STEP.as_millis() {
            trial.commits.pop_front();
        }
        let applied = self.view(trial.joiner).map(|view| view.applied.index);
        applied >= trial.commits.front().copied()
    }
}
