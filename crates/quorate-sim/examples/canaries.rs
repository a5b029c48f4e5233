//! Searches for each planted bug and prints the cost as a Markdown table. Fails if a bug stays
//! hidden.
//!
//! ```text
//! canaries [OPTION=VALUE...] [NAME...]
//!   budget=2000   seeds that one search may use
//!   starts=1      searches per bug, each on its own seeds; the table shows the median
//!   blind=0       seeds of the general family to try too, for bugs that have their own family
//!   shrink=0      trials for shrinking the failing scenario; the table shows what remains
//!   table=FILE    starts each search at the seed in this earlier table, and tries the seeds
//!                 before it only if no later one finds the bug
//!   part=0/1      the share of the bugs to search, so that processes can split the work
//!   clean=0       instead, runs this many seeds of each family with no bug planted
//!   from=0        the first of those seeds
//! ```
//!
//! A search runs short seeds (5 peers, 20 simulated seconds) until one exposes the bug.
#![allow(clippy::print_stdout, reason = "an example is for people")]
use std::{collections::BTreeMap, ops::Range, process::ExitCode};

use quorate_sim::{
    AnyFamily, BUDGET, Bug, Family, Keep, Report, SHORT, Scenario, Violation, find_bug,
    run_scenario, run_with_bug, shrink,
};

/// How far apart the seeds of different searches begin.
const APART: u64 = 1_000_000;

/// A run allocates and frees all the time, in one thread.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let option = |name: &str| {
        let value = words.iter().find_map(|word| word.strip_prefix(name));
        value.and_then(|value| value.strip_prefix('='))
    };
    let number = |name, default| option(name).map_or(Some(default), |value| value.parse().ok());
    let part = option("part").unwrap_or("0/1").split_once('/');
    let part = part.and_then(|(part, of)| Some((part.parse().ok()?, of.parse().ok()?)));
    let (Some(budget), Some(starts), Some(blind), Some(trials), Some(clean), Some((part, of))) = (
        number("budget", BUDGET),
        number("starts", 1_u64),
        number("blind", 0_u64),
        number("shrink", 0_u64),
        number("clean", 0_u64),
        part.filter(|(_, of): &(usize, usize)| *of > 0),
    ) else {
        println!("canaries: an option has a value that is not a number; see the file's header");
        return ExitCode::from(2);
    };
    let names: Vec<&String> = words.iter().filter(|word| !word.contains('=')).collect();
    if clean > 0 {
        let from = number("from", 0).unwrap_or_default();
        return run_clean(from..from.saturating_add(clean), &names);
    }
    if let Some(unknown) = names.iter().find(|name| Bug::named(name).is_none()) {
        println!("canaries: no bug is called {unknown}");
        return ExitCode::from(2);
    }
    let known = match option("table").map(std::fs::read_to_string) {
        None => BTreeMap::new(),
        Some(Ok(table)) => seeds_of(&table),
        Some(Err(error)) => {
            println!("canaries: the table cannot be read: {error}");
            return ExitCode::from(2);
        }
    };
    println!("| canary | what goes wrong | family | seeds | blind | found by | shrunk to |");
    println!("|---|---|---|---|---|---|---|");
    let mut hidden = 0;
    let effort = Effort {
        budget,
        starts,
        blind,
        trials,
    };
    for bug in Bug::all().skip(part).step_by(of) {
        if names.is_empty() || names.iter().any(|name| *name == bug.name()) {
            let from = known.get(bug.name()).copied().unwrap_or(0);
            hidden += u32::from(!print_row(bug, from, &effort));
        }
    }
    if hidden == 0 {
        ExitCode::SUCCESS
    } else {
        println!("\n{hidden} of the planted bugs stayed hidden for {budget} seeds");
        ExitCode::FAILURE
    }
}

/// The effort to spend on each bug; the file's header describes the fields.
struct Effort {
    budget: u64,
    starts: u64,
    blind: u64,
    trials: u64,
}

/// The result of one search.
struct Search {
    /// The number of seeds that were run.
    seeds: u64,
    found: Option<Report>,
}

impl Search {
    fn run(bug: Bug, family: AnyFamily, from: u64, budget: u64) -> Self {
        let found = find_bug(bug, family, from..from.saturating_add(budget), SHORT);
        let seeds = found.as_ref().map_or(budget, |run| run.seed - from + 1);
        Self { seeds, found }
    }

    fn cost(&self) -> String {
        match self.found {
            Some(_) => self.seeds.to_string(),
            None => format!("over {}", self.seeds),
        }
    }
}

/// Searches for one bug from seed `first` and prints its row. Returns true if every search found
/// it.
fn print_row(bug: Bug, first: u64, effort: &Effort) -> bool {
    let family = AnyFamily::exposing(bug);
    let search = |start| {
        // The search covers the same seeds wherever it starts.
        let base = start * APART;
        let later = Search::run(
            bug,
            family,
            base + first,
            effort.budget.saturating_sub(first),
        );
        if later.found.is_some() || first == 0 {
            return later;
        }
        Search::run(bug, family, base, first)
    };
    let mut searches: Vec<Search> = (0..effort.starts.max(1)).map(search).collect();
    searches.sort_by_key(|search| (search.found.is_none(), search.seeds));
    let median = &searches[searches.len() / 2];
    let general = AnyFamily::Family(Family::General);
    let blind = match effort.blind {
        _ if family == general => "the same".to_owned(),
        0 => "not tried".to_owned(),
        budget => Search::run(bug, general, 0, budget).cost(),
    };
    let found = median.found.as_ref();
    let failure = found.and_then(|run| Some((run.seed, run.violations.first()?)));
    let by = failure.map_or("nothing", |(_, violation)| violation.invariant);
    let shrunk = match failure.filter(|_| effort.trials > 0) {
        Some((seed, violation)) => shrunk_size(bug, seed, violation, effort.trials),
        None => "not tried".to_owned(),
    };
    let name = match bug.link() {
        Some(link) => format!("[`{}`]({link})", bug.name()),
        None => format!("`{}`", bug.name()),
    };
    let (story, family, seeds) = (bug.story(), family.name(), median.cost());
    println!("| {name} | {story} | {family} | {seeds} | {blind} | {by} | {shrunk} |");
    searches.iter().all(|search| search.found.is_some())
}

/// Reads the seed that exposed each bug from an earlier table.
fn seeds_of(table: &str) -> BTreeMap<String, u64> {
    let row = |line: &str| {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let name = cells.get(1)?.split('`').nth(1)?;
        let seeds: u64 = cells.get(4)?.parse().ok()?;
        Some((name.to_owned(), seeds.saturating_sub(1)))
    };
    table.lines().filter_map(row).collect()
}

/// Shrinks the scenario that exposed a bug, and describes what remains of it.
fn shrunk_size(bug: Bug, seed: u64, violation: &Violation, trials: u64) -> String {
    let scenario = AnyFamily::exposing(bug).draw(seed, SHORT.0, SHORT.1);
    let run = |scenario: &Scenario| {
        let report = run_with_bug(scenario.clone(), bug, Keep::Nothing);
        report.violations.into_iter().next()
    };
    let shrunk = shrink(scenario, violation.clone(), run, |done| done < trials).scenario;
    format!(
        "faults {}, operations {}, peers {}",
        shrunk.faults.len(),
        shrunk.operations.len(),
        shrunk.peers.len()
    )
}

/// Runs seeds of the families named, or of all, with nothing planted: nothing may be found.
fn run_clean(seeds: Range<u64>, names: &[&String]) -> ExitCode {
    let mut found = 0;
    for family in AnyFamily::all() {
        if !names.is_empty() && names.iter().all(|name| *name != family.name()) {
            continue;
        }
        let mut trace_hash = 0_u128;
        for seed in seeds.clone() {
            let report = run_scenario(family.draw(seed, SHORT.0, SHORT.1), SHORT.1, Keep::Nothing);
            trace_hash = trace_hash.rotate_left(1) ^ report.trace_hash;
            for violation in report.violations {
                let (name, invariant) = (family.name(), violation.invariant);
                println!("{name}, seed {seed}: {invariant}: {}", violation.detail);
                found += 1;
            }
        }
        let name = family.name();
        println!("{name}: seeds {seeds:?}, trace hash {trace_hash:032x}");
    }
    if found == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
