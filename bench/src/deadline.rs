//! Runs a benchmark in a process group of its own, which is killed at a deadline.
//!
//! A timeout within one process could not stop a benchmark that blocks its thread, and would leave
//! its tasks and servers running beside the next benchmark.

use std::{
    fs, io,
    os::unix::{fs::PermissionsExt as _, process::CommandExt as _},
    process::{Command, Stdio},
    sync::mpsc,
    thread,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use rustix::process::{Pid, Signal, getpid, kill_process_group};

/// Runs `command`, which must call [`serve`], and returns the values that it has measured.
///
/// All its processes and temporary files are gone afterwards, whatever the outcome.
pub(crate) fn values_from(command: &mut Command, deadline: Duration) -> anyhow::Result<Vec<f64>> {
    let private = fs::Permissions::from_mode(0o700);
    let directory = tempfile::Builder::new().permissions(private).tempdir()?;
    command.env("TMPDIR", directory.path()).process_group(0);
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let stdout = child.stdout.take().context("stdout is a pipe")?;
    let (sender, receiver) = mpsc::sync_channel(1);
    thread::spawn(move || sender.send(io::read_to_string(stdout)));
    let printed = receiver.recv_timeout(deadline);
    // The group's id cannot be reused before `wait`. The only possible error is an empty group.
    kill_process_group(Pid::from_child(&child), Signal::KILL).unwrap_or_default();
    let status = child.wait()?;
    let seconds = deadline.as_secs();
    let printed = printed
        .ok()
        .with_context(|| format!("no result within {seconds} s"))??;
    ensure!(
        !printed.is_empty(),
        "the process ended without a result ({status})"
    );
    let result: Result<_, String> = serde_json::from_str(&printed)
        .with_context(|| format!("the process printed no numbers: {}", printed.trim()))?;
    result.map_err(anyhow::Error::msg)
}

/// Measures in the process that [`values_from`] has started, prints the result and exits.
pub(crate) async fn serve(
    measure: impl Future<Output = anyhow::Result<Vec<f64>>>,
) -> anyhow::Result<()> {
    // Ctrl-C does not reach this process group, but it ends the parent, which closes stdin.
    thread::spawn(|| {
        drop(io::copy(&mut io::stdin(), &mut io::sink()));
        kill_process_group(getpid(), Signal::KILL)
    });
    let result = measure.await.map_err(|error| format!("{error:#}"));
    println!("{}", serde_json::to_string(&result)?);
    // Dropping the runtime would wait for threads that a failed benchmark has left blocked.
    std::process::exit(0)
}
