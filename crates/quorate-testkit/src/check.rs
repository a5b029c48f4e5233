//! Runs seeds, compares their traces, and explains a failure.

use std::{
    env,
    fmt::{self, Write as _},
    ops::Range,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use crate::{
    Sim,
    limits::{LAST_LINES, SHRINK_TIME},
    page,
    run::{Outcome, STANDS_STILL, Setup},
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
        let Failure {
            at,
            host,
            kind,
            message,
        } = self.0.failure.as_ref()?;
        let host = host.map_or(String::new(), |it| {
            format!(" on {}", self.0.world.names[it])
        });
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
        events.map(|it| it.line(names)).collect()
    }

    fn fails_like(&self, other: &Self) -> bool {
        let kind = |it: &Self| it.0.failure.as_ref().map(|it| it.kind.clone());
        kind(self) == kind(other)
    }
}

impl fmt::Debug for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Report(seed {}, {:?})",
            self.0.world.seed,
            self.failure()
        )
    }
}

/// Runs one seed once, and returns its result. A test usually calls [`check`] instead.
///
/// # Panics
/// If `setup` panics, adds no client, or scripts a fault of an unknown host.
pub fn run(seed: u64, setup: impl Fn(&mut Sim) + Send + Sync + 'static) -> Report {
    Report(crate::run::run(seed, &(Arc::new(setup) as _), None))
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
    let (setup, chosen): (Setup, _) = (Arc::new(setup), env::var(SEEDS).ok());
    let chosen = chosen.filter(|it| !it.trim().is_empty());
    let seeds = chosen.as_deref().map_or(Some(seeds), parse_seeds);
    let Some(seeds) = seeds.filter(|it| !it.is_empty()) else {
        let source = chosen.map_or("the range".to_owned(), |it| format!("{SEEDS}={it:?}"));
        panic!("{source} has no seed: use a range such as 0..100");
    };
    if !cfg!(tokio_unstable) {
        eprintln!("{MISSING_FLAG}");
    }
    for seed in seeds.clone() {
        let report = Report(crate::run::run(seed, &setup, None));
        if chosen.is_some() && seeds.end - seeds.start == 1 {
            eprintln!("{}", report.log().join("\n"));
        }
        let (mut problems, failure) = (Vec::new(), report.0.failure.as_ref());
        let can_repeat = failure.is_none_or(|it| it.kind != STANDS_STILL);
        if cfg!(tokio_unstable) && can_repeat && (seed == seeds.start || failure.is_some()) {
            problems.extend(difference(&report.0, &crate::run::run(seed, &setup, None)));
        }
        if failure.is_some() {
            problems.insert(0, explain(report, Some(&setup).filter(|_| can_repeat)));
        }
        assert!(problems.is_empty(), "{}", problems.join("\n\n"));
    }
}

fn parse_seeds(text: &str) -> Option<Range<u64>> {
    let number = |text: &str| text.trim().replace('_', "").parse::<u64>().ok();
    let (first, end) = text.split_once("..").unwrap_or((text, ""));
    let end = match end.strip_prefix('=') {
        _ if !text.contains("..") => number(first)?.checked_add(1),
        Some(last) => number(last)?.checked_add(1),
        None => number(end),
    };
    Some(number(first)?..end?)
}

/// Describes the first difference between two runs of one seed.
fn difference(one: &Outcome, other: &Outcome) -> Option<String> {
    if one.trace.hash() == other.trace.hash() {
        return None;
    }
    let pairs = one.trace.events.iter().zip(&other.trace.events);
    let equal = pairs.take_while(|(one, other)| one == other).count();
    let [first, second] = [one, other].map(|it| {
        let event = it.trace.events.get(equal);
        event.map_or("has ended".to_owned(), |event| event.line(&it.world.names))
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
fn shrink(mut best: Report, setup: &Setup) -> Report {
    let (began, seed) = (Instant::now(), best.0.world.seed);
    let mut size = best.0.plan.len();
    while size > 0 {
        let mut start = 0;
        while start < best.0.plan.len() && began.elapsed() < SHRINK_TIME {
            let mut fewer = best.0.plan.clone();
            fewer.drain(start..fewer.len().min(start + size));
            let report = Report(crate::run::run(seed, setup, Some(fewer)));
            match report.fails_like(&best) {
                true => best = report,
                false => start += size,
            }
        }
        size /= 2;
    }
    best
}

/// Describes a failure, with fewer faults if the run can be repeated with `setup`.
fn explain(mut report: Report, setup: Option<&Setup>) -> String {
    let (seed, planned, began) = (report.0.world.seed, report.0.plan.len(), Instant::now());
    let failure = report.failure().unwrap_or_default();
    let mut text = format!("seed {seed} failed with {failure}\n");
    let mut add = |line: &dyn fmt::Display| writeln!(text, "{line}").unwrap_or_default();
    if let Some(setup) = setup {
        report = shrink(report, setup);
    }
    let faults = &report.0.plan;
    let note = match began.elapsed() >= SHRINK_TIME {
        true => format!(", and the search for fewer stopped after {SHRINK_TIME:?}"),
        false => String::new(),
    };
    match faults.len() {
        0 => add(&"\nit fails without any planned fault"),
        count => add(&format!("\n{count} of its {planned} faults suffice{note}:")),
    }
    faults.iter().for_each(|it| add(&format!("  {it}")));
    add(&"\nthe last log lines of that run:");
    let log = report.log();
    let last = &log[log.len().saturating_sub(LAST_LINES)..];
    last.iter().for_each(|it| add(it));
    let test = thread::current();
    let test = test.name().filter(|it| *it != "main");
    let filter = test.map_or(String::new(), |it| format!(" -- --exact {it}"));
    let replay = format!("{SEEDS}={seed} cargo test{filter}");
    add(&format!(
        "\nreplay, with the options of this build: {replay}"
    ));
    match page::write(&report.0, &replay) {
        Ok(path) => add(&format!("page: {}", path.display())),
        Err(error) => add(&format!("cannot write the page: {error}; check TMPDIR")),
    }
    if !cfg!(tokio_unstable) {
        add(&MISSING_FLAG);
    }
    text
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
