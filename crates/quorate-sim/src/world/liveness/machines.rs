//! Machines with any options, which start, stop, crash, sleep and lose their disks at random.
//!
//! These are the events of [`crate::explorer::voters`], on the real core and under writes. The run
//! also gives the peers the inputs that only a real driver has a reason for. [`truth`] has the
//! checks. At the end all machines run again, and the liveness phase requires the group to write.
//!
//! A machine in memory has a simulated disk, which is erased when its process ends. The disk stays
//! only if its loss would end the group, and the end then counts as a sleep.

mod truth;

use std::{collections::BTreeMap, time::Duration};

use quorate_core::{PeerInput, PeerOutput, Role, membership::StuckReason, unstable::Scrub};

use self::truth::{Condition, Observations};
use crate::{
    scenario::{
        PATIENCE,
        machine_plan::{MachineKind, MachinePlan},
        operation::Action,
    },
    util::rng::Rng,
    world::World,
};

/// The interval between two writes, and between two checks.
const STEP: Duration = Duration::from_millis(100);

/// The size of a write, which gives 20 kB a second.
const VALUE: u32 = 2_000;

/// The keys that the writes overwrite.
const KEYS: u64 = 100;

/// The bytes per second of a thin link, over which a catch-up takes seconds.
const THIN: u64 = 30_000;

/// The wait for a durable voter, well above the scenario's `replace_after`.
const SHRINK_AFTER: Duration = Duration::from_secs(9);

const EVENTS: usize = 20;

/// The pauses after an event, in milliseconds. The longest outlasts [`SHRINK_AFTER`].
const PAUSES: [u64; 8] = [0, 0, 100, 500, 1_200, 2_500, 4_500, 10_500];

/// The machines of a run, by peer.
#[derive(Debug, Default)]
pub(crate) struct Machines {
    all: BTreeMap<usize, Machine>,
    observed: Observations,
}

#[derive(Debug)]
struct Machine {
    plan: MachinePlan,
    power: Power,
    condition: Condition,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Power {
    On,
    /// The process waits for the answer to this request to leave.
    Leaving(u64),
    /// The process waits for the answer to this request for a transfer.
    Transferring(u64),
    Asleep,
    Off,
}

impl Machines {
    pub(in crate::world) fn in_memory(&self) -> usize {
        let kinds = self.all.values().map(|machine| machine.plan.kind);
        kinds.filter(|kind| *kind == MachineKind::InMemory).count()
    }

    fn with(&self, holds: impl Fn(Power) -> bool) -> Vec<usize> {
        let chosen = self.all.iter().filter(|(_, machine)| holds(machine.power));
        chosen.map(|(peer, _)| *peer).collect()
    }
}

impl World {
    pub(in crate::world) fn plan_machine(&mut self, peer: usize, plan: MachinePlan) {
        let machine = Machine {
            plan,
            power: Power::On,
            condition: Condition::default(),
        };
        self.machines.all.insert(peer, machine);
    }

    /// Gives a process its machine's options, once it has opened the group.
    pub(in crate::world) fn pass_options(
        &mut self,
        number: usize,
        process: u64,
        output: &mut PeerOutput,
    ) {
        let (machine, group) = (self.machines.all.get(&number), self.group);
        let Some((machine, living)) = machine.zip(self.nodes[number].living(process)) else {
            return;
        };
        if living.profile.shrink_after.is_some() || living.peer.view(group).is_none() {
            return;
        }
        let MachinePlan { kind, asked_voters } = machine.plan;
        living.profile.shrink_after = Some(SHRINK_AFTER);
        living.profile.is_in_memory = kind == MachineKind::InMemory;
        let profile = living.profile.clone();
        let leaves = (kind == MachineKind::LeavesOnStop).then_some(PeerInput::LeavesOnClose(group));
        let inputs = [
            PeerInput::SetMemberProfile { group, profile },
            PeerInput::AskForVoters(group, asked_voters),
        ];
        for input in inputs.into_iter().chain(leaves) {
            self.handle(number, process, input, output);
        }
    }

    /// Runs the events of the scenario's machines, if it has any.
    pub(super) fn run_machines(&mut self) {
        if self.machines.all.is_empty() {
            return;
        }
        if !self.run_until(PATIENCE * 10, |world| world.divided().is_none()) {
            return self.missing("convergence before the first stop", PATIENCE * 10);
        }
        // A peer that returns is sent the same entries again.
        self.amplification = None;
        let rng = &mut Rng::new(self.scenario.seed, "machines", 0);
        for _ in 0..EVENTS {
            self.draw_event(rng);
            self.draw_driver_input(rng);
            let pause = Duration::from_millis(PAUSES[rng.index(PAUSES.len())]);
            self.write_and_watch(pause, rng);
        }
        self.write_and_watch(PATIENCE * 3, rng);
        for peer in Vec::from_iter(self.machines.all.keys().copied()) {
            self.bring_back(peer, false);
        }
        self.write_and_watch(PATIENCE, rng);
        self.heal();
    }

    fn draw_event(&mut self, rng: &mut Rng) {
        let mut running = self.machines.with(|power| power == Power::On);
        let away = (self.machines).with(|power| matches!(power, Power::Asleep | Power::Off));
        if rng.index(away.len() + 2) < away.len() {
            let is_thin = rng.below(3) == 0;
            return self.bring_back(away[rng.index(away.len())], is_thin);
        }
        rng.shuffle(&mut running);
        let Some(&peer) = running.first() else {
            return;
        };
        match rng.below(12) {
            0..4 => self.begin_stop(peer),
            4 => {
                for peer in &running[..=rng.index(running.len())] {
                    self.begin_stop(*peer);
                    self.run_for(Duration::from_millis(rng.below(60)));
                }
            }
            5 | 6 => self.end_process(peer, Self::power_off),
            7 => {
                self.pause(peer);
                self.set_power(peer, Power::Asleep);
            }
            8 => self.lose_disk(peer),
            9 => {
                let to = running[rng.index(running.len())];
                self.transfer(peer, Some(to), PATIENCE);
            }
            10 => self.set_disk_fault(peer, Some(StuckReason::Lagging)),
            _ => self.bring_back(peer, false),
        }
    }

    /// Gives a peer one of the inputs that must change nothing for the others.
    fn draw_driver_input(&mut self, rng: &mut Rng) {
        let (number, group) = (rng.index(self.peers()), self.group);
        let peer = self.nodes[(number + 1 + rng.index(self.peers())) % self.peers()].peer;
        let blocked = |is_blocked| PeerInput::RestoreBlocked { group, is_blocked };
        let scrub = |report| PeerInput::Scrub(group, report);
        let inputs = match rng.below(6) {
            0 => vec![PeerInput::FoundRunning(peer)],
            1 => vec![PeerInput::Connect { group, peer }],
            2 => vec![PeerInput::ReadClocks(group, rng.draw())],
            3 => vec![blocked(true), blocked(false)],
            4 => vec![scrub(Scrub::Started), scrub(Scrub::Finished)],
            _ => Vec::from([Scrub::Started, Scrub::FoundDamage, Scrub::Finished].map(scrub)),
        };
        for input in inputs {
            self.call_peer(number, |_| input);
            self.run_for(Duration::from_millis(rng.below(20)));
        }
    }

    /// Starts or wakes a machine, and ends its faults.
    fn bring_back(&mut self, peer: usize, is_thin: bool) {
        let Some(machine) = self.machines.all.get_mut(&peer) else {
            return;
        };
        let power = machine.power;
        machine.condition.is_thin = is_thin;
        self.set_bandwidth(peer, None, is_thin.then_some(THIN));
        match power {
            Power::Asleep => {
                self.mend(&self.ways_of(peer));
                self.resume(peer);
            }
            Power::Off => self.start(peer),
            Power::On => {}
            Power::Leaving(_) | Power::Transferring(_) => {
                self.stop(peer);
                self.start(peer);
            }
        }
        self.set_power(peer, Power::On);
        self.set_disk_fault(peer, None);
    }

    /// Begins an orderly stop, as the driver does.
    fn begin_stop(&mut self, peer: usize) {
        let (kind, group) = (self.machines.all[&peer].plan.kind, self.group);
        if kind == MachineKind::LeavesOnStop {
            self.call_peer(peer, |_| PeerInput::Stopping(group));
        }
        let request = (kind != MachineKind::Durable).then(|| self.leave(peer, false, PATIENCE * 2));
        match request.flatten() {
            Some(request) => self.set_power(peer, Power::Leaving(request)),
            None => self.transfer_and_stop(peer),
        }
    }

    fn transfer_and_stop(&mut self, peer: usize) {
        let leads = self
            .view(peer)
            .is_some_and(|view| view.role == Role::Leader);
        match leads
            .then(|| self.transfer(peer, None, PATIENCE / 2))
            .flatten()
        {
            Some(request) => self.set_power(peer, Power::Transferring(request)),
            None => self.end_process(peer, Self::stop),
        }
    }

    fn end_process(&mut self, peer: usize, end: fn(&mut Self, usize)) {
        let is_in_memory = self.machines.all[&peer].plan.kind == MachineKind::InMemory;
        let is_erased = is_in_memory && self.may_lose_data(peer);
        end(self, peer);
        self.set_power(peer, Power::Off);
        if is_erased {
            self.erase(peer);
        }
    }

    fn lose_disk(&mut self, peer: usize) {
        if self.may_lose_data(peer) {
            self.checkers.disk_failed(peer);
            self.call_peer(peer, |_| PeerInput::FilesLost);
            self.power_off(peer);
            self.set_power(peer, Power::Off);
            self.erase(peer);
        }
    }

    fn may_lose_data(&mut self, peer: usize) -> bool {
        self.spares(peer) && self.keeps_state(peer, false)
    }

    fn erase(&mut self, peer: usize) {
        self.note_loss(peer);
        self.nodes[peer].disk.wipe();
        self.nodes[peer].kept.empty();
        self.mark("machines: a log is lost");
        // The leader must notice the loss before a stop can rely on the lost voter.
        self.run_for(STEP * 5);
    }

    fn write_and_watch(&mut self, time: Duration, rng: &mut Rng) {
        for _ in 0..time.as_millis() / STEP.as_millis() {
            let running = self.machines.with(|power| power == Power::On);
            if !running.is_empty() {
                let key = rng.below(KEYS) as u32;
                let write = Action::Insert { key, size: VALUE };
                self.ask(running[rng.index(running.len())], write, PATIENCE);
            }
            self.run_for(STEP);
            for peer in self.machines.with(|_| true) {
                match self.machines.all[&peer].power {
                    Power::Leaving(request) if self.granted(request).is_some() => {
                        self.transfer_and_stop(peer);
                    }
                    Power::Transferring(request) if self.granted(request).is_some() => {
                        self.end_process(peer, Self::stop);
                    }
                    _ => {}
                }
            }
            self.observe_machines();
        }
    }
}
