//! The simulated world: machines, network, clients and checkers on one queue of events.
//!
//! Events at the same instant run in an order drawn from the seed. The world decides nothing for a
//! peer: it delivers inputs, and executes effects with the delays and faults of the scenario.

pub(crate) mod admission;
pub(crate) mod bandwidth;
mod catch_up;
pub(crate) mod checkpoints;
pub(crate) mod clients;
mod crash_hints;
pub(crate) mod disaster;
pub(crate) mod events;
pub(crate) mod expiry;
pub(crate) mod faults;
pub(crate) mod host;
pub(crate) mod liveness;
pub(crate) mod lock;
mod memory;
pub(crate) mod node;
pub(crate) mod placement;
pub(crate) mod queue;
pub(crate) mod staging;
pub(crate) mod start;
pub(crate) mod tree;
pub(crate) mod turn;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_core::{
    Configuration, GroupId, GroupKey, GroupView, Input, LinkId, Member, PeerId, Reply, Versions,
};
use quorate_state::{BlockingJob, View};

use self::{
    clients::{
        extra_groups::ExtraGroupState,
        operator::AdminOp,
        sessions::{NamedClients, Plan},
    },
    events::ObservedEvent,
    faults::{
        copied::{Image, LiveClone},
        inject::FaultEnd,
    },
    host::HostId,
    lock::Lock,
    node::Node,
    queue::Queue,
};
use crate::{
    check::{Amplification, Checkers, ClientResult, Copies, tasks::TaskChecker},
    env::{
        disk::Disk,
        network::{Later, Network, NetworkEvent},
    },
    scenario::{
        Scenario,
        lasting_fault::LastingFault,
        loaded_join::LoadedJoin,
        operation::{Action, Operation},
        operation_kind::OperationKind,
        visit::Visit,
    },
    trace::{Keep, Trace},
    util::{clock::nanos, rng::Rng, violation::Violation},
    workload::{
        machine::BuiltIn,
        subject::{Subject, Tested},
    },
};

/// The machine name of the group that simulated peers share.
pub(crate) const MACHINE: &str = "quorate-simulated";

/// A simulated cluster: peers, network, disks and checkers on one event queue.
#[derive(Debug)]
pub struct World {
    pub(crate) scenario: Scenario,
    /// The decoded form of each of the scenario's operations.
    operation_kinds: Vec<OperationKind>,
    /// The user's machine, if the peers run one.
    pub(crate) tested: Option<Tested>,
    /// The bug that each peer's core is started with.
    pub(crate) planted: quorate_core::Planted,
    pub(crate) at: u64,
    queue: Queue,
    pub(crate) nodes: Vec<Node>,
    pub(crate) numbers: BTreeMap<PeerId, usize>,
    pub(crate) network: Network,
    pub(crate) later: Later,
    pub(crate) checkers: Checkers,
    /// Counts the bytes of entries sent, in runs that give no reason to resend any.
    pub(crate) amplification: Option<Amplification>,
    /// Counts the bytes of chunks sent, until a fault gives a reason to resend any.
    pub(crate) copies: Option<Copies>,
    pub(crate) trace: Trace,
    pub(crate) key: GroupKey,
    pub(crate) group: GroupId,
    /// The extra groups, which every peer opens too.
    pub(crate) beside: Vec<ExtraGroupState>,
    pub(crate) marks: BTreeMap<&'static str, u64>,
    pub(crate) faults: BTreeMap<&'static str, u64>,
    /// The number of skipped faults.
    pub(crate) left_out: u64,
    pub(crate) heard: Option<Vec<ObservedEvent>>,
    pub(crate) fault_ends: BTreeMap<u64, FaultEnd>,
    pub(crate) next_fault_end: u64,
    /// The unanswered requests to transfer leadership, leave or stop.
    pub(crate) admin_ops: BTreeMap<u64, AdminOp>,
    pub(crate) next_admin_op: u64,
    pub(crate) granted: BTreeMap<u64, Reply>,
    pub(crate) member_ops: clients::members::MemberOps,
    pub(crate) placement: placement::Placement,
    pub(crate) tree: tree::Tree,
    /// The requests about admission, in a scenario that has any.
    pub(crate) access: Option<clients::access::AccessOps>,
    /// The peer that must catch up under load before anything is healed, and its conditions.
    pub(crate) loaded_join: Option<(usize, LoadedJoin)>,
    /// The fault that the liveness phase applies under writes.
    pub(crate) lasting_fault: Option<LastingFault>,
    /// The peers that join and go again before anything is healed.
    pub(crate) visits: BTreeMap<usize, Visit>,
    /// The machines that start and stop at random before anything is healed.
    pub(crate) machines: liveness::machines::Machines,
    crash_hints: Option<crash_hints::CrashHints>,
    /// The copied data directories.
    pub(crate) images: BTreeMap<u64, Image>,
    /// The running copy of a data directory, until it has been disowned.
    pub(crate) live_clone: Option<LiveClone>,
    /// The time of the latest kill.
    pub(crate) killed_at: u64,
    pub(crate) lock: Lock,
    pub(crate) calm: bool,
    /// The peers whose faults end in the liveness phase: all, or a quorum.
    pub(crate) healed: BTreeSet<usize>,
    /// The peers that stay broken and cannot lead, even if others still follow them.
    pub(crate) gone: BTreeSet<usize>,
    /// An empty buffer, which each turn reuses.
    pub(crate) output: quorate_core::PeerOutput,
    pub(crate) named: NamedClients,
    pub(crate) tasks: clients::tasks::Tasks,
    ties: Rng,
    plan_ties: Rng,
}

/// An event on the queue.
#[derive(Debug)]
pub(crate) enum SimEvent {
    Network(NetworkEvent),
    /// A peer handles its inbox.
    Turn {
        peer: usize,
        process: u64,
    },
    /// A peer's deadline may have come.
    Wake {
        peer: usize,
        process: u64,
    },
    /// A peer's disk finishes its running fsync.
    Disk {
        peer: usize,
        process: u64,
    },
    /// The deadline of a peer's store timer may have come.
    StoreTimer {
        peer: usize,
        process: u64,
    },
    /// A state host runs its next operation.
    State(HostId),
    /// An attempt to write a checkpoint ends.
    Checkpoint(HostId),
    /// A blocking job finishes.
    Job(HostId, Box<BlockingJob>),
    /// An input reaches a peer's inbox.
    Tell {
        peer: usize,
        process: u64,
        input: Box<Input>,
    },
    /// A peer is started for the first time.
    Start(usize),
    /// The scenario's fault with this number.
    Fault(usize),
    /// The end of a fault.
    FaultEnd(u64),
    /// The scenario's operation with this number.
    Operation(usize),
    /// The operation with this number in an extra group.
    ExtraGroupState {
        which: usize,
        number: usize,
    },
    /// A client with idempotency keys takes its next step.
    Named(Plan),
    /// The lock clients take their next steps.
    Tasks,
    /// The deadline of a peer's expiry timer may have come.
    Expiry {
        peer: usize,
        process: u64,
    },
    /// The request about admission with this number takes its next step.
    Access(u64),
    /// A peer's admission is stored.
    AdmissionSaved {
        peer: usize,
        process: u64,
    },
    /// A peer may take the bootstrap lock.
    Lock,
    /// A crash hint reaches its peer.
    CrashHint(crash_hints::Hint),
}

/// Creates one machine for each peer of a scenario.
fn nodes_of(scenario: &Scenario) -> Vec<Node> {
    let plans = scenario.peers.iter().enumerate();
    let nodes = plans.map(|(number, plan)| {
        let disk = Disk::new(scenario.storage, plan.segment_bytes, scenario.bug.into());
        Node::new(scenario.seed, scenario.machine(number), plan.clone(), disk)
    });
    nodes.collect()
}

impl World {
    /// Creates the world of a scenario, at time zero.
    ///
    /// Use [`World::of`] for a scenario that names a subject. Here such a scenario is a violation.
    pub fn new(scenario: Scenario, keep: Keep) -> Self {
        Self::build(scenario, None, keep)
    }

    /// Builds a world whose peers run `tested`, or else the built-in state machine.
    pub(crate) fn build(scenario: Scenario, tested: Option<Tested>, keep: Keep) -> Self {
        let peers = scenario.peers.len();
        let seed = scenario.seed;
        let key = GroupKey::named("simulated");
        let group = key.group_id(MACHINE);
        let mut nodes = nodes_of(&scenario);
        let machines: Vec<u64> = (0..=peers).map(|peer| scenario.machine(peer)).collect();
        let numbers = nodes
            .iter()
            .enumerate()
            .map(|(number, node)| (node.peer, number))
            .collect();
        nodes.push(Node::twin(&scenario));
        let mut world = Self {
            planted: scenario.bug.into(),
            at: 0,
            queue: Queue::default(),
            numbers,
            network: Network::new(scenario.network.clone(), seed, &machines),
            later: Later::new(),
            checkers: Checkers::new(
                group,
                peers + 1,
                scenario.client_limits,
                scenario.apart,
                tested.clone(),
            ),
            amplification: Amplification::of(&scenario, group),
            copies: scenario.is_reliable().then(|| Copies::new(group)),
            trace: Trace::new(keep, peers + 1),
            key,
            group,
            beside: ExtraGroupState::of(&scenario),
            marks: BTreeMap::new(),
            faults: BTreeMap::new(),
            left_out: 0,
            heard: None,
            fault_ends: BTreeMap::new(),
            next_fault_end: 0,
            admin_ops: BTreeMap::new(),
            next_admin_op: 0,
            granted: BTreeMap::new(),
            member_ops: clients::members::MemberOps::default(),
            placement: placement::Placement::default(),
            tree: tree::Tree::default(),
            access: None,
            loaded_join: None,
            lasting_fault: None,
            visits: BTreeMap::new(),
            machines: Default::default(),
            crash_hints: None,
            images: BTreeMap::new(),
            live_clone: None,
            killed_at: 0,
            lock: Lock::new(seed),
            calm: false,
            healed: (0..peers).collect(),
            gone: BTreeSet::new(),
            output: quorate_core::PeerOutput::default(),
            named: NamedClients::new(seed),
            tasks: clients::tasks::Tasks::default(),
            ties: Rng::new(seed, "ties", u64::MAX),
            plan_ties: Rng::new(seed, "ties of plans", 0),
            operation_kinds: scenario.operation_kinds(),
            nodes,
            tested,
            scenario,
        };
        world.prepare(keep);
        world
    }

    /// Sets up recording and schedules the first events.
    fn prepare(&mut self, keep: Keep) {
        if keep == Keep::History {
            self.checkers.clients.keep_history();
        }
        if let Some(narration) = &mut self.trace.narration {
            narration.know(&self.numbers);
        }
        if self.operation_kinds.iter().any(OperationKind::is_task) {
            self.checkers.built_in = BuiltIn::Collections(quorate_core::Planted::default());
            self.checkers.tasks = Some(TaskChecker::new(&self.scenario));
        }
        if self.operation_kinds.iter().any(OperationKind::is_access) {
            self.access = Some(Default::default());
        }
        for number in 0..self.peers() {
            let start = nanos(self.scenario.peers[number].start);
            self.schedule(start, SimEvent::Start(number));
        }
        self.schedule_fault(0);
        self.schedule_operation(0);
        self.schedule_extra_groups();
        self.check_subject();
    }

    /// Plants a bug that is not a [`Canary`](crate::Canary), before the run.
    pub(crate) fn plant(&mut self, bug: quorate_core::Planted) {
        self.planted = bug;
        if let BuiltIn::Collections(planted) = &mut self.checkers.built_in {
            *planted = self.planted;
        }
    }

    /// Returns the simulated time since the start.
    pub fn now(&self) -> Duration {
        Duration::from_nanos(self.at)
    }

    /// Returns the number of inputs and effects so far.
    pub fn events(&self) -> u64 {
        self.trace.events()
    }

    /// Returns the number of peers.
    pub fn peers(&self) -> usize {
        self.scenario.peers.len()
    }

    /// Returns the first violation, if any.
    pub fn violation(&self) -> Option<&Violation> {
        let first = self.checkers.violation.as_ref();
        first.or_else(|| self.beside.iter().find_map(ExtraGroupState::violation))
    }

    /// Returns the count of each coverage mark.
    pub fn marks(&self) -> &BTreeMap<&'static str, u64> {
        &self.marks
    }

    /// Returns a peer's view of the group, or `None` if it is down or has not opened the group.
    pub fn view(&self, peer: usize) -> Option<GroupView<'_>> {
        let process = self.nodes.get(peer)?.process.as_ref()?;
        process.peer.view(self.group)
    }

    /// Returns a peer's current incarnation, or `None` if it is down.
    pub fn member(&self, peer: usize) -> Option<Member> {
        self.nodes
            .get(peer)?
            .process
            .as_ref()
            .map(|process| process.member)
    }

    /// Returns every configuration that was committed, in order.
    pub fn configurations(&self) -> Vec<Configuration> {
        self.checkers.configurations()
    }

    /// Returns the leader, if all running peers that know a leader agree on it.
    pub fn leader(&self) -> Option<usize> {
        let peers: Vec<usize> = (0..self.peers()).collect();
        self.leader_among(&peers)
    }

    /// Returns the leader, if all running `peers` that know a leader agree on it.
    pub(crate) fn leader_among(&self, peers: &[usize]) -> Option<usize> {
        let mut leaders = peers.iter().filter_map(|peer| self.view(*peer)?.leader);
        let first = leaders.next()?;
        let number = *self.numbers.get(&first.peer)?;
        let leads = self.view(number)?.role == quorate_core::Role::Leader;
        (leads && leaders.all(|leader| leader == first)).then_some(number)
    }

    /// Returns the result of an operation, once it has one.
    pub fn client_result(&self, operation: usize) -> Option<ClientResult> {
        self.checkers.clients.result(operation)
    }

    /// Runs until `wanted` holds, `limit` has passed or a violation occurs. Returns whether
    /// `wanted` holds.
    ///
    /// The condition is checked every 10 simulated milliseconds.
    pub fn run_until(&mut self, limit: Duration, mut wanted: impl FnMut(&Self) -> bool) -> bool {
        let end = self.at.saturating_add(nanos(limit));
        loop {
            if self.violation().is_some() {
                return false;
            }
            if wanted(self) {
                return true;
            }
            if self.at >= end {
                return false;
            }
            self.run_to((self.at + 10_000_000).min(end));
        }
    }

    /// Runs for `time`, or until a violation occurs.
    pub fn run_for(&mut self, time: Duration) {
        self.run_to(self.at.saturating_add(nanos(time)));
    }

    /// Runs until the time `end`, or until a violation occurs.
    pub(crate) fn run_to(&mut self, end: u64) {
        while self.violation().is_none() {
            let Some((at, sim_event)) = self.queue.pop_until(end) else {
                break;
            };
            self.at = at;
            self.checkers.clients.at = at;
            self.happen(sim_event);
        }
        if self.violation().is_none() {
            self.at = self.at.max(end);
            self.checkers.clients.at = self.at;
        }
    }

    /// Submits a client operation at `peer`. Returns its number, or `None` if the peer is down.
    pub fn ask(&mut self, peer: usize, action: Action, patience: Duration) -> Option<usize> {
        self.nodes.get(peer)?.process.as_ref()?;
        Some(self.begin(peer, action, patience))
    }

    /// Starts the scenario's operation with this number.
    fn operate(&mut self, number: usize) {
        let operation = self.scenario.operations[number].clone();
        match self.operation_kinds[number].clone() {
            OperationKind::Client => _ = self.ask_as(&operation, operation.action.clone()),
            OperationKind::Operator(request) => self.start_request(&operation, request),
            OperationKind::Task(task) => self.start_task(&operation, task),
        }
    }

    /// Submits `action` with the peer, the client and the timeout of `operation`.
    pub(crate) fn ask_as(&mut self, operation: &Operation, action: Action) -> Option<usize> {
        let (peer, patience) = (operation.peer, operation.patience);
        match operation.client.filter(|_| !action.is_read()) {
            Some(client) => self.ask_named(peer, client, action, patience),
            None => self.ask(peer, action, patience),
        }
    }

    /// Schedules an event.
    pub(crate) fn schedule(&mut self, at: u64, sim_event: SimEvent) {
        let tie = match sim_event.peer() {
            Some(peer) => self.nodes[peer].rng.ties.draw(),
            None if sim_event.is_planned() => self.plan_ties.draw(),
            None => self.ties.draw(),
        };
        self.queue.push(at.max(self.at), tie, sim_event);
    }

    /// Schedules the events that the network has produced.
    pub(crate) fn schedule_network(&mut self) {
        if self.later.is_empty() {
            return;
        }
        let mut later = std::mem::take(&mut self.later);
        for (at, event) in later.drain(..) {
            self.schedule(at, SimEvent::Network(event));
        }
        self.later = later;
    }

    /// Puts an input into a peer's inbox.
    pub(crate) fn give(&mut self, number: usize, process: u64, input: Input) {
        let node = &mut self.nodes[number];
        let paused = node.paused > 0;
        let delay = node.step_delay();
        let Some(process) = node.living(process) else {
            return;
        };
        process.inbox.push_back(input);
        if !process.awake && !paused {
            process.awake = true;
            let process = process.number;
            self.schedule(
                self.at + delay(),
                SimEvent::Turn {
                    peer: number,
                    process,
                },
            );
        }
    }

    fn schedule_fault(&mut self, number: usize) {
        if let Some(fault) = self.scenario.faults.get(number) {
            let at = nanos(fault.at);
            self.schedule(at, SimEvent::Fault(number));
        }
    }

    fn schedule_operation(&mut self, number: usize) {
        if let Some(operation) = self.scenario.operations.get(number) {
            let at = nanos(operation.at);
            self.schedule(at, SimEvent::Operation(number));
        }
    }

    fn happen(&mut self, sim_event: SimEvent) {
        match sim_event {
            SimEvent::Network(event) => self.happen_in_network(event),
            SimEvent::Turn { peer, process } => self.turn(peer, process),
            SimEvent::Wake { peer, process } => self.wake(peer, process),
            SimEvent::Disk { peer, process } => self.work_disk(peer, process),
            SimEvent::StoreTimer { peer, process } => self.tick_store(peer, process),
            SimEvent::State(host) => self.run_state_op(host),
            SimEvent::Checkpoint(host) => self.finish_checkpoint(host),
            SimEvent::Job(host, job) => self.finish_job(host, *job),
            SimEvent::ExtraGroupState { which, number } => self.operate_extra_group(which, number),
            SimEvent::Tell {
                peer,
                process,
                input,
            } => self.give(peer, process, *input),
            SimEvent::Start(peer) => self.end_fault(FaultEnd::Start(peer)),
            SimEvent::Fault(number) => {
                if !self.calm {
                    let kind = self.scenario.faults[number].kind.clone();
                    self.inject(kind);
                    self.schedule_fault(number + 1);
                }
            }
            SimEvent::FaultEnd(number) => self.lift(number),
            SimEvent::Named(plan) => self.carry_out_plan(plan),
            SimEvent::Access(number) => self.poll_access(number),
            SimEvent::AdmissionSaved { peer, process } => self.finish_saving(peer, process),
            SimEvent::Lock => self.try_lock(),
            SimEvent::CrashHint(hint) => self.deliver_hint(hint),
            SimEvent::Tasks => self.step_tasks(),
            SimEvent::Expiry { peer, process } => self.wake_expiry(peer, process),
            SimEvent::Operation(number) => {
                if !self.calm {
                    self.operate(number);
                    self.schedule_operation(number + 1);
                }
            }
        }
    }

    /// Schedules an input of a peer.
    pub(crate) fn tell(&mut self, at: u64, peer: usize, process: u64, input: Input) {
        let input = Box::new(input);
        self.schedule(
            at,
            SimEvent::Tell {
                peer,
                process,
                input,
            },
        );
    }

    fn happen_in_network(&mut self, event: NetworkEvent) {
        let at = self.at;
        match event {
            NetworkEvent::Dial { from, process, to } => {
                if self.nodes[from].living(process).is_some() {
                    let to_process = self.nodes[to]
                        .process
                        .as_ref()
                        .map(|process| process.number);
                    self.network
                        .dialed(at, (from, process), (to, to_process), &mut self.later);
                }
            }
            NetworkEvent::Failed { from, process, to } => {
                let peer = self.nodes[to].peer;
                self.give(from, process, Input::DialFailed(peer));
            }
            NetworkEvent::Up { link, side } => self.link_up(link, side),
            NetworkEvent::Arrive {
                link,
                side,
                lane,
                frame,
            } => {
                if let Some(end) = self.network.end(link, side)
                    && let Some(id) = end.id
                    && let Some(gate) = self.network.gate(link, side)
                    && let Some(bytes) = gate.pass(lane, frame)
                {
                    let input = Input::Frame {
                        link: id,
                        lane,
                        bytes,
                    };
                    self.give(end.node, end.process, input);
                }
            }
            NetworkEvent::Down { link, side, code } => {
                if let Some(end) = self.network.down(link, side)
                    && let Some(id) = end.id
                {
                    if let Some(process) = self.nodes[end.node].living(end.process) {
                        process.links.remove(&id);
                    }
                    self.give(end.node, end.process, Input::LinkDown { link: id, code });
                }
            }
            NetworkEvent::Uplink(flow) => self.network.hosts.forward(at, flow, &mut self.later),
            NetworkEvent::Downlink(flow) => self.network.leave_downlink(at, flow, &mut self.later),
            NetworkEvent::Idle { link, silence } => {
                self.network.idle(at, link, silence, &mut self.later);
            }
        }
        self.schedule_network();
    }

    fn link_up(&mut self, link: u64, side: usize) {
        let Some(end) = self.network.end(link, side) else {
            return;
        };
        let Some(process) = self.nodes[end.node].living(end.process) else {
            // The peer died during the dial.
            self.network
                .close(self.at, link, side, None, &mut self.later);
            return;
        };
        let id = LinkId(process.next_link);
        process.next_link += 1;
        process.links.insert(id, (link, side));
        if let Some(other) = self.network.up(link, side, id) {
            let pairs = [(end.node, other), (other, end.node)];
            self.placement.linked.extend(pairs);
            let mut exporter = [0; 32];
            exporter[..8].copy_from_slice(&self.scenario.seed.to_le_bytes());
            exporter[8..16].copy_from_slice(&link.to_le_bytes());
            let input = Input::LinkUp {
                link: id,
                peer: self.nodes[other].peer,
                dialed: side == 0,
                invited: !self.tree.uninvited.contains(&other),
                exporter,
            };
            self.give(end.node, end.process, input);
        }
    }
}

impl SimEvent {
    /// Returns true if the scenario lists this event. Such events break ties with their own random
    /// stream, so shrinking a scenario does not change the network's draws.
    fn is_planned(&self) -> bool {
        matches!(
            self,
            Self::Fault(_)
                | Self::FaultEnd(_)
                | Self::Operation(_)
                | Self::ExtraGroupState { .. }
                | Self::Named(_)
                | Self::Tasks
                | Self::Access(_)
        )
    }

    /// Returns the peer at which the event happens, if there is one.
    fn peer(&self) -> Option<usize> {
        match self {
            Self::Turn { peer, .. }
            | Self::Wake { peer, .. }
            | Self::Disk { peer, .. }
            | Self::StoreTimer { peer, .. }
            | Self::Expiry { peer, .. }
            | Self::AdmissionSaved { peer, .. }
            | Self::Tell { peer, .. }
            | Self::Start(peer) => Some(*peer),
            Self::State(host) | Self::Checkpoint(host) | Self::Job(host, _) => Some(host.peer),
            Self::Network(NetworkEvent::Dial { from, .. } | NetworkEvent::Failed { from, .. }) => {
                Some(*from)
            }
            Self::Network(_)
            | Self::Fault(_)
            | Self::FaultEnd(_)
            | Self::Operation(_)
            | Self::ExtraGroupState { .. }
            | Self::Named(_)
            | Self::Tasks
            | Self::Access(_)
            | Self::CrashHint(_)
            | Self::Lock => None,
        }
    }
}

impl World {
    /// Returns a peer's applied state, or `None` if it is down.
    pub fn items(&self, peer: usize) -> Option<View<'_>> {
        let process = self.nodes.get(peer)?.process.as_ref()?;
        Some(process.replica().view())
    }

    /// Creates the world of a scenario whose peers run the subject's state machine, at time zero.
    ///
    /// A scenario that names another subject is a violation.
    pub fn of<M>(subject: &Subject<M>, scenario: Scenario, keep: Keep) -> Self {
        Self::of_tested(subject.tested(), scenario, keep)
    }

    /// Builds the world of a scenario whose peers run a user's machine.
    pub(crate) fn of_tested(tested: Tested, mut scenario: Scenario, keep: Keep) -> Self {
        let name = || tested.name().to_owned();
        scenario.subject.get_or_insert_with(name);
        let (first, last) = tested.machine().versions().into_inner();
        for plan in &mut scenario.peers {
            let newest = plan.newest_subject_versions().unwrap_or_else(|| vec![last]);
            let runs = |newest: u32| Versions::new(first..=newest.max(first).min(last));
            plan.reads = newest.into_iter().filter_map(runs).collect();
        }
        Self::build(scenario, Some(tested), keep)
    }

    /// Records a violation if the peers do not run the scenario's subject.
    pub(crate) fn check_subject(&mut self) {
        let here = self.tested.as_ref().map(Tested::name);
        let wanted = self.scenario.subject.as_deref();
        if here != wanted {
            let [wanted, here] = [wanted, here].map(|name| name.unwrap_or("the built-in map"));
            let detail = format!("the scenario is for {wanted}, but the peers run {here}");
            self.found("subject-is-there", detail);
        }
    }
}
