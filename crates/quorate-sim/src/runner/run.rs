//! Functions that run seeds and scenarios, and their reports.

use std::{
    collections::BTreeMap,
    fmt,
    ops::{ControlFlow, Range},
    panic::{AssertUnwindSafe, catch_unwind},
    time::Duration,
};

use quorate_core::Canary;

use crate::{
    check::ClientResult,
    scenario::{
        Scenario,
        generate::swarm::{GenOptions, Kinds},
    },
    trace::{Keep, narrate::Narration},
    util::{hash::Rolling, panics, text::Text, violation::Violation},
    workload::history::Event,
    world::World,
};

/// The result of one run. `Display` prints the failure report.
#[derive(Clone, Debug)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The number of peers.
    pub nodes: usize,
    /// The planned length of the safety phase, in simulated seconds.
    pub seconds: u64,
    /// The planted bug, if any.
    pub bug: Option<Canary>,
    /// The number of inputs and effects.
    pub events: u64,
    /// The simulated time that passed.
    pub simulated: Duration,
    /// The violated invariants. A run stops at the first.
    pub violations: Vec<Violation>,
    /// The hash of all inputs and effects.
    pub trace_hash: u128,
    /// The hash after each event, with [`Keep::Hashes`].
    pub hashes: Vec<u64>,
    /// The count of each coverage mark.
    pub marks: BTreeMap<&'static str, u64>,
    /// The count of injected faults, by [stable name](crate::FaultKind::NAMES).
    pub faults: BTreeMap<&'static str, u64>,
    /// The counts of client results.
    pub operations: Operations,
    /// The number of states that were compared with the model, and the number that could not be.
    pub compared: (u64, u64),
    /// The lines of the event diagram, with [`Keep::LastEvents`].
    pub lanes: Vec<String>,
    /// The last starts and ends of faults, with [`Keep::LastEvents`].
    pub last_faults: Vec<String>,
    /// The event that [`Keep::Event`] selected.
    pub wanted: Option<String>,
    /// The clients' operations and results, with [`Keep::History`].
    pub history: Vec<Event>,
    /// The command that repeats the run, or the name of its seed or scenario.
    pub replay: String,
}

/// Counts of client operations by result.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Operations {
    /// Operations that were started.
    pub begun: u64,
    /// Writes that were acknowledged.
    pub written: u64,
    /// Reads that were answered.
    pub read: u64,
    /// Operations that definitely had no effect.
    pub refused: u64,
    /// Operations with an unknown outcome.
    pub unknown: u64,
}

/// The combined result of several runs.
#[derive(Clone, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct Batch {
    /// The number of runs.
    pub seeds: u64,
    /// The number of inputs and effects.
    pub events: u64,
    /// The total simulated time.
    pub simulated: Duration,
    /// The hash over the trace hashes of the seeds, in order.
    pub trace_hash: u128,
    /// The count of each coverage mark.
    pub marks: BTreeMap<&'static str, u64>,
    /// The count of injected faults, by [stable name](crate::FaultKind::NAMES).
    pub faults: BTreeMap<&'static str, u64>,
    /// The reports of the runs that violated an invariant.
    pub failures: Vec<Report>,
    /// The counts of client results.
    pub operations: Operations,
}

/// Explains the notation of the event diagram.
const LEGEND: &str = concat!(
    "  <- received, -> sent, 3x repeated, * coverage mark, ---- fault, ~ truncated\n",
    "  p2 is peer 2, p2.e9c2 one of its incarnations, op7 a request, (3, 12) term 3 and index 12",
);

/// How many events of each peer a report shows.
const LAST_EVENTS: usize = 40;

/// Generates the scenario of a seed, and runs its safety and liveness phases.
///
/// A failing seed is run a second time to record the event diagram.
pub fn run_seed(seed: u64, nodes: usize, seconds: u64) -> Report {
    run_drawn(seed, &GenOptions::new(nodes, seconds))
}

/// Like [`run_seed`], with the given generator options.
pub fn run_drawn(seed: u64, drawing: &GenOptions) -> Report {
    let mut report = run_told(&Scenario::draw_for(seed, drawing));
    report.replay = drawing.replay(seed);
    report
}

/// Runs a scenario. A failing scenario is run a second time to record the event diagram.
pub fn run_told(scenario: &Scenario) -> Report {
    let seconds = scenario.safety.as_secs();
    let report = run_scenario(scenario.clone(), seconds, Keep::Nothing);
    if report.violations.is_empty() {
        return report;
    }
    run_scenario(scenario.clone(), seconds, Keep::LastEvents(LAST_EVENTS))
}

/// Runs a seed once, and records what `keep` selects.
pub fn run_once(seed: u64, nodes: usize, seconds: u64, keep: Keep) -> Report {
    run_scenario(Scenario::draw(seed, nodes, seconds), seconds, keep)
}

/// Runs a scenario once, and records what `keep` selects. `seconds` is used only in the report.
pub fn run_scenario(scenario: Scenario, seconds: u64, keep: Keep) -> Report {
    let mut world = World::new(scenario, keep);
    run_world(&mut world);
    world.report(seconds)
}

/// Runs the safety and liveness phases of a world. A panic is caught and reported as a violation.
pub fn run_world(world: &mut World) {
    let result = catch_unwind(AssertUnwindSafe(|| {
        world.run_for(world.scenario.safety);
        if world.violation().is_none() {
            world.come_back();
        }
        if world.violation().is_none() && world.scenario.profile.snapshot_ttl.as_millis() < 1_000 {
            world.stand_idle();
        }
    }));
    if let Err(panic) = result {
        world.found("no-panic", panics::text_of(panic.as_ref()).to_owned());
    }
    world.checkers.clients.finish_history();
}

/// Runs the seeds of `range` on the calling thread, and passes each report to `each`.
///
/// Stops early when `each` breaks. To use more threads, give each thread its own range.
pub fn run_batch(
    range: Range<u64>,
    nodes: usize,
    seconds: u64,
    mut each: impl FnMut(&Report) -> ControlFlow<()>,
) -> Batch {
    let mut batch = Batch::default();
    for seed in range {
        let report = run_seed(seed, nodes, seconds);
        let flow = each(&report);
        batch.add(report);
        if flow.is_break() {
            break;
        }
    }
    batch
}

impl Batch {
    /// Adds a report. The trace hash depends on the order of the calls.
    pub fn add(&mut self, report: Report) {
        self.seeds += 1;
        self.events += report.events;
        self.simulated += report.simulated;
        let mut hash = Rolling::resume(self.trace_hash);
        hash.word((report.trace_hash >> 64) as u64);
        hash.word(report.trace_hash as u64);
        self.trace_hash = hash.value();
        for (name, count) in &report.marks {
            *self.marks.entry(name).or_insert(0) += count;
        }
        for (name, count) in &report.faults {
            *self.faults.entry(name).or_insert(0) += count;
        }
        self.operations.begun += report.operations.begun;
        self.operations.written += report.operations.written;
        self.operations.read += report.operations.read;
        self.operations.refused += report.operations.refused;
        self.operations.unknown += report.operations.unknown;
        if !report.violations.is_empty() {
            self.failures.push(report);
        }
    }
}

impl World {
    /// Returns the violation with peers called by their numbers.
    fn named_violation(&self) -> Option<Violation> {
        let mut violation = self.violation()?.clone();
        for (peer, number) in &self.numbers {
            let key = peer.text();
            violation.detail = violation.detail.replace(&key, &format!("p{number}"));
        }
        Some(violation)
    }

    /// Returns the report of the run so far. `seconds` is the planned length of the safety phase.
    pub fn report(&self, seconds: u64) -> Report {
        let clients = &self.checkers.clients;
        let narration = self.trace.narration.as_ref();
        Report {
            seed: self.scenario.seed,
            nodes: self.peers(),
            seconds,
            bug: self.scenario.bug,
            events: self.events(),
            simulated: self.now(),
            violations: self.named_violation().into_iter().collect(),
            trace_hash: self.trace.hash(),
            hashes: self.trace.hashes().unwrap_or_default().to_vec(),
            marks: self
                .marks
                .iter()
                .map(|(name, count)| (*name, *count))
                .chain(clients.counts())
                .chain(self.checkers.tasks.iter().flat_map(|it| it.marks.clone()))
                .collect(),
            faults: self.faults.clone(),
            operations: Operations {
                begun: clients.len() as u64,
                written: clients.count(|told| matches!(told, ClientResult::Written(_))),
                read: clients.count(|told| matches!(told, ClientResult::Read(_))),
                refused: clients
                    .count(|told| matches!(told, ClientResult::Refused | ClientResult::Superseded)),
                unknown: clients.count(|told| {
                    matches!(
                        told,
                        ClientResult::Unknown | ClientResult::Forgotten | ClientResult::Lost
                    )
                }),
            },
            compared: self.checkers.compared(),
            lanes: narration
                .map(|narration| narration.diagram(self.violation().and_then(|one| one.peer)))
                .unwrap_or_default(),
            last_faults: narration.map(Narration::faults).unwrap_or_default(),
            wanted: self.trace.wanted().map(str::to_owned),
            history: self.checkers.clients.history(),
            replay: GenOptions {
                bug: self.scenario.bug,
                ..GenOptions::new(self.peers(), seconds)
            }
            .replay(self.scenario.seed),
        }
    }
}

impl GenOptions {
    /// Returns the command that runs a seed again.
    pub fn replay(&self, seed: u64) -> String {
        let Self { nodes, seconds, .. } = self;
        let mut command = format!("quorate simulate --nodes {nodes} --seed {seed}");
        command.push_str(&format!(" --seconds {seconds}"));
        if let Kinds::Only(names) = &self.faults {
            let names: Vec<&str> = names.iter().copied().collect();
            let list = if names.is_empty() {
                "none".to_owned()
            } else {
                names.join(",")
            };
            command.push_str(&format!(" --faults {list}"));
        }
        if let Some(bug) = self.bug {
            command.push_str(&format!(" --bug {}", bug.name()));
        }
        command
    }
}

impl Report {
    /// Returns the violation, the last three faults and the replay command, in a few lines.
    pub fn summary(&self) -> String {
        let mut text: String = self.violations.iter().map(headline).collect();
        let faults = &self.last_faults[self.last_faults.len().saturating_sub(3)..];
        if !faults.is_empty() {
            text += &format!(
                "last faults (time in seconds):\n  {}\n",
                faults.join("\n  ")
            );
        }
        text + "replay: " + &self.replay
    }
}

fn headline(violation: &Violation) -> String {
    let place = violation.peer.map(|peer| format!(" at peer {peer}"));
    format!(
        "violation of {}{}, after {} (event {}):\n  {}\n",
        violation.invariant,
        place.unwrap_or_default(),
        violation.at.text(),
        violation.event,
        violation.detail,
    )
}

/// Prints the replay command, the violation, the last faults and the event diagram.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.replay)?;
        for violation in &self.violations {
            f.write_str(&headline(violation))?;
        }
        if !self.last_faults.is_empty() {
            writeln!(f, "last faults (time in seconds):")?;
            for fault in &self.last_faults {
                writeln!(f, "  {fault}")?;
            }
        }
        if !self.lanes.is_empty() {
            writeln!(f, "last events of each peer:")?;
            writeln!(f, "{LEGEND}")?;
            for line in &self.lanes {
                writeln!(f, "{line}")?;
            }
        }
        if !self.lanes.is_empty() && !self.marks.is_empty() {
            let marks: Vec<String> = self
                .marks
                .iter()
                .map(|(name, count)| format!("{name} ({count})"))
                .collect();
            writeln!(f, "coverage marks reached: {}", marks.join(", "))?;
        }
        Ok(())
    }
}
