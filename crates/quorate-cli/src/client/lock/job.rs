//! The command that runs under a lock.
//!
//! The command stays in this process's group, so that it can use the terminal, and Ctrl-C and
//! Ctrl-Z work as usual. Its child processes are found through [`processes`] instead, which also
//! covers those that start a group or a session of their own.

use std::{ffi::OsString, io, process::ExitStatus, time::Duration};

use tokio::{
    process::{Child, Command},
    time::{Instant, sleep},
};

use crate::{
    client::signals::{Signal, Signals},
    escape,
    limits::STOP_TIME,
    outcome::{Code, Failure, Outcome},
    output,
};

use super::processes;

/// The time between two checks whether stopped processes have ended.
const CHECK: Duration = Duration::from_millis(20);

/// A running command.
#[derive(Debug)]
pub(super) struct Job {
    child: Child,
}

impl Job {
    /// Starts `command`, which is not empty, with additional environment variables.
    pub(super) fn start(command: &[OsString], variables: &[(&str, &str)]) -> Result<Self, Failure> {
        processes::adopt_orphans();
        let mut words = command.to_vec();
        if cfg!(target_os = "linux") {
            // A parent-death signal can only be set by the child, and safe code cannot run between
            // fork and exec. The child therefore starts as this program.
            let parent = format!("--child-of={}", std::process::id());
            let prefix = ["/proc/self/exe", "lock", "-", &parent, "--"];
            words.splice(..0, prefix.map(OsString::from));
        }
        let mut child = Command::new(&words[0]);
        let child = child
            .args(&words[1..])
            .envs(variables.iter().copied())
            .spawn();
        let child = child.map_err(|error| not_started(&command[0], &error))?;
        Ok(Self { child })
    }

    /// Forwards signals until the command ends, and returns its exit code as a shell would.
    ///
    /// A shell that ends by a signal leaves its children running. They are stopped within `grace`,
    /// because they would otherwise continue without the lock.
    pub(super) async fn run(
        &mut self,
        signals: &mut Signals,
        grace: Duration,
    ) -> Result<u8, Failure> {
        let mut was_interrupted = false;
        let status = loop {
            tokio::select! {
                biased;
                signal = signals.next() => {
                    was_interrupted |= signal.stops();
                    self.handle(signal);
                }
                status = self.child.wait() => break status,
            }
        };
        let status = status.map_err(|error| {
            let hint = "check whether the command is still running";
            Failure::new(
                Code::Failed,
                format!("cannot wait for the command: {error}"),
                hint,
            )
        })?;
        let has_leftovers = was_interrupted || status.code().is_none();
        if has_leftovers && !self.stop(Instant::now() + grace).await {
            output::say("warning: some of the command's processes could not be stopped");
        }
        Ok(exit_code(status))
    }

    fn handle(&self, signal: Signal) {
        match (signal, self.child.id()) {
            (Signal::Child, command) => processes::reap_orphans(command),
            // The terminal has sent these to the command as well.
            (Signal::Interrupt | Signal::Quit, _) if processes::is_in_foreground() => {}
            (signal, Some(command)) => signal.send(command),
            (_, None) => {}
        }
    }

    /// Sends SIGTERM to the command and its descendants, and SIGKILL at `kill_at`. Returns false
    /// if a process remains, such as one of another user.
    pub(super) async fn stop(&mut self, kill_at: Instant) -> bool {
        for process in self.processes() {
            Signal::Terminate.send(process);
        }
        let give_up = kill_at.max(Instant::now()) + STOP_TIME;
        loop {
            let (running, now) = (self.processes(), Instant::now());
            if running.is_empty() {
                return true;
            }
            if now >= kill_at {
                self.child.start_kill().unwrap_or_default();
                running.into_iter().for_each(|it| Signal::Kill.send(it));
            }
            if now >= give_up {
                return false;
            }
            sleep(CHECK).await;
        }
    }

    fn processes(&mut self) -> Vec<u32> {
        let mut running = processes::descendants();
        if matches!(self.child.try_wait(), Ok(None)) && running.is_empty() {
            running.extend(self.child.id());
        }
        running
    }
}

/// Replaces this process with `command`, which gets SIGTERM if `parent` is killed.
pub(super) fn become_command(parent: u32, command: &[OsString]) -> Outcome {
    let error = processes::exec_as_child_of(parent, command);
    let Failure { message, hint, .. } = not_started(&command[0], &error);
    output::say(format_args!("error: {message}\nhint: {hint}"));
    Outcome::Exit(if error.kind() == io::ErrorKind::NotFound {
        127
    } else {
        126
    })
}

fn not_started(program: &OsString, error: &io::Error) -> Failure {
    Failure::new(
        Code::Failed,
        format!(
            "cannot run {}: {error}",
            escape::quoted(program.as_encoded_bytes())
        ),
        "check the program's name and permissions; for shell syntax, use -- sh -c 'COMMAND'",
    )
}

fn exit_code(status: ExitStatus) -> u8 {
    #[cfg(unix)]
    if let Some(signal) = std::os::unix::process::ExitStatusExt::signal(&status) {
        return u8::try_from(128 + signal).unwrap_or(1);
    }
    status
        .code()
        .and_then(|code| u8::try_from(code).ok())
        .unwrap_or(1)
}
