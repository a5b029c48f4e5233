//! The supervisor's own work: starting the command, waiting for it and stopping its descendants.

use std::{
    ffi::OsString,
    fs::File,
    io,
    os::fd::AsFd as _,
    os::unix::process::{CommandExt as _, ExitStatusExt as _},
    process::{ChildStdout, Command, ExitStatus, Stdio},
    thread,
    time::Duration,
};

use rustix::process::{WaitOptions, setsid, wait};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

use crate::base::{
    limits::{PROCESS_CHECK, STOP_TIME},
    outcome::Outcome,
    process::{
        exit_code, linux,
        signals::{Signal, Signals},
    },
};

use super::{Role, die_of, report_not_started};

/// Runs `command`, which is not empty, and ends as it did.
pub(super) fn supervise(role: Role, parent: u32, grace: Duration, command: &[OsString]) -> Outcome {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let ended = runtime.enable_all().build().and_then(|runtime| {
        runtime.block_on(async {
            let signals = Signals::listen(&[Signal::Alarm])?;
            linux::signal_at_death_of(parent, Signal::Alarm)?;
            linux::adopt_orphans();
            let (id, stdout) = spawn(role, command)?;
            let supervisor = Supervisor {
                role,
                grace,
                signals,
                command: id,
                status: None,
            };
            Ok(supervisor.run(relay(stdout)).await)
        })
    });
    match ended {
        Ok(Some(status)) => {
            status.signal().into_iter().for_each(die_of);
            Outcome::Exit(exit_code(status))
        }
        Ok(None) => Outcome::Bad,
        Err(error) => report_not_started(&command[0], &error),
    }
}

/// Returns the command's process id, and its stdout if that must be relayed.
fn spawn(role: Role, words: &[OsString]) -> io::Result<(u32, Option<ChildStdout>)> {
    let mut child = match role {
        // The job gets SIGTERM even if the supervisor is killed too. Only the child can ask for
        // that, and safe code cannot run between fork and exec, so it starts as this program.
        Role::Job => {
            let parent = format!("--child-of={}", std::process::id());
            let mut command = Command::new(linux::own_program().ok_or(io::ErrorKind::NotFound)?);
            command.args(["lock", "-", &parent, "--"]).args(words);
            command.spawn()?
        }
        Role::Call => {
            let mut command = Command::new(&words[0]);
            command.args(&words[1..]).stdout(Stdio::piped());
            command.process_group(0).spawn()?
        }
    };
    // Signals for the caller's process group, SIGKILL included, must miss the supervisor. The
    // supervisor of a call already leads a group, and cannot start a session.
    if role == Role::Job {
        setsid().map(drop).unwrap_or_default();
    }
    Ok((child.id(), child.stdout.take()))
}

/// Copies `stdout` to this process's, and closes the returned channel at its end. A call lasts
/// while any descendant holds its stdout, which the supervisor can only see by reading it.
fn relay(stdout: Option<ChildStdout>) -> oneshot::Receiver<()> {
    let (open, closed) = oneshot::channel();
    if let Some(mut stdout) = stdout {
        // Without the thread the pipe closes, and the command fails at its first write.
        drop(thread::Builder::new().spawn(move || {
            // A duplicate has no line buffer, which would hold back the parts of a long line.
            let own = io::stdout().as_fd().try_clone_to_owned();
            drop(own.and_then(|own| io::copy(&mut stdout, &mut File::from(own))));
            drop(open);
        }));
    }
    closed
}

struct Supervisor {
    role: Role,
    grace: Duration,
    signals: Signals,
    command: u32,
    /// The command's status, once it was reaped. Its id may then belong to another process.
    status: Option<ExitStatus>,
}

impl Supervisor {
    /// Returns the command's status, or `None` if the command could not be stopped.
    async fn run(mut self, mut output: oneshot::Receiver<()>) -> Option<ExitStatus> {
        let (mut was_interrupted, mut has_output) = (false, true);
        while self.status.is_none() || has_output {
            tokio::select! {
                biased;
                signal = self.signals.next() => match signal {
                    Signal::Alarm => return self.stop().await,
                    Signal::Child => _ = self.reap(),
                    signal if self.status.is_none() => {
                        was_interrupted |= signal.stops();
                        signal.send(self.command);
                    }
                    _ => {}
                },
                _ = &mut output, if has_output => has_output = false,
            }
        }
        // A shell that ends by a signal leaves its children running, and they have no lock.
        match self.role == Role::Job && (was_interrupted || self.status?.code().is_none()) {
            true => self.stop().await,
            false => self.status,
        }
    }

    /// Sends SIGTERM to every descendant, and SIGKILL after the grace period. Gives up on those
    /// that survive [`STOP_TIME`] longer, such as another user's.
    async fn stop(mut self) -> Option<ExitStatus> {
        let kill_at = Instant::now() + self.grace;
        self.signal_all(Signal::Terminate);
        // A scan of `/proc` can miss a process that forks and exits, but `wait` cannot.
        while self.reap() && Instant::now() < kill_at + STOP_TIME {
            if Instant::now() >= kill_at {
                self.signal_all(Signal::Kill);
            }
            drop(timeout(PROCESS_CHECK, self.signals.next()).await);
        }
        self.status
    }

    fn signal_all(&self, signal: Signal) {
        let descendants = linux::descendants(&[]);
        // `/proc` may be that of another PID namespace.
        if descendants.is_empty() && self.status.is_none() {
            match self.role {
                Role::Job => signal.send(self.command),
                Role::Call => signal.send_to_group(self.command),
            }
        }
        descendants.into_iter().for_each(|it| signal.send(it));
    }

    /// Reaps the children that have ended. Returns true if any child remains.
    fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((id, status))) if id.as_raw_pid().cast_unsigned() == self.command => {
                    self.status
                        .get_or_insert(ExitStatus::from_raw(status.as_raw()));
                }
                Ok(Some(_)) => {}
                Ok(None) => return true,
                Err(_) => return false,
            }
        }
    }
}
