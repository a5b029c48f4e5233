//! The state that all hosts share, and each program's view of it.
//!
//! Only one thread runs at a time, so the lock is never contended. No destructor of a program's
//! value may run under it, because that may send a message.

use std::{
    any::Any,
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    net::{Ipv4Addr, SocketAddr},
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, SystemTime},
};

use quorate_core::PeerId;
use quorate_env::unstable::{
    self as env, Channel, Listener, Locked as _, Process, StateDigest, Status, Stream,
};
use quorate_sim::{Rng, unstable::rng};
use tokio::sync::Notify;

use crate::{
    Fault, FaultKind,
    digests::Digests,
    fault::Planned,
    network::{self, Network},
    tcp::{self, Ports},
    trace::{Kind, Trace},
};

/// The wall clock at the start, in seconds since 1970.
const START: u64 = 1_900_000_000;

pub(crate) struct World {
    pub(crate) seed: u64,
    pub(crate) names: Vec<String>,
    state: Mutex<State>,
}

pub(crate) struct State {
    pub(crate) now: Duration,
    pub(crate) healed_at: Duration,
    pub(crate) hosts: Vec<Machine>,
    pub(crate) network: Network,
    pub(crate) ports: Ports,
    pub(crate) discovery: Option<Arc<dyn Any + Send + Sync>>,
    /// The faults that programs have started in this step.
    pub(crate) injected: Vec<Planned>,
    pub(crate) trace: Trace,
    pub(crate) failure: Option<Failure>,
    /// The host whose step is under way.
    pub(crate) current: Option<usize>,
    /// The groups in the order in which they were first opened.
    groups: Vec<u64>,
    /// The position in `groups` of the group whose states are recorded.
    pub(crate) shown_group: usize,
    /// The host of each peer.
    peers: BTreeMap<PeerId, usize>,
    digests: Digests,
}

/// The state of one host.
#[derive(Default)]
pub(crate) struct Machine {
    pub(crate) boot: u64,
    pub(crate) is_running: bool,
    pub(crate) suspended: Duration,
    /// The time that the running closure of a procedure has declared.
    pub(crate) work: Duration,
    pub(crate) faults: Faults,
    pub(crate) status: Option<Status>,
    /// Wakes the program's tasks that wait for a request to stop, if it has ever had one.
    pub(crate) stop_handler: Option<Arc<Notify>>,
}

/// The effect of the current faults on one host.
#[derive(Default)]
pub(crate) struct Faults {
    pub(crate) is_down: bool,
    pub(crate) is_stopping: bool,
    pub(crate) is_paused: bool,
    pub(crate) is_suspended: bool,
    is_disk_full: bool,
    clock_offset: i64,
    pub(crate) delay: Duration,
    pub(crate) bits_per_second: Option<i64>,
    /// The hosts that this host's packets do not reach.
    pub(crate) cuts: BTreeSet<usize>,
}

/// Why a run has failed.
#[derive(Clone, Debug)]
pub(crate) struct Failure {
    pub(crate) at: Duration,
    pub(crate) host: Option<usize>,
    /// What must stay the same while the faults are shortened, such as the place of a panic.
    pub(crate) kind: String,
    pub(crate) message: String,
}

pub(crate) fn address_of(host: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 0, 0, host as u8 + 1)
}

impl World {
    pub(crate) fn new(seed: u64, names: Vec<String>, healed_at: Duration) -> Arc<Self> {
        let state = Mutex::new(State {
            now: Duration::ZERO,
            healed_at,
            hosts: names.iter().map(|_| Machine::default()).collect(),
            network: Network::new(seed, names.len()),
            ports: Ports::default(),
            discovery: None,
            injected: Vec::new(),
            trace: Trace::default(),
            failure: None,
            current: None,
            groups: Vec::new(),
            shown_group: 0,
            peers: BTreeMap::new(),
            digests: Digests::default(),
        });
        Arc::new(Self { seed, names, state })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.locked()
    }

    /// Returns true if this thread may take the lock, which it holds if the kit itself panics.
    pub(crate) fn is_unlocked(&self) -> bool {
        self.state.try_lock().is_ok()
    }

    #[track_caller]
    pub(crate) fn check_names(&self, fault: &Fault) {
        let names = &self.names;
        if let Some(name) = fault.hosts.iter().find(|it| !names.contains(it)) {
            panic!("the {fault} names the unknown host {name}: use one of {names:?}");
        }
    }

    pub(crate) fn numbers(&self, fault: &Fault) -> Vec<usize> {
        let number = |name| self.names.iter().position(|it| it == name);
        fault.hosts.iter().filter_map(number).collect()
    }

    /// Returns a function that replaces the ids of peers by the names of their hosts.
    pub(crate) fn namer(&self) -> impl Fn(String) -> String {
        let mut ids = Vec::new();
        for (peer, host) in &self.state().peers {
            ids.extend([peer.to_string(), peer.short()].map(|id| (id, *host)));
        }
        move |text| {
            ids.iter().fold(text, |text, (id, host)| {
                text.replace(id, &self.names[*host])
            })
        }
    }

    /// Makes `active` the current faults.
    pub(crate) fn apply(&self, active: &[Planned]) {
        let hosts = &mut self.state().hosts;
        hosts
            .iter_mut()
            .for_each(|it| it.faults = Faults::default());
        for Planned { fault, .. } in active {
            let named = self.numbers(fault);
            let Some(first) = named.first() else { continue };
            let (faults, amount) = (&mut hosts[*first].faults, fault.amount);
            match fault.kind {
                FaultKind::Crash => faults.is_down = true,
                FaultKind::Stop => faults.is_stopping = true,
                FaultKind::Pause => faults.is_paused = true,
                FaultKind::Suspend => faults.is_suspended = true,
                FaultKind::FullDisk => faults.is_disk_full = true,
                FaultKind::ClockJump => {
                    faults.clock_offset = faults.clock_offset.saturating_add(amount);
                }
                FaultKind::Delay => faults.delay += Duration::from_millis(amount.unsigned_abs()),
                FaultKind::ThinLink => {
                    let before = faults.bits_per_second.unwrap_or(amount);
                    faults.bits_per_second = Some(before.min(amount));
                }
                FaultKind::Cut => faults.cuts.extend(&named[1..]),
                FaultKind::Partition => {
                    for (one, host) in hosts.iter_mut().enumerate() {
                        let is_apart =
                            |other: &usize| named.contains(other) != named.contains(&one);
                        host.faults
                            .cuts
                            .extend((0..self.names.len()).filter(is_apart));
                    }
                }
            }
        }
    }
}

impl State {
    pub(crate) fn record(&mut self, host: usize, kind: Kind) {
        self.trace.record(self.now, host, kind);
    }

    /// Fails the run, unless it has failed already.
    pub(crate) fn fail(&mut self, host: Option<usize>, kind: String, message: String) {
        let at = self.now;
        self.failure.get_or_insert(Failure {
            at,
            host,
            kind,
            message,
        });
    }
}

impl Machine {
    pub(crate) fn runs(&self, process: Process) -> bool {
        self.is_running && self.boot == process.boot
    }

    pub(crate) fn is_frozen(&self) -> bool {
        self.faults.is_paused || self.faults.is_suspended
    }
}

/// One run of a host's program, from its start to its crash or its end.
pub(crate) struct Boot {
    pub(crate) world: Arc<World>,
    pub(crate) process: Process,
    rng: Mutex<Rng>,
}

thread_local! {
    static CURRENT: RefCell<Option<Arc<Boot>>> = const { RefCell::new(None) };
}

/// Returns the program that this thread runs.
pub(crate) fn current() -> Option<Arc<Boot>> {
    CURRENT.try_with(|it| it.borrow().clone()).ok().flatten()
}

/// Sets the program that this thread runs.
pub(crate) fn enter(boot: Option<&Arc<Boot>>) {
    env::set_host(boot.map(|it| Arc::clone(it) as _));
    drop(CURRENT.replace(boot.cloned()));
}

impl Boot {
    /// Marks the host as running.
    pub(crate) fn start(world: &Arc<World>, host: usize) -> Arc<Self> {
        let machine = &mut world.state().hosts[host];
        (machine.boot, machine.is_running) = (machine.boot + 1, true);
        let boot = machine.boot;
        Arc::new(Self {
            world: Arc::clone(world),
            process: Process { host, boot },
            rng: Mutex::new(rng(world.seed, &world.names[host], boot)),
        })
    }

    pub(crate) fn rng(&self) -> MutexGuard<'_, Rng> {
        self.rng.locked()
    }

    pub(crate) fn add_work(&self, time: Duration) {
        let work = &mut self.world.state().hosts[self.process.host].work;
        *work = work.saturating_add(time);
    }

    fn machine<T>(&self, read: impl FnOnce(&Machine) -> T) -> T {
        read(&self.world.state().hosts[self.process.host])
    }
}

impl fmt::Debug for Boot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.world.names[self.process.host])
    }
}

impl env::Host for Boot {
    fn process(&self) -> Process {
        self.process
    }

    fn is_running(&self) -> bool {
        self.machine(|it| it.runs(self.process))
    }

    fn fill_random(&self, bytes: &mut [u8]) {
        for part in bytes.chunks_mut(8) {
            part.copy_from_slice(&self.rng().draw().to_le_bytes()[..part.len()]);
        }
    }

    fn wall_time(&self) -> SystemTime {
        let state = self.world.state();
        let offset = state.hosts[self.process.host].faults.clock_offset;
        let start = START.saturating_add_signed(offset).min(100 * START);
        SystemTime::UNIX_EPOCH + Duration::from_secs(start) + state.now
    }

    fn boot_time(&self) -> Duration {
        Duration::from_secs(START) + self.world.state().now
    }

    fn suspended(&self) -> Duration {
        self.machine(|it| it.suspended)
    }

    fn take_work(&self) -> Duration {
        std::mem::take(&mut self.world.state().hosts[self.process.host].work)
    }

    fn can_write(&self) -> bool {
        self.machine(|it| it.runs(self.process) && !it.faults.is_disk_full)
    }

    fn discovery(&self, new: fn() -> Arc<dyn Any + Send + Sync>) -> Arc<dyn Any + Send + Sync> {
        Arc::clone(self.world.state().discovery.get_or_insert_with(new))
    }

    fn connect(&self, to: Process, idle: Duration) -> [Arc<dyn Channel>; 2] {
        network::connect(&self.world, [self.process, to], Some(idle)).map(|it| Arc::new(it) as _)
    }

    fn listen(&self, address: SocketAddr) -> io::Result<Listener> {
        tcp::listen(self, address)
    }

    fn dial(
        &self,
        host: &str,
        port: u16,
    ) -> Pin<Box<dyn Future<Output = io::Result<(Box<dyn Stream>, SocketAddr)>> + Send>> {
        let world = Arc::clone(&self.world);
        Box::pin(tcp::dial(world, self.process, host.to_owned(), port))
    }

    fn compare(&self, digest: StateDigest<'_>) {
        let mut state = self.world.state();
        let host = self.process.host;
        state.trace.last_activity = state.now;
        if let Some(other) = state.digests.contradiction(host, digest) {
            let message = format!(
                "{} had another state of the group {:?} at index {}. A machine's `apply` must \
                 depend only on the state and the command: look for a setting, a clock, randomness \
                 or the order of a HashMap.",
                self.world.names[other], digest.label, digest.cursor[0]
            );
            state.fail(Some(host), "states that differ".to_owned(), message);
        }
    }

    fn report(&self, status: Status) {
        let (mut state, host) = (self.world.state(), self.process.host);
        state.peers.insert(PeerId(status.peer), host);
        if !state.groups.contains(&status.group) {
            state.groups.push(status.group);
        }
        if state.hosts[host].runs(self.process)
            && state.groups.get(state.shown_group) == Some(&status.group)
            && state.hosts[host].status.replace(status) != Some(status)
        {
            state.record(host, Kind::Status(Box::new(status)));
        }
    }
}
