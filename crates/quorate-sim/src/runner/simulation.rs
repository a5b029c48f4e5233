//! The runner for a user's state machine.
//!
//! The scenarios are those of the simulator's own seeds, with the same faults and liveness phase.
//! The user's commands replace the map's operations. Commands are drawn before the run and stored
//! in the scenario, so a failure can be shrunk and saved like any other. Commands drawn during the
//! run could depend on the cluster's replies, and removing one fault would then change the whole
//! workload.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use quorate_core::Versions;
use quorate_core::limits::COMMAND;

use super::{
    findings::{Finding, Findings},
    page,
    run::{Report, run_world},
    shrink::{Shrunk, shrink},
};
use crate::{
    limits,
    scenario::{
        Scenario,
        fault::FaultKind,
        file::{ScenarioError, ScenarioFile, viability},
        generate::swarm::{GenOptions, Kinds},
        network_plan::NetworkPlan,
        operation::{Action, Operation},
        operation_kind::OperationKind,
    },
    scenario::{Storage, fault::Fault},
    trace::Keep,
    util::{
        panics,
        rng::{DurationRange, Rng},
        violation::Violation,
    },
    workload::subject::{Subject, Tested},
    world::World,
};

/// How many events of each peer the report of a finding shows.
const LAST_EVENTS: usize = 10;

/// The number of registered clients. Only their commands have idempotency keys.
const CLIENTS: u64 = 4;

/// Runs your state machine in simulated clusters with faults.
///
/// In each seed, peers crash, disks fail and links break while clients submit commands. Every peer
/// applies each command twice, the second time in a new instance, and then checks the invariants of
/// the [`Subject`]. A seed that violates one of those, or one of the simulator's own, is shrunk to
/// a small scenario that still does.
///
/// ```
/// use quorate_sim::{Kinds, Simulation, Subject};
/// use quorate_state::{ApplyContext, StateMachine, Table, View};
///
/// /// Five jars of ten sweets each. A command moves one sweet between two jars.
/// struct Jars;
///
/// const SWEETS: Table<u64, u64> = Table::new(1);
///
/// fn sweets(state: View<'_>, jar: u64) -> u64 {
///     SWEETS.try_get(state, &jar).expect("only numbers are stored").unwrap_or(10)
/// }
///
/// impl StateMachine for Jars {
///     type Command = (u64, u64);
///     type Outcome = bool;
///     type Query = u64;
///     type Answer = u64;
///
///     fn name(&self) -> &str {
///         "example.jars"
///     }
///
///     fn apply(&self, cx: &mut ApplyContext<'_>, (from, to): (u64, u64)) -> bool {
///         let (one, other) = (sweets(cx.view(), from), sweets(cx.view(), to));
///         // Bug: if `from == to`, the second insert overwrites the first.
///         one > 0
///             && SWEETS.try_insert(cx, &from, &(one - 1)).is_ok()
///             && SWEETS.try_insert(cx, &to, &(other + 1)).is_ok()
///     }
///
///     fn query(&self, state: View<'_>, jar: u64) -> u64 {
///         sweets(state, jar)
///     }
/// }
///
/// let jars = Subject::new(|| Jars)
///     .commands(|rng| (rng.below(5), rng.below(5)))
///     .invariant("sweets-are-kept", |state| {
///         match (0..5).map(|jar| sweets(state, jar)).sum() {
///             50 => Ok(()),
///             other => Err(format!("there are {other} sweets, not 50")),
///         }
///     });
/// let simulation = Simulation::of(&jars).peers(3).seconds(5).operations(20);
///
/// let findings = simulation.run(0..2)?;
/// let finding = &findings.found[0];
/// assert_eq!(finding.violation.invariant, "sweets-are-kept");
/// // Shrinking leaves one command and no faults.
/// assert_eq!(finding.file.scenario.operations.len(), 1);
/// assert_eq!(finding.file.scenario.faults.len(), 0);
///
/// // The saved scenario is a test that fails until the machine is fixed.
/// let kept = finding.file.to_json();
/// assert_eq!(simulation.replay(&kept)?.violations[0].invariant, "sweets-are-kept");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Simulation {
    tested: Tested,
    drawing: GenOptions,
    per_second: u64,
    network: Option<NetworkPlan>,
    trials: u64,
}

/// The reason why a simulation could not run.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SimulationError {
    /// No group could work on the configured network.
    #[error("{0}")]
    Network(ScenarioError),
    /// The number of peers is zero or above [`limits::PEERS`].
    #[error(
        "a cluster has 1 to {most} peers, not {0}; change `Simulation::peers`",
        most = limits::PEERS
    )]
    Peers(usize),
    /// The run is empty, is longer than [`limits::LASTS`], or exceeds [`limits::OPERATIONS`].
    #[error(
        "a run must last 1 s to a year and have at most {} operations; change \
         `Simulation::seconds` or `Simulation::operations`",
        limits::OPERATIONS
    )]
    Length,
    /// The seed range is empty.
    #[error("the seed range {}..{} is empty; pass a range such as 0..10", .0.start, .0.end)]
    Seeds(Range<u64>),
    /// No kind of fault has this name.
    #[error("unknown fault '{0}'; use one of {all}",
 all = FaultKind::DISPLAY_NAMES.join(", "))]
    Fault(&'static str),
    /// An invariant's name is a duplicate or is not kebab-case. Names are used in file
    /// names.
    #[error("the invariant name '{0}' must be unique and kebab-case, such as 'sum-is-constant'")]
    Name(&'static str),
    /// [`Subject::commands`] was not called, and the operation rate is not zero.
    #[error("the subject has no command generator; call `Subject::commands`")]
    NoCommands,
    /// A generated command is too large or cannot be encoded.
    #[error("a generated command cannot be sent: {0}")]
    Command(String),
}

impl Simulation {
    /// Returns a simulation of 5 peers for 60 s, with 20 commands per second and all kinds of
    /// faults.
    pub fn of<M>(subject: &Subject<M>) -> Self {
        Self {
            tested: subject.tested(),
            drawing: GenOptions::new(5, 60),
            per_second: 20,
            network: None,
            trials: limits::SUBJECT_TRIALS,
        }
    }

    /// Sets the number of peers, from 1 to [`limits::PEERS`].
    #[must_use]
    pub fn peers(mut self, peers: usize) -> Self {
        self.drawing.nodes = peers;
        self
    }

    /// Sets the length of the safety phase. Afterwards the faults end, and the cluster must
    /// recover.
    #[must_use]
    pub fn seconds(mut self, seconds: u64) -> Self {
        self.drawing.seconds = seconds;
        self
    }

    /// Selects the kinds of faults.
    #[must_use]
    pub fn faults(mut self, kinds: Kinds) -> Self {
        self.drawing.faults = kinds;
        self
    }

    /// Sets the average number of commands per simulated second.
    #[must_use]
    pub fn operations(mut self, per_second: u64) -> Self {
        self.per_second = per_second;
        self
    }

    /// Sets the network. By default, each seed draws its own.
    #[must_use]
    pub fn network(mut self, plan: NetworkPlan) -> Self {
        self.network = Some(plan);
        self
    }

    /// Limits the runs for shrinking one failure. The default is [`limits::SUBJECT_TRIALS`].
    #[must_use]
    pub fn trials(mut self, trials: u64) -> Self {
        self.trials = trials;
        self
    }

    /// Generates the scenario of a seed, which you can edit and run with [`World::of`].
    ///
    /// To remove, promote or demote a member, add an operation with [`Action::change_member`].
    ///
    /// # Errors
    /// See [`SimulationError`].
    pub fn scenario(&self, seed: u64) -> Result<Scenario, SimulationError> {
        self.check()?;
        let mut scenario = Scenario::draw_without_tasks(seed, &self.drawing);
        scenario.subject = Some(self.tested.name().to_owned());
        if let Some(network) = &self.network {
            scenario.network = network.clone();
            viability::check(&scenario).map_err(SimulationError::Network)?;
        }
        // Small client tables are for the simulator's own tests.
        scenario.client_limits = Default::default();
        scenario.operations = self.draw_operations(seed)?;
        scenario.beside.clear();
        self.draw_upgrade(&mut scenario);
        Ok(scenario)
    }

    /// Lets half of the seeds with disks start with an older program, which each peer replaces at
    /// its next start. All peers restart in the middle third of the run.
    fn draw_upgrade(&self, scenario: &mut Scenario) {
        scenario.peers.iter_mut().for_each(|it| it.reads.clear());
        let (first, last) = self.tested.machine().versions().into_inner();
        let mut rng = Rng::new(scenario.seed, "upgrade of a subject", 0);
        let may_crash = match &self.drawing.faults {
            Kinds::Swarm => true,
            Kinds::Only(names) => names.contains("crash"),
        };
        if first >= last || !may_crash || scenario.storage == Storage::Memory || rng.coin() {
            return;
        }
        let old = rng.between(first.into(), u64::from(last) - 1) as u32;
        let third = self.drawing.seconds * 1_000 / 3;
        for (peer, plan) in scenario.peers.iter_mut().enumerate() {
            plan.reads.extend(
                [old, last]
                    .into_iter()
                    .filter_map(|it| Versions::new(first..=it)),
            );
            let at = Duration::from_millis(rng.between(third, 2 * third));
            let away = Duration::from_millis(rng.between(10, 500));
            let kind = FaultKind::Crash { peer, away };
            scenario.faults.push(Fault { at, kind });
        }
        scenario.faults.sort_by_key(|it| it.at);
    }

    /// Runs the seeds on the calling thread, and shrinks the first failure of each invariant.
    ///
    /// One core-second simulates about 200 s of five peers at 20 commands per second. On top of
    /// that, each command is applied eleven times, and the invariants are checked five times. To
    /// use more threads, give each thread its own range.
    ///
    /// # Errors
    /// See [`SimulationError`].
    pub fn run(&self, seeds: Range<u64>) -> Result<Findings, SimulationError> {
        self.check()?;
        if seeds.is_empty() {
            return Err(SimulationError::Seeds(seeds));
        }
        let mut findings = Findings::default();
        for seed in seeds {
            let scenario = self.scenario(seed)?;
            let mut report = self.run_one(&scenario, Keep::Nothing);
            report.replay = format!("seed {seed}");
            let violation = report.violations.first().cloned();
            findings.batch.add(report);
            if let Some(violation) = violation
                && !findings.has(violation.invariant)
            {
                findings
                    .found
                    .push(self.shrink_failure(seed, scenario, violation));
            }
        }
        Ok(findings)
    }

    /// Runs the text of a saved scenario file. The report lists any violation.
    ///
    /// # Errors
    /// The text is not a valid scenario, or is for another state machine.
    pub fn replay(&self, file: &str) -> Result<Report, ScenarioError> {
        let scenario = ScenarioFile::parse(file)?.scenario;
        match scenario.subject.as_deref() {
            Some(name) if name == self.tested.name() => {}
            Some(other) => return Err(ScenarioError::Subject(other.to_owned())),
            None => {
                let what =
                    "the scenario names no \"subject\"; run it with `quorate simulate --scenario`";
                return Err(ScenarioError::Unfit(what.to_owned()));
            }
        }
        Ok(self.run_told(&scenario))
    }

    /// Runs a scenario with your state machine, and returns a self-contained HTML page that shows
    /// the run and any violation. The scenario runs twice.
    ///
    /// Pass [`Self::scenario`] for a seed, or `finding.file.scenario` for a shrunk failure.
    pub fn html(&self, scenario: &Scenario) -> String {
        let build = || World::of_tested(self.tested.clone(), scenario.clone(), Keep::Nothing);
        page::render(build, "")
    }

    /// Runs a scenario. A failing scenario is run a second time to record the event diagram.
    fn run_told(&self, scenario: &Scenario) -> Report {
        let mut report = self.run_one(scenario, Keep::Nothing);
        if !report.violations.is_empty() {
            report = self.run_one(scenario, Keep::LastEvents(LAST_EVENTS));
        }
        report.replay = format!("a scenario of {}", self.tested.name());
        report
    }

    fn run_one(&self, scenario: &Scenario, keep: Keep) -> Report {
        panics::silently(|| {
            let mut world = World::of_tested(self.tested.clone(), scenario.clone(), keep);
            run_world(&mut world);
            world.report(scenario.safety.as_secs())
        })
    }

    fn shrink_failure(&self, seed: u64, drawn: Scenario, violation: Violation) -> Finding {
        let size = |scenario: &Scenario| {
            let (faults, operations) = (scenario.faults.len(), scenario.operations.len());
            (scenario.peers.len(), faults, operations)
        };
        let before = size(&drawn);
        let run = |scenario: &Scenario| {
            let report = self.run_one(scenario, Keep::Nothing);
            report.violations.into_iter().next()
        };
        let Shrunk {
            mut scenario,
            violation,
            trials,
        } = shrink(drawn, violation, run, |trials| trials < self.trials);
        for operation in &mut scenario.operations {
            if OperationKind::of(&operation.action, true) == OperationKind::Client
                && let Action::Command { hex, text } = &mut operation.action
            {
                *text = self.tested.describe(hex);
            }
        }
        let report = self.run_told(&scenario);
        let story = format!("violates {}; shrunk from seed {seed}", violation.invariant);
        Finding {
            seed,
            violation,
            before,
            after: size(&scenario),
            file: ScenarioFile { story, scenario },
            trials,
            report,
        }
    }

    fn check(&self) -> Result<(), SimulationError> {
        let GenOptions { nodes, seconds, .. } = self.drawing;
        if !(1..=limits::PEERS).contains(&nodes) {
            return Err(SimulationError::Peers(nodes));
        }
        let operations = seconds.saturating_mul(self.per_second);
        if seconds == 0
            || Duration::from_secs(seconds) > limits::LASTS
            || operations > limits::OPERATIONS as u64
        {
            return Err(SimulationError::Length);
        }
        if let Kinds::Only(names) = &self.drawing.faults {
            let unknown = names
                .iter()
                .find(|name| FaultKind::stable_name(name).is_none());
            if let Some(name) = unknown {
                return Err(SimulationError::Fault(name));
            }
        }
        let mut names = BTreeSet::new();
        for name in self.tested.names() {
            if !is_kebab(name) || !names.insert(name) {
                return Err(SimulationError::Name(name));
            }
        }
        Ok(())
    }

    /// Draws the client operations: about `per_second` per second, some of them in bursts.
    fn draw_operations(&self, seed: u64) -> Result<Vec<Operation>, SimulationError> {
        if self.per_second == 0 {
            return Ok(Vec::new());
        }
        let mut rng = Rng::new(seed, "operations of a subject", 0);
        let whole = self.drawing.seconds.saturating_mul(1_000_000);
        // One operation in eight has no pause before it, so the other pauses are 8/7 as long.
        let longest = (2_000_000 * 8 / 7 / self.per_second).max(1);
        let mut operations = Vec::new();
        let mut at = rng.below(longest);
        while at < whole && operations.len() < limits::OPERATIONS {
            let number = operations.len() as u64;
            operations.push(Operation {
                at: Duration::from_micros(at),
                peer: rng.index(self.drawing.nodes),
                action: self.draw_command(&mut Rng::new(seed, "command", number))?,
                patience: rng.span(DurationRange::micros(100_000, 5_000_000)),
                client: {
                    let (named, who) = (rng.coin(), rng.below(CLIENTS) as u32);
                    named.then_some(who)
                },
            });
            let (burst, pause) = (rng.below(8) == 0, rng.between(1, longest));
            if !burst {
                at += pause;
            }
        }
        Ok(operations)
    }

    fn draw_command(&self, rng: &mut Rng) -> Result<Action, SimulationError> {
        let command = self.tested.draw(rng).ok_or(SimulationError::NoCommands)?;
        let command = command.map_err(|error| SimulationError::Command(error.to_string()))?;
        if command.len() > COMMAND {
            let what = format!("it has {} bytes, and the limit is {COMMAND}", command.len());
            return Err(SimulationError::Command(what));
        }
        Ok(Action::Command {
            hex: command,
            text: String::new(),
        })
    }
}

/// Returns true if a name is words of lowercase letters and digits, joined by single dashes.
fn is_kebab(name: &str) -> bool {
    let word = |word: &str| {
        let known = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
        !word.is_empty() && word.bytes().all(known)
    };
    name.split('-').all(word)
}
