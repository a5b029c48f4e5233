//! Rows that need a process of their own.

use std::process::Command;

use anyhow::Context as _;

/// Returns this program, to be started once more.
pub(crate) fn this() -> anyhow::Result<Command> {
    Ok(Command::new(std::env::current_exe()?))
}

/// Runs a process that measures something; returns the number that it prints.
pub(crate) fn number_from(command: &mut Command) -> anyhow::Result<f64> {
    let output = command.output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    anyhow::ensure!(
        output.status.success(),
        "the process that measures failed: {error}"
    );
    String::from_utf8_lossy(&output.stdout)
        .trim()
        .parse()
        .context("the process that measures printed no number")
}
