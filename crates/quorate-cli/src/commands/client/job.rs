//! The command that runs under a lock, or for a job of a queue.
//!
//! The command stays in this process's group, so that it can use the terminal, and Ctrl-C and
//! Ctrl-Z work as usual. Its [`supervisor`] stops its descendants even if this process is killed.
//! This process in turn adopts and stops the descendants that outlive the supervisor.

use std::{
    ffi::OsString,
    process::{ExitStatus, Stdio},
    time::{Duration, Instant},
};

use quorate_client::unstable::clock::BootInstant;
use tokio::{io::AsyncWriteExt as _, task::yield_now, time::sleep};

use crate::{
    base::{
        limits::{PROCESS_CHECK, STOP_TIME},
        outcome::{Code, Failure, Outcome},
        output,
        process::{signals::Signals, supervisor},
    },
    platform::{
        process::{
            self, Child,
            tree::{self, Descendants},
        },
        signals::Signal,
        supervisor::{Role, exec_as_child_of},
    },
};

/// A running command.
#[derive(Debug)]
pub(super) struct Job {
    child: Child,
    is_supervised: bool,
    /// The command's own process group, if no supervisor adopts the orphans in it.
    group: Option<u32>,
    /// The time between SIGTERM and SIGKILL.
    grace: Duration,
    descendants: Descendants,
}

/// The reason why [`Job::next_event`] has returned.
pub(super) enum Event {
    Ended(ExitStatus),
    /// A signal asks this process to end. It was not forwarded.
    Stop(Signal),
}

impl Job {
    /// Starts `command`, which is not empty, with additional environment variables.
    ///
    /// With `is_piped`, its stdin is a pipe. Such a command needs no terminal, so it gets a process
    /// group of its own, and its `kill 0` misses this process.
    ///
    /// If the command cannot start, reports that and returns the exit code that a shell would have.
    pub(super) fn start(
        command: &[OsString],
        variables: &[(&str, &str)],
        grace: Duration,
        is_piped: bool,
    ) -> Result<Self, u8> {
        supervisor::warn_if_missing();
        let descendants = Descendants::from_now();
        let (mut child, is_supervised) = supervisor::command(Role::Job, grace, command);
        if is_piped {
            child.stdin(Stdio::piped());
            process::lead_group(&mut child);
        }
        let child = Child::spawn(child.envs(variables.iter().copied()));
        let child = child.map_err(|error| supervisor::report_not_started(&command[0], &error))?;
        Ok(Self {
            group: child.process.id().filter(|_| is_piped && !is_supervised),
            child,
            is_supervised,
            grace,
            descendants,
        })
    }

    /// Writes `input` to a piped stdin and closes it. The future never ends if nobody reads.
    pub(super) fn feed(&mut self, input: String) -> impl Future<Output = ()> + use<> {
        let stdin = self.child.process.stdin.take();
        async move {
            if let Some(mut stdin) = stdin {
                // A command may exit without reading its input.
                stdin.write_all(input.as_bytes()).await.unwrap_or_default();
            }
        }
    }

    /// Forwards signals until the command ends.
    ///
    /// A shell that ends by a signal leaves its children running. They are stopped, because they
    /// would otherwise continue without the lock.
    pub(super) async fn run(&mut self, signals: &mut Signals) -> Result<ExitStatus, Failure> {
        let mut was_interrupted = false;
        let status = loop {
            match self.next_event(signals).await? {
                Event::Ended(status) => break status,
                Event::Stop(signal) => self.handle(signal),
            }
            was_interrupted = true;
        };
        let has_leftovers = was_interrupted || process::fatal_signal(status).is_some();
        if has_leftovers && !self.stop(self.grace).await {
            output::say("warning: some of the command's processes could not be stopped");
        }
        Ok(status)
    }

    /// Waits until the command ends or this process must, and forwards the other signals.
    pub(super) async fn next_event(&mut self, signals: &mut Signals) -> Result<Event, Failure> {
        let status = loop {
            let ended = async {
                let status = self.child.process.wait().await;
                // Ctrl-C reaches both processes, and the runtime can learn of the command's end
                // one poll before it learns of the signal. The signal must be reported first.
                yield_now().await;
                status
            };
            tokio::select! {
                biased;
                signal = signals.next() => match signal.stops() {
                    true => return Ok(Event::Stop(signal)),
                    false => self.handle(signal),
                },
                status = ended => break status,
            }
        };
        status.map(Event::Ended).map_err(|error| {
            let hint = "check whether the command is still running";
            Failure::new(
                Code::Failed,
                format!("cannot wait for the command: {error}"),
                hint,
            )
        })
    }

    fn handle(&mut self, signal: Signal) {
        if signal.stops() {
            self.descendants.remember();
        }
        match (signal, self.child.process.id()) {
            (Signal::Child, _) => process::reap_orphans(),
            // The terminal has sent these to the command as well.
            (Signal::Interrupt | Signal::Quit, _) if tree::is_in_foreground() => {}
            (signal, Some(command)) => signal.send(command),
            (_, None) => {}
        }
    }

    /// Sends SIGTERM to the command and its descendants, and SIGKILL after `grace`. Returns false
    /// if a process remains, such as one of another user.
    pub(super) async fn stop(&mut self, grace: Duration) -> bool {
        let began = BootInstant::now();
        self.child.kill_job_object();
        let running = self.processes();
        match self.child.process.id().filter(|_| self.is_supervised) {
            Some(supervisor) => Signal::Alarm.send(supervisor),
            None => running.iter().for_each(|it| Signal::Terminate.send(*it)),
        }
        // The processes get their time after SIGKILL even if the machine has slept before it.
        let mut killed = None;
        loop {
            let running = self.processes();
            if running.is_empty() {
                if let Some(group) = self.group.take() {
                    Signal::Kill.send_to_group(group);
                }
                return true;
            }
            if began.elapsed() >= grace {
                running.into_iter().for_each(|it| Signal::Kill.send(it));
                if killed.get_or_insert_with(Instant::now).elapsed() >= STOP_TIME {
                    return false;
                }
            }
            sleep(PROCESS_CHECK).await;
        }
    }

    fn processes(&mut self) -> Vec<u32> {
        let is_running = matches!(self.child.process.try_wait(), Ok(None));
        process::reap_orphans();
        let mut running = self.descendants.list();
        if is_running && running.is_empty() {
            running.extend(self.child.process.id());
        }
        running
    }
}

/// Replaces this process with `command`, which gets SIGTERM if `parent` is killed.
pub(super) fn become_command(parent: u32, command: &[OsString]) -> Outcome {
    let error = exec_as_child_of(parent, command);
    Outcome::Exit(supervisor::report_not_started(&command[0], &error))
}
