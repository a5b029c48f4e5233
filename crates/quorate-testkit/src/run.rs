//! One run: its steps, its faults, and the watchdog that notices a step without an end.

use std::{
    collections::VecDeque,
    error::Error,
    panic,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use quorate_sim::{Rng, unstable::rng};
use tempfile::TempDir;

use crate::{
    Host, Result, Sim,
    fault::Planned,
    limits::{ERROR_WATCH, RECOVERY_TIME, RESTART_DELAY, STACK_BYTES, STEP},
    network::Network,
    process::Process,
    trace::{self, DIRECTORY, Kind, RANDOM_CHARACTERS, Trace, without_directory},
    world::{Boot, Failure, World},
};

pub(crate) type Setup = Arc<dyn Fn(&mut Sim) + Send + Sync>;

/// The kind of failure of a run whose thread still runs.
pub(crate) const STANDS_STILL: &str = "simulated time that stands still";

/// What a run leaves.
pub(crate) struct Outcome {
    pub(crate) world: Arc<World>,
    pub(crate) plan: Vec<Planned>,
    pub(crate) end: Duration,
    pub(crate) trace: Trace,
    pub(crate) failure: Option<Failure>,
}

/// Runs a seed on a new thread. `faults` replaces the planned ones.
pub(crate) fn run(seed: u64, setup: &Setup, faults: Option<Vec<Planned>>) -> Outcome {
    trace::capture_panics();
    let (setup, (tell, told)) = (Arc::clone(setup), mpsc::sync_channel(1));
    let work = move || {
        trace::capture_logs();
        let mut sim = Sim::new(seed);
        setup(&mut sim);
        let mut run = Run::new(sim, faults);
        let plan = Vec::from(run.planned.clone());
        drop(tell.send((Arc::clone(&run.world), plan, run.sim.step_time)));
        while run.step() {}
        run.finish();
    };
    let name = thread::current().name().unwrap_or("simulation").to_owned();
    let builder = thread::Builder::new().name(name).stack_size(STACK_BYTES);
    let thread = builder.spawn(work).expect("the system starts a thread");
    let join = |thread: thread::JoinHandle<()>| {
        thread.join().unwrap_or_else(|it| panic::resume_unwind(it))
    };
    let Ok((world, plan, step_time)) = told.recv() else {
        join(thread);
        unreachable!("only a panic ends the thread early");
    };
    let mut before = None;
    loop {
        if let Err(mpsc::RecvTimeoutError::Disconnected) = told.recv_timeout(step_time) {
            join(thread);
            break;
        }
        let mut state = world.state();
        if before.replace(state.now) == Some(state.now) {
            let message = format!(
                "one step has taken over {step_time:?} of real time. A task blocks or never \
                 waits, or a blocking job waits for a task or for another job."
            );
            let host = state.current;
            state.failure = None;
            state.fail(host, STANDS_STILL.to_owned(), message);
            break;
        }
    }
    let mut state = world.state();
    let (end, failure) = (state.now, state.failure.clone());
    let trace = std::mem::take(&mut state.trace);
    drop(state);
    Outcome {
        world,
        plan,
        end,
        trace,
        failure,
    }
}

struct Run {
    sim: Sim,
    world: Arc<World>,
    slots: Vec<Slot>,
    /// The order of the hosts in a step.
    order: (Vec<usize>, Rng),
    planned: VecDeque<Planned>,
    active: Vec<Planned>,
    /// The last time at which a fault was active.
    last_fault: Option<Duration>,
    /// The last time at which a program's error has led to its restart.
    last_error: Option<Duration>,
    directory: TempDir,
}

/// The program of one host.
#[derive(Default)]
struct Slot {
    process: Option<Process>,
    /// When the program starts, unless the host is down.
    starts_at: Option<Duration>,
    /// Whether the program has returned in the last step. Its last messages leave in this step.
    has_returned: bool,
    is_done: bool,
}

impl Run {
    fn new(sim: Sim, faults: Option<Vec<Planned>>) -> Self {
        assert!(
            sim.hosts.iter().any(|it| it.is_client),
            "the simulation has no client, whose end would end it: add one with `Sim::client`"
        );
        let (plan, healed_at) = sim.plan();
        let names = Vec::from_iter(sim.hosts.iter().map(|it| it.name.clone()));
        let world = World::new(sim.seed(), names, healed_at);
        plan.iter().for_each(|it| world.check_names(&it.fault));
        let mut directory = tempfile::Builder::new();
        directory.prefix(DIRECTORY).rand_bytes(RANDOM_CHARACTERS);
        let slot = |_| Slot {
            starts_at: Some(Duration::ZERO),
            ..Slot::default()
        };
        let hosts = 0..sim.hosts.len();
        Self {
            slots: hosts.clone().map(slot).collect(),
            order: (hosts.collect(), rng(sim.seed(), "order of hosts", 0)),
            planned: faults.unwrap_or(plan).into(),
            active: Vec::new(),
            last_fault: None,
            last_error: None,
            directory: directory.tempdir().expect("TMPDIR is writable"),
            sim,
            world,
        }
    }

    /// Runs one step. Returns false if the run has ended.
    fn step(&mut self) -> bool {
        let now = self.update_faults();
        let dropped = {
            let state = &mut *self.world.state();
            state.network.step(now, &state.hosts, &mut state.trace);
            std::mem::take(&mut state.network.dropped)
        };
        drop(dropped);
        self.order.1.shuffle(&mut self.order.0);
        for at in 0..self.slots.len() {
            self.step_host(self.order.0[at], now);
        }
        let hosts = self.sim.hosts.iter().zip(&self.slots);
        let waiting = hosts
            .enumerate()
            .find(|(_, it)| it.0.is_client && !it.1.is_done);
        let (mut state, limit) = (self.world.state(), self.sim.finish_time);
        let may_fail_again = self.last_error.is_some_and(|it| now - it < ERROR_WATCH);
        if waiting.is_none() && !(may_fail_again && self.active.is_empty()) {
            let first = self.planned.front().filter(|_| self.last_fault.is_none());
            if let Some(missed) = first.or(self.sim.script.iter().find(|it| it.time.start > now)) {
                let message = format!(
                    "the clients have returned before the fault at {missed}. Let one wait for \
                     `Host::healed`."
                );
                state.fail(None, "an early end".to_owned(), message);
            }
            return false;
        }
        if let Some((host, _)) = waiting.filter(|_| now >= state.healed_at.saturating_add(limit)) {
            let message = format!(
                "it has not returned in {limit:?} without a fault. If it needs more time, call \
                 `Sim::finish_within`."
            );
            state.fail(Some(host), "a stuck client".to_owned(), message);
        }
        state.now += STEP;
        state.failure.is_none()
    }

    /// Begins and ends the faults that are due, and returns the time.
    fn update_faults(&mut self) -> Duration {
        let mut state = self.world.state();
        let (now, before) = (state.now, self.active.len());
        self.active.retain(|it| it.time.end > now);
        let due = self.planned.partition_point(|it| it.time.start <= now);
        let mut begun = std::mem::take(&mut state.injected);
        begun.extend(self.planned.drain(..due));
        for planned in &begun {
            let host = self.world.numbers(&planned.fault).first().copied();
            state.record(host.unwrap_or(0), Kind::Fault(Box::new(planned.clone())));
        }
        drop(state);
        if before != self.active.len() || !begun.is_empty() {
            self.active.append(&mut begun);
            self.world.apply(&self.active);
        }
        if !self.active.is_empty() {
            self.last_fault = Some(now);
        }
        now
    }

    fn step_host(&mut self, host: usize, now: Duration) {
        let mut state = self.world.state();
        state.current = Some(host);
        let (machine, slot) = (&mut state.hosts[host], &mut self.slots[host]);
        if machine.faults.is_down || slot.has_returned {
            if machine.faults.is_down && !slot.is_done {
                slot.starts_at = Some(now);
            }
            drop(state);
            return self.stop(host);
        }
        if machine.is_frozen() {
            match (machine.faults.is_suspended, &mut slot.process) {
                (true, _) => machine.suspended += STEP,
                (false, Some(process)) => process.paused += STEP,
                (false, None) => {}
            }
            return;
        }
        let inbox = std::mem::take(&mut state.network.inboxes[host]);
        drop(state);
        if slot.starts_at.take_if(|at| *at <= now).is_some() {
            self.start(host);
        }
        let process = self.slots[host].process.as_mut();
        if let Some(result) = process.and_then(|it| it.step(inbox)) {
            self.on_return(host, now, result);
        }
    }

    fn start(&mut self, host: usize) {
        let spec = &self.sim.hosts[host];
        let dir = self.directory.path().join(&spec.name);
        std::fs::create_dir_all(&dir).expect("TMPDIR is writable");
        let (boot, place) = (Boot::start(&self.world, host), spec.place);
        self.world.state().record(host, Kind::Started);
        let process = Process::start(Host { boot, place, dir }, &spec.program);
        self.slots[host].process = Some(process.expect("a runtime without I/O starts"));
    }

    fn stop(&mut self, host: usize) {
        self.slots[host].has_returned = false;
        let Some(process) = self.slots[host].process.take() else {
            return;
        };
        process.kill();
        let mut state = self.world.state();
        state.hosts[host].status = None;
        state.record(host, Kind::Stopped);
        let inbox = std::mem::take(&mut state.network.inboxes[host]);
        state.network.dropped.extend(inbox);
    }

    fn on_return(&mut self, host: usize, now: Duration, result: Result) {
        let (slot, is_client) = (&mut self.slots[host], self.sim.hosts[host].is_client);
        (slot.has_returned, slot.is_done) = (true, is_client);
        let Err(error) = result else { return };
        let causes = std::iter::successors(Some(&*error as &dyn Error), |it| (*it).source());
        let message = Vec::from_iter(causes.map(ToString::to_string)).join(": ");
        let (mut state, message) = (self.world.state(), without_directory(&message));
        if !is_client && self.last_fault.is_some_and(|it| now - it < RECOVERY_TIME) {
            (slot.starts_at, self.last_error) = (Some(now + RESTART_DELAY), Some(now));
            state.record(
                host,
                Kind::Log(format!("ERROR the program has failed: {message}")),
            );
        } else {
            state.fail(Some(host), "an error".to_owned(), message);
        }
    }

    /// Frees the programs, and everything through which the world refers to itself.
    fn finish(&mut self) {
        let processes = self.slots.iter_mut().filter_map(|it| it.process.take());
        processes.for_each(Process::kill);
        // The destructor of a message may send another one.
        for _ in 0..3 {
            let mut state = self.world.state();
            let network = std::mem::replace(&mut state.network, Network::new(0, 0));
            let shared = (state.discovery.take(), std::mem::take(&mut state.ports));
            drop(state);
            drop((network, shared));
        }
    }
}
