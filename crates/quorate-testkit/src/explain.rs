//! Explains a failure with as few faults as possible.

use std::{thread, time::Instant};

use crate::{
    check::{MISSING_FLAG, SEEDS},
    limits::{LAST_LINES, LONGEST_STEP},
    page,
    run::{EARLY_END, Outcome, Setup, run},
    trace::Event,
};

/// Describes a failure, with fewer faults if the run can be repeated.
pub(crate) fn explain(mut outcome: Outcome, setup: &Setup) -> String {
    let seed = outcome.world.seed;
    let failure = outcome.describe_failure().unwrap_or_default();
    let mut lines = vec![format!("seed {seed} failed with {failure}")];

    let planned = outcome.plan.len();
    drop_later_faults(&mut outcome);
    let has_stopped = outcome.can_repeat() && !shrink(&mut outcome, setup);
    lines.push(match outcome.plan.len() {
        0 => "\nit fails without any planned fault".to_owned(),
        count if has_stopped => format!(
            "\nthe search for fewer faults stopped early, at {count} of {planned}; \
             `Sim::shrink_within` gives it more than {:?}:",
            outcome.settings.shrink_time
        ),
        count => format!("\n{count} of its {planned} faults suffice:"),
    });
    lines.extend(outcome.plan.iter().map(|fault| format!("  {fault}")));

    lines.push("\nthe application's last log lines in that run:".to_owned());
    lines.extend(last_lines(
        &outcome,
        LAST_LINES,
        Event::concerns_application,
    ));
    lines.push("\nQuorate's last log lines:".to_owned());
    lines.extend(last_lines(&outcome, LAST_LINES / 3, |event| {
        !event.concerns_application()
    }));

    let mut replay = replay_command(seed);
    lines.push(format!(
        "\nreplay, with the options of this build: {replay}"
    ));
    if outcome.plan.len() < planned {
        replay += "  # with all faults; this page shows the run with fewer";
        let healed_at = outcome.settings.healed_at.as_millis();
        lines.extend([
            "for the run with fewer faults, first replace the faults of your setup by:".to_owned(),
            "  let ms = std::time::Duration::from_millis;".to_owned(),
            format!("  sim.random_faults(&[], ms({healed_at}));"),
        ]);
        lines.extend(
            outcome
                .plan
                .iter()
                .map(|fault| format!("  {}", fault.statement())),
        );
    }
    lines.push(match page::write(&outcome, &replay) {
        Ok(path) => format!("page: {}", path.display()),
        Err(error) => format!("cannot write the page: {error}; check TMPDIR"),
    });
    if !cfg!(tokio_unstable) {
        lines.push(MISSING_FLAG.to_owned());
    }
    lines.join("\n") + "\n"
}

/// Removes the faults that begin too late to have influenced the run.
fn drop_later_faults(outcome: &mut Outcome) {
    if outcome.failure_kind() != Some(EARLY_END) {
        outcome
            .plan
            .retain(|fault| fault.time.start <= outcome.end + LONGEST_STEP);
    }
}

/// Leaves out faults while the run still fails in the same way: all, then halves, down to each one.
/// Returns false if the time has run out.
fn shrink(best: &mut Outcome, setup: &Setup) -> bool {
    let began = Instant::now();
    let mut size = best.plan.len();
    while size > 0 {
        let mut start = 0;
        while start < best.plan.len() {
            if began.elapsed() >= best.settings.shrink_time {
                return false;
            }
            let mut faults = best.plan.clone();
            faults.drain(start..faults.len().min(start + size));
            let candidate = run(best.world.seed, setup, Some(faults));
            if candidate.failure_kind() == best.failure_kind() {
                *best = candidate;
                drop_later_faults(best);
            } else {
                start += size;
            }
        }
        size /= 2;
    }
    true
}

fn last_lines(outcome: &Outcome, count: usize, is_wanted: fn(&Event) -> bool) -> Vec<String> {
    let names = &outcome.world.names;
    let mut events = outcome.trace.log(names.len());
    events.retain(|event| is_wanted(event));
    let last = &events[events.len().saturating_sub(count)..];
    last.iter()
        .map(|event| event.line(names))
        .map(outcome.world.namer())
        .collect()
}

/// Returns the command that runs the current test with `seed`.
fn replay_command(seed: u64) -> String {
    // The test harness names each thread after its test.
    match thread::current().name() {
        None | Some("main") => format!("{SEEDS}={seed} cargo test"),
        Some(test) => format!("{SEEDS}={seed} cargo test -- --exact {test}"),
    }
}
