//! Counts the work of a `quorate` binary. A count varies less than a time, but includes the peer's
//! timers, so it grows on a busy machine.

#![forbid(unsafe_code)]

mod callgrind;
mod join;
mod peer;
mod requests;

use std::{
    path::{Path, PathBuf},
    thread,
};

use anyhow::{Context as _, anyhow, ensure};
use clap::Parser;

/// The ratio to the baseline above which a count fails.
const TOLERANCE: f64 = 1.1;

/// Prints instructions and allocations per request, and the disk writes of a join.
///
/// Needs Linux, valgrind, strace and optimized binaries with symbols.
#[derive(Parser)]
#[command(name = "bench-counts")]
struct Options {
    /// The `quorate` binary to measure
    quorate: PathBuf,

    /// Also measure this binary, and fail if a count exceeds its count by over a tenth
    #[arg(long, value_name = "BINARY")]
    against: Option<PathBuf>,

    /// Keep the first binary's profiles in this directory, for `callgrind_annotate`
    #[arg(long, value_name = "DIR")]
    profiles: Option<PathBuf>,
}

struct Count {
    name: String,
    value: f64,
}

fn main() -> anyhow::Result<()> {
    let options = Options::parse();
    let measure_subject = || measure(&options.quorate, options.profiles.as_deref());
    let Some(baseline) = &options.against else {
        let counts = measure_subject()?;
        println!("| Count | Value |\n|---|---|");
        for Count { name, value } in counts {
            println!("| {name} | {value:.0} |");
        }
        return Ok(());
    };
    // The counts grow with the machine's load, so both binaries run at once.
    let (counts, baseline) = thread::scope(|scope| {
        let baseline = scope.spawn(|| measure(baseline, None));
        (measure_subject(), baseline.join())
    });
    let baseline = baseline.map_err(|_| anyhow!("the baseline's measurement has panicked"))??;
    let mut worse = Vec::new();
    println!("| Count | Value | Baseline | Ratio |\n|---|---|---|---|");
    for (Count { name, value }, base) in counts?.into_iter().zip(baseline) {
        let ratio = value / base.value;
        println!("| {name} | {value:.0} | {:.0} | {ratio:.2} |", base.value);
        if ratio > TOLERANCE {
            worse.push(name);
        }
    }
    ensure!(
        worse.is_empty(),
        "these counts have risen by over a tenth: {}; --profiles helps to find the cause",
        worse.join("; ")
    );
    Ok(())
}

fn measure(binary: &Path, profiles: Option<&Path>) -> anyhow::Result<Vec<Count>> {
    let binary = binary
        .canonicalize()
        .with_context(|| format!("cannot find {}; give a binary's path", binary.display()))?;
    let mut counts = requests::measure(&binary, profiles)?;
    counts.extend(join::measure(&binary)?);
    for Count { name, value } in &counts {
        ensure!(
            *value > 0.0,
            "nothing was counted for \"{name}\"; use a binary with symbols"
        );
    }
    Ok(counts)
}
