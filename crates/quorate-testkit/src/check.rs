//! Runs seeds, compares their traces, and explains a failure.

use std::{
    env, fmt,
    ops::Range,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use crate::{
    Sim,
    limits::{LAST_LINES, SHRINK_TIME},
    page,
    run::{Outcome, STANDS_STILL, Setup, run as simulate},
    world::Failure,
};

/// The variable that replaces the seeds of [`check`].
const SEEDS: &str = "QUORATE_SEEDS";

const MISSING_FLAG: &str = "note: this build lacks `--cfg tokio_unstable`, so a seed gives the \
    same faults, but not the same run. For exact replay, put this into .cargo/config.toml:\n  \
    [build]\n  rustflags = [\"--cfg\", \"tokio_unstable\"]";

/// The result of one run; see [`run`].
pub struct Report(Outcome);

impl Report {
    /// Describes the failure, if there was one.
    pub fn failure(&self) -> Option<String> {
        let Outcome { failure, world, .. } = &self.0;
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

    fn outcome(&self) -> &Outcome {
        &self.0
    }
}

impl fmt::Debug for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seed = self.outcome().world.seed;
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
/// # Panics
/// At the first seed that fails, with the command that replays it, a shortened list of faults, the
/// last log lines and the path of a page that shows the run. The search for that list takes up to
/// about 30 s. Also if two runs of a seed differ, if there is no seed, and as [`run`].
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
    for seed in seeds.clone() {
        let report = Report(simulate(seed, &setup, None));
        if prints_log {
            eprintln!("{}", report.log().join("\n"));
        }
        let outcome = report.outcome();
        let has_failed = outcome.failure.is_some();
        let mut problems = Vec::new();
        if cfg!(tokio_unstable) && can_repeat(outcome) && (seed == seeds.start || has_failed) {
            let second_run = simulate(seed, &setup, None);
            problems.extend(difference(outcome, &second_run));
        }
        if has_failed {
            problems.insert(0, explain(report, &setup));
        }
        assert!(problems.is_empty(), "{}", problems.join("\n\n"));
    }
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

fn failure_kind(outcome: &Outcome) -> Option<&str> {
    Some(&outcome.failure.as_ref()?.kind)
}

/// Returns false if the run hung, because each repetition would hang too.
fn can_repeat(outcome: &Outcome) -> bool {
    failure_kind(outcome) != Some(STANDS_STILL)
}

/// Describes the first difference between two runs of one seed.
fn difference(one: &Outcome, other: &Outcome) -> Option<String> {
    if one.trace.hash() == other.trace.hash() {
        return None;
    }
    let pairs = one.trace.events.iter().zip(&other.trace.events);
    let equal = pairs.take_while(|(one, other)| one == other).count();
    let [first, second] = [one, other].map(|run| {
        let event = run.trace.events.get(equal);
        event.map_or("has ended".to_owned(), |event| event.line(&run.world.names))
    });
    Some(format!(
        "the program is not deterministic: two runs of seed {} differ after {equal} events\n  \
         first run:  {first}\n  second run: {second}\nLook for a system clock, unseeded \
         randomness, the order of a HashMap, a thread, state that outlives a run, or a log line \
         with an Instant or a task's id. `Host` has `wall_time`, `elapsed` and `random`.",
        one.world.seed
    ))
}

/// Leaves out faults while the run still fails in the same way: all, then halves, down to each one.
fn shrink(Report(mut best): Report, setup: &Setup) -> Report {
    let began = Instant::now();
    let mut size = best.plan.len();
    while size > 0 {
        let mut start = 0;
        while start < best.plan.len() && began.elapsed() < SHRINK_TIME {
            let mut faults = best.plan.clone();
            faults.drain(start..faults.len().min(start + size));
            let candidate = simulate(best.world.seed, setup, Some(faults));
            if failure_kind(&candidate) == failure_kind(&best) {
                best = candidate;
            } else {
                start += size;
            }
        }
        size /= 2;
    }
    Report(best)
}

/// Describes a failure, with fewer faults if the run can be repeated.
fn explain(mut report: Report, setup: &Setup) -> String {
    let seed = report.outcome().world.seed;
    let failure = report.failure().unwrap_or_default();
    let mut lines = vec![format!("seed {seed} failed with {failure}")];

    let planned = report.outcome().plan.len();
    let began = Instant::now();
    if can_repeat(report.outcome()) {
        report = shrink(report, setup);
    }
    let note = if began.elapsed() >= SHRINK_TIME {
        format!(", and the search for fewer stopped after {SHRINK_TIME:?}")
    } else {
        String::new()
    };
    let faults = &report.outcome().plan;
    lines.push(match faults.len() {
        0 => "\nit fails without any planned fault".to_owned(),
        count => format!("\n{count} of its {planned} faults suffice{note}:"),
    });
    lines.extend(faults.iter().map(|fault| format!("  {fault}")));

    let log = report.log();
    lines.push("\nthe last log lines of that run:".to_owned());
    lines.extend_from_slice(&log[log.len().saturating_sub(LAST_LINES)..]);

    let replay = replay_command(seed);
    lines.push(format!(
        "\nreplay, with the options of this build: {replay}"
    ));
    lines.push(match page::write(report.outcome(), &replay) {
        Ok(path) => format!("page: {}", path.display()),
        Err(error) => format!("cannot write the page: {error}; check TMPDIR"),
    });
    if !cfg!(tokio_unstable) {
        lines.push(MISSING_FLAG.to_owned());
    }
    lines.join("\n") + "\n"
}

/// Returns the command that runs the current test with `seed`.
fn replay_command(seed: u64) -> String {
    // The test harness names each thread after its test.
    match thread::current().name() {
        None | Some("main") => format!("{SEEDS}={seed} cargo test"),
        Some(test) => format!("{SEEDS}={seed} cargo test -- --exact {test}"),
    }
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
