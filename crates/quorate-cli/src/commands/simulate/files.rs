//! The files of `quorate simulate`: scenarios to run, shrunk scenarios and client histories.

use std::{
    fs,
    io::{IsTerminal as _, Read as _, Write as _},
    panic,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::Context as _;
use quorate_api::encoding::without_bom;
use quorate_sim::{
    Keep, Report, Scenario, ScenarioError, ScenarioFile, Shrunk, Violation, history, limits,
    run_scenario, run_told, shrink,
};

use super::{SimulateArgs, say_failure, summary::ShrunkDetail};

/// The time limit for shrinking, short enough to wait for at a terminal.
const SHRINK_TIMEOUT: Duration = Duration::from_secs(110);

/// Reads a scenario.
pub(crate) fn read(path: &Path) -> anyhow::Result<ScenarioFile> {
    let name = path.display();
    let hint = || format!("{name} cannot be read; pass a file that `--shrink` wrote");
    // Limit the read itself, because a pipe or a device reports no size.
    let (mut bytes, most) = (Vec::new(), limits::FILE_BYTES);
    fs::File::open(path)
        .and_then(|file| file.take(most as u64 + 1).read_to_end(&mut bytes))
        .with_context(hint)?;
    let refused = || format!("{name} is not a valid scenario");
    if bytes.len() > most {
        return Err(ScenarioError::TooLarge).with_context(refused);
    }
    let text = String::from_utf8(without_bom(bytes))
        .with_context(|| format!("{name} cannot be read as text; save it as UTF-8"))?;
    let parsed = ScenarioFile::parse(&text).and_then(|file| match file.scenario.subject {
        // This program simulates only the built-in map, not a user's state machine.
        Some(other) => Err(ScenarioError::Subject(other)),
        None => Ok(file),
    });
    parsed.with_context(refused)
}

/// Writes a client history, one JSON event per line.
pub(crate) fn write_history(path: &Path, events: &[history::Event]) -> anyhow::Result<()> {
    let write = || {
        let mut file = std::io::BufWriter::new(fs::File::create(path)?);
        for event in events {
            writeln!(file, "{}", event.to_json())?;
        }
        file.flush()
    };
    write().with_context(|| format!("the history cannot be written to {}", path.display()))
}

/// Returns the file name for a shrunk scenario. Fails if the file exists, to avoid overwriting it.
pub(crate) fn place(report: &Report, violation: &Violation) -> anyhow::Result<PathBuf> {
    let name = format!("seed-{}-{}.json", report.seed, violation.invariant);
    let file = PathBuf::from(name);
    match file.symlink_metadata() {
        Ok(_) => anyhow::bail!(
            "{} already exists and was not overwritten; move it, or run the command in another \
             directory",
            file.display()
        ),
        Err(_) => Ok(file),
    }
}

/// Shrinks a failing scenario, writes the result to `file`, and prints its failure.
pub(crate) fn shrink_and_write(
    scenario: Scenario,
    report: &Report,
    violation: Violation,
    file: &Path,
    args: &SimulateArgs,
) -> anyhow::Result<ShrunkDetail> {
    let before = (scenario.faults.len(), scenario.operations.len());
    let began = Instant::now();
    let show_progress = std::io::stderr().is_terminal() && !args.json;
    // Trials that panic are caught and counted; a backtrace for each would bury the result.
    let hook = panic::take_hook();
    panic::set_hook(Box::new(|_| {}));
    let run = |scenario: &Scenario| {
        let report = run_scenario(scenario.clone(), 0, Keep::Nothing);
        report.violations.into_iter().next()
    };
    let shrunk = shrink(scenario, violation, run, |trials| {
        if show_progress {
            crate::base::output::progress(format_args!("shrinking: {trials} runs"));
        }
        began.elapsed() < SHRINK_TIMEOUT
    });
    panic::set_hook(hook);
    if show_progress {
        crate::base::output::say("");
    }
    write(&shrunk, report, file)?;
    let (faults, operations) = (
        shrunk.scenario.faults.len(),
        shrunk.scenario.operations.len(),
    );
    let mut smaller = run_told(&shrunk.scenario);
    smaller.replay = format!("quorate simulate --scenario {}", file.display());
    crate::base::output::say(format_args!(
        "shrunk in {} runs (faults: {} to {faults}, operations: {} to {operations}) and saved as \
         {}:",
        shrunk.trials,
        before.0,
        before.1,
        file.display(),
    ));
    say_failure(args, &smaller);
    Ok(ShrunkDetail {
        file: file.display().to_string(),
        invariant: shrunk.violation.invariant,
        faults,
        operations,
        peers: shrunk.scenario.peers.len(),
        trials: shrunk.trials,
    })
}

fn write(shrunk: &Shrunk, report: &Report, file: &Path) -> anyhow::Result<()> {
    let invariant = shrunk.violation.invariant;
    let scenario = ScenarioFile {
        story: format!("violates {invariant}; shrunk from `{}`", report.replay),
        scenario: shrunk.scenario.clone(),
    };
    // Do not overwrite a file that was created while the shrinking ran.
    fs::File::create_new(file)
        .and_then(|mut made| made.write_all(scenario.to_json().as_bytes()))
        .with_context(|| format!("the scenario cannot be written to {}", file.display()))
}
