//! Runs seeds, and compares their traces.

use std::{
    env, fmt,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use crate::{
    Sim,
    explain::explain,
    limits::REPETITIONS,
    run::{Outcome, Setup, run as simulate},
    seeds,
};

/// The variable that replaces the seeds of [`check`].
pub(crate) const SEEDS: &str = "QUORATE_SEEDS";

pub(crate) const MISSING_FLAG: &str = "note: this build lacks `--cfg tokio_unstable`, so a seed \
    gives the same faults, but not the same run. For exact replay, put this into \
    .cargo/config.toml:\n  [build]\n  rustflags = [\"--cfg\", \"tokio_unstable\"]";

/// The result of one run; see [`run`].
pub struct Report(Outcome);

impl Report {
    /// Describes the failure, if there was one.
    pub fn failure(&self) -> Option<String> {
        self.0.describe_failure()
    }

    /// Returns the simulated time that the run took.
    pub fn elapsed(&self) -> Duration {
        self.0.end
    }

    /// Returns a hash of all messages, log lines and faults. It is comparable within one build.
    pub fn trace_hash(&self) -> u64 {
        self.0.trace.hash()
    }

    /// Returns the faults, the changes of roles and the `tracing` events, each with its simulated
    /// time and its host. The variable `QUORATE_LOG` sets the level, which is `info` by default.
    pub fn log(&self) -> Vec<String> {
        let names = &self.0.world.names;
        let events = self.0.trace.log(names.len()).into_iter();
        events.map(|event| event.line(names)).collect()
    }
}

impl fmt::Debug for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seed = self.0.world.seed;
        write!(f, "Report(seed {seed}, {:?})", self.failure())
    }
}

/// Runs one seed once, and returns its result. A test usually calls [`check`] instead.
///
/// # Panics
/// If `setup` panics, adds no client, or scripts a fault of an unknown host.
pub fn run(seed: u64, setup: impl Fn(&mut Sim) + Send + Sync + 'static) -> Report {
    let setup: Setup = Arc::new(setup);
    Report(simulate(seed, &setup, None))
}

/// Runs the simulation that `setup` describes with each seed.
///
/// The variable `QUORATE_SEEDS` replaces `seeds` by one seed such as `7`, whose log is then
/// printed, or by a range such as `0..1000`. With `--cfg tokio_unstable`, the first seed runs
/// twice.
///
/// Seeds run on all cores, or `QUORATE_JOBS` at a time, and the progress goes to stderr.
///
/// # Panics
/// At the first seed that fails, with the command that replays it, a shortened list of faults, the
/// last log lines and the path of a page that shows the run. [`Sim::shrink_within`] limits the
/// search for that list. Also if two runs of a seed differ, if there is no seed, and as [`run`].
#[track_caller]
#[expect(clippy::print_stderr, reason = "the test harness captures it")]
pub fn check(seeds: Range<u64>, setup: impl Fn(&mut Sim) + Send + Sync + 'static) {
    let setup: Setup = Arc::new(setup);
    let variable = env::var(SEEDS).ok().filter(|text| !text.trim().is_empty());
    let seeds = variable.as_deref().map_or(Some(seeds), parse_seeds);
    let Some(seeds) = seeds.filter(|seeds| !seeds.is_empty()) else {
        let source = variable.map_or("the range".to_owned(), |text| format!("{SEEDS}={text:?}"));
        panic!("{source} has no seed: use a range such as 0..100");
    };
    if !cfg!(tokio_unstable) {
        eprintln!("{MISSING_FLAG}");
    }
    let prints_log = variable.is_some() && seeds.end - seeds.start == 1;
    let faults = AtomicUsize::new(0);
    let found = seeds::search(seeds.clone(), |seed| {
        let report = Report(simulate(seed, &setup, None));
        if prints_log {
            eprintln!("{}", report.log().join("\n"));
        }
        let Report(outcome) = report;
        faults.fetch_add(outcome.plan.len(), Ordering::Relaxed);
        let has_failed = outcome.failure.is_some();
        let difference = repeat(
            &outcome,
            &setup,
            usize::from(seed == seeds.start && !has_failed),
        );
        (has_failed || difference.is_some()).then_some((outcome, difference))
    });
    match found {
        None => {
            let (count, faults) = (seeds.end - seeds.start, faults.into_inner());
            seeds::report(&format!(
                "{count} of {count} seeds passed; planned faults: {faults}"
            ));
        }
        Some((_, Some(difference))) => panic!("{difference}"),
        Some((outcome, None)) => {
            seeds::report(&format!(
                "seed {} failed; searching for fewer faults",
                outcome.world.seed
            ));
            let difference = repeat(&outcome, &setup, REPETITIONS).unwrap_or_default();
            panic!("{}\n{difference}", explain(outcome, &setup));
        }
    }
}

/// Runs a seed again, if this build can, and describes the first repetition that differs.
fn repeat(outcome: &Outcome, setup: &Setup, times: usize) -> Option<String> {
    if !cfg!(tokio_unstable) || !outcome.can_repeat() {
        return None;
    }
    (0..times).find_map(|_| difference(outcome, &simulate(outcome.world.seed, setup, None)))
}

/// Parses `7`, `0..1_000` or `3..=5`.
fn parse_seeds(text: &str) -> Option<Range<u64>> {
    let number = |text: &str| text.trim().replace('_', "").parse::<u64>().ok();
    let Some((first, end)) = text.split_once("..") else {
        let seed = number(text)?;
        return Some(seed..seed.checked_add(1)?);
    };
    let end = match end.strip_prefix('=') {
        Some(last) => number(last)?.checked_add(1)?,
        None => number(end)?,
    };
    Some(number(first)?..end)
}

/// Describes the first difference between two runs of one seed.
fn difference(one: &Outcome, other: &Outcome) -> Option<String> {
    if one.trace.hash() == other.trace.hash() && one.describe_failure() == other.describe_failure()
    {
        return None;
    }
    let pairs = one.trace.events.iter().zip(&other.trace.events);
    let equal = pairs.take_while(|(one, other)| one == other).count();
    let [first, second] = [one, other].map(|run| {
        let event = run.trace.events.get(equal);
        let ending = run.describe_failure().unwrap_or("has ended".to_owned());
        event.map_or(ending, |event| event.line(&run.world.names))
    });
    Some(format!(
        "the program is not deterministic: two runs of seed {} differ after {equal} events\n  \
         first run:  {first}\n  second run: {second}\nLook for a system clock, unseeded \
         randomness, the order of a HashMap, a thread, state that outlives a run, or a log line \
         with an Instant or a task's id. `Host` has `wall_time`, `elapsed` and `random`. A \
         library may draw randomness by itself, as a password hash does for its salt: give it \
         `Visitor::salt`.",
        one.world.seed
    ))
}

#[cfg(test)]
mod tests {
    use super::parse_seeds;

    #[test]
    fn seeds_are_a_number_or_a_range() {
        let parsed = [" 7 ", "0..1_000", "3..=5", "3..", "x"].map(parse_seeds);
        assert_eq!(parsed, [Some(7..8), Some(0..1_000), Some(3..6), None, None]);
    }
}
