//! Runs seeds on all cores, and reports the progress.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    io::{self, Write as _},
    num::NonZero,
    ops::Range,
    panic::{self, AssertUnwindSafe},
    sync::{
        Mutex,
        mpsc::{self, RecvTimeoutError},
    },
    thread,
};

use quorate_env::unstable::Locked as _;

use crate::limits::PROGRESS_TIME;

/// The variable with the number of seeds that run at once.
const JOBS: &str = "QUORATE_JOBS";

struct Search<T> {
    waiting: Range<u64>,
    running: BTreeSet<u64>,
    passed: u64,
    found: BTreeMap<u64, thread::Result<T>>,
}

/// Returns the finding of the lowest seed that has one, whatever the number of cores.
pub(crate) fn search<T: Send>(
    seeds: Range<u64>,
    try_seed: impl Fn(u64) -> Option<T> + Sync,
) -> Option<T> {
    let count = seeds.end - seeds.start;
    let search = Mutex::new(Search {
        waiting: seeds,
        running: BTreeSet::new(),
        passed: 0,
        found: BTreeMap::new(),
    });
    let search = || search.locked();
    let work = || loop {
        let Some(seed) = search().begin() else { return };
        let finding = panic::catch_unwind(AssertUnwindSafe(|| try_seed(seed)));
        search().end(seed, finding.transpose());
    };
    thread::scope(|scope| {
        let (working, ended) = mpsc::sync_channel::<()>(0);
        for _ in 0..count.min(jobs() as u64) {
            let working = working.clone();
            scope.spawn(move || {
                work();
                drop(working);
            });
        }
        drop(working);
        let mut shown = BTreeSet::new();
        while ended.recv_timeout(PROGRESS_TIME) == Err(RecvTimeoutError::Timeout) {
            let Search {
                running, passed, ..
            } = &*search();
            if *running != shown {
                shown.clone_from(running);
                let running = Vec::from_iter(running.iter().map(u64::to_string)).join(", ");
                report(&format!(
                    "{passed} of {count} seeds passed; running {running}"
                ));
            }
        }
    });
    let (_, finding) = search().found.pop_first()?;
    Some(finding.unwrap_or_else(|panic| panic::resume_unwind(panic)))
}

/// Prints a line past the test harness, whose captured output a killed process loses.
pub(crate) fn report(line: &str) {
    let thread = thread::current();
    writeln!(io::stderr(), "{}: {line}", thread.name().unwrap_or("check")).unwrap_or_default();
}

fn jobs() -> usize {
    let Some(text) = env::var(JOBS).ok().filter(|text| !text.trim().is_empty()) else {
        return thread::available_parallelism().map_or(1, NonZero::get);
    };
    let jobs = text.trim().parse().map(NonZero::get);
    jobs.unwrap_or_else(|_| panic!("{JOBS}={text:?} is invalid: use a number from 1"))
}

impl<T> Search<T> {
    fn begin(&mut self) -> Option<u64> {
        let seed = self.waiting.next().filter(|_| self.found.is_empty())?;
        self.running.insert(seed);
        Some(seed)
    }

    fn end(&mut self, seed: u64, finding: Option<thread::Result<T>>) {
        self.running.remove(&seed);
        self.passed += u64::from(finding.is_none());
        self.found.extend(finding.map(|finding| (seed, finding)));
    }
}
