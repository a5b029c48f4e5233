//! One run: its steps, its faults, and the watchdog that notices a step without an end.

use std::{
    collections::VecDeque,
    error::Error,
    panic,
    sync::{Arc, mpsc},
    thread,
    time::{Duration, Instant},
};

use quorate_sim::{Rng, unstable::rng};
use tempfile::TempDir;

use crate::{
    Host, Result, Sim,
    fault::Planned,
    limits::{
        ERROR_WATCH, IDLE_MILLIS_PER_STEP, IDLE_TIME, LONGEST_STEP, LOSS_CHECK, RECOVERY_TIME,
        RESTART_DELAY, STACK_BYTES, STEP,
    },
    logs,
    network::Network,
    process::Process,
    trace::{self, DIRECTORY, Kind, RANDOM_CHARACTERS, Trace, without_directory},
    world::{Boot, Failure, World},
};

pub(crate) type Setup = Arc<dyn Fn(&mut Sim) + Send + Sync>;

/// The kind of failure of a run whose thread still runs.
const STANDS_STILL: &str = "simulated time that stands still";

/// The kind of failure of a run that has not reached its faults.
pub(crate) const EARLY_END: &str = "an early end";

/// What a run leaves.
pub(crate) struct Outcome {
    pub(crate) world: Arc<World>,
    pub(crate) plan: Vec<Planned>,
    pub(crate) settings: Settings,
    pub(crate) end: Duration,
    pub(crate) trace: Trace,
    pub(crate) failure: Option<Failure>,
}

impl Outcome {
    pub(crate) fn failure_kind(&self) -> Option<&str> {
        Some(&self.failure.as_ref()?.kind)
    }

    /// Returns false if the run hung, because each repetition would hang too.
    pub(crate) fn can_repeat(&self) -> bool {
        self.failure_kind() != Some(STANDS_STILL)
    }

    pub(crate) fn describe_failure(&self) -> Option<String> {
        let Self { failure, world, .. } = self;
        let Failure {
            at,
            host,
            kind,
            message,
        } = failure.as_ref()?;
        let host = host.map_or(String::new(), |host| format!(" on {}", world.names[host]));
        Some(format!(
            "{kind},{host} at {:.3} s: {message}",
            at.as_secs_f64()
        ))
    }
}

/// The choices of a setup that matter outside its thread.
#[derive(Clone, Copy)]
pub(crate) struct Settings {
    step_time: Duration,
    pub(crate) shrink_time: Duration,
    /// The time by which the planned faults have ended.
    pub(crate) healed_at: Duration,
}

/// Runs a seed on a new thread. `faults` replaces the planned ones.
pub(crate) fn run(seed: u64, setup: &Setup, faults: Option<Vec<Planned>>) -> Outcome {
    trace::capture_panics();
    let (setup, (tell, told)) = (Arc::clone(setup), mpsc::sync_channel(1));
    let work = move || {
        logs::capture();
        let mut sim = Sim::new(seed);
        setup(&mut sim);
        let mut run = Run::new(sim, faults);
        let plan = Vec::from(run.planned.clone());
        let settings = Settings {
            step_time: run.sim.step_time,
            shrink_time: run.sim.shrink_time,
            healed_at: run.world.state().healed_at,
        };
        drop(tell.send((Arc::clone(&run.world), plan, settings)));
        while run.step() {}
        run.finish();
    };
    // The message of a stack overflow has only the thread's name.
    let name = format!("seed {seed}");
    let builder = thread::Builder::new().name(name).stack_size(STACK_BYTES);
    let thread = builder.spawn(work).expect("the system starts a thread");
    let join = |thread: thread::JoinHandle<()>| {
        thread.join().unwrap_or_else(|it| panic::resume_unwind(it))
    };
    let Ok((world, plan, settings)) = told.recv() else {
        join(thread);
        unreachable!("only a panic ends the thread early");
    };
    let step_time = settings.step_time;
    let mut before = Duration::ZERO;
    let mut moved = Instant::now();
    loop {
        if let Err(mpsc::RecvTimeoutError::Disconnected) = told.recv_timeout(step_time / 10) {
            join(thread);
            break;
        }
        let mut state = world.state();
        if before != state.now {
            before = state.now;
            moved = Instant::now();
        } else if moved.elapsed() >= step_time {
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
        settings,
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
    /// Whether the running program has been asked to stop.
    is_stopping: bool,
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
        world.state().shown_group = sim.shown_group;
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
        let longest = self.longest_step(now);
        self.order.1.shuffle(&mut self.order.0);
        for at in 0..self.slots.len() {
            self.step_host(self.order.0[at], now, longest);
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
                state.fail(None, EARLY_END.to_owned(), message);
            }
            return false;
        }
        if let Some((host, _)) = waiting.filter(|_| now >= state.healed_at.saturating_add(limit)) {
            let message = format!(
                "it has not returned in {limit:?} without a fault. If it needs more time, call \
                 `Sim::finish_within`. Simulated time does not wait for a real thread or socket."
            );
            state.fail(Some(host), "a stuck client".to_owned(), message);
        }
        let is_idle = longest > STEP && !state.network.is_busy() && state.injected.is_empty();
        state.now = if is_idle {
            self.next_due(now).min(now + longest)
        } else {
            now + STEP
        };
        state.failure.is_none()
    }

    /// Returns the time that a host may skip now if it has no timer.
    ///
    /// A message to such a host waits for the end of that time. So the limit grows only while the
    /// group exchanges nothing but heartbeats, and stays below a hundredth of that idle time.
    fn longest_step(&self, now: Duration) -> Duration {
        let state = self.world.state();
        let active_at = state
            .trace
            .last_activity
            .max(self.last_fault.unwrap_or_default());
        let idle = now.saturating_sub(active_at + IDLE_TIME).as_millis() as u64;
        let deadline = state.healed_at.saturating_add(self.sim.finish_time);
        let next_fault = self
            .planned
            .front()
            .map_or(deadline, |planned| planned.time.start);
        let room = next_fault.saturating_sub(now).min(LONGEST_STEP).as_millis() as u64;
        Duration::from_millis((idle / IDLE_MILLIS_PER_STEP).min(room)).max(STEP)
    }

    /// Returns the next time at which a host or the network has something to do.
    fn next_due(&self, now: Duration) -> Duration {
        let since_check = Duration::from_millis((now.as_millis() % LOSS_CHECK.as_millis()) as u64);
        let hosts = self.slots.iter().filter_map(|slot| match &slot.process {
            Some(_) if slot.has_returned => Some(now),
            Some(process) => Some(process.until),
            None => slot.starts_at,
        });
        hosts
            .fold(now - since_check + LOSS_CHECK, Duration::min)
            .max(now + STEP)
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

    fn step_host(&mut self, host: usize, now: Duration, longest: Duration) {
        let mut state = self.world.state();
        state.current = Some(host);
        let (machine, slot) = (&mut state.hosts[host], &mut self.slots[host]);
        // As after SIGTERM, a program without a handler dies at once, and a slow one at a deadline.
        let is_killed = if machine.faults.is_stopping {
            machine.stop_handler.is_none()
        } else {
            slot.is_stopping
        };
        let is_down = machine.faults.is_down || is_killed;
        if is_down || slot.has_returned {
            if (is_down || machine.faults.is_stopping) && !slot.is_done {
                slot.starts_at = Some(now);
            }
            drop(state);
            return self.stop(host);
        }
        if slot
            .process
            .as_ref()
            .is_some_and(|process| process.until > now)
        {
            return;
        }
        if machine.is_frozen() {
            match (machine.faults.is_suspended, &mut slot.process) {
                (true, _) => machine.suspended += STEP,
                (false, Some(process)) => process.paused += STEP,
                (false, None) => {}
            }
            return;
        }
        let is_new_request = machine.faults.is_stopping && !slot.is_stopping;
        slot.is_stopping = machine.faults.is_stopping;
        let handler = machine.stop_handler.clone().filter(|_| is_new_request);
        let mut inbox = std::mem::take(&mut state.network.inboxes[host]);
        if let Some(handler) = handler {
            inbox.push(Box::new(move || handler.notify_waiters()));
        }
        drop(state);
        if slot.starts_at.take_if(|at| *at <= now).is_some() {
            self.start(host);
        }
        let process = self.slots[host].process.as_mut();
        if let Some(result) = process.and_then(|process| process.step(inbox, now, longest)) {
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
        self.slots[host].is_stopping = false;
        let Some(process) = self.slots[host].process.take() else {
            return;
        };
        process.kill();
        let mut state = self.world.state();
        state.hosts[host].status = None;
        state.hosts[host].stop_handler = None;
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
