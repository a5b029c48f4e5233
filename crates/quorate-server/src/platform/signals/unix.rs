//! Signals on Unix.

use std::{
    fs::File,
    io::{self, IsTerminal as _, stderr, stdin, stdout},
    time::Duration,
};

use rustix::process::{Pid, Signal as Raw, getpid, kill_process, kill_process_group};
pub(super) use tokio::signal::unix::Signal as Handler;
use tokio::{
    signal::unix::{SignalKind, signal},
    time::sleep,
};

use super::Signal;

impl Signal {
    pub fn number(self) -> i32 {
        self.raw().as_raw()
    }

    /// Sends the signal to the process group that `leader` has started.
    pub fn send_to_group(self, leader: u32) {
        if let Some(leader) = Pid::from_raw(leader.cast_signed()) {
            kill_process_group(leader, self.raw()).unwrap_or_default();
        }
    }

    /// Sends the signal. A process that has ended or belongs to another user is skipped.
    pub fn send(self, process: u32) {
        if let Some(process) = Pid::from_raw(process.cast_signed()) {
            kill_process(process, self.raw()).unwrap_or_default();
        }
    }

    /// Returns true if this process ignores the signal.
    #[cfg(target_os = "linux")]
    pub fn is_ignored(self) -> bool {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
        let mask = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
        mask.is_some_and(|mask| (mask >> (self.number() - 1)) & 1 == 1)
    }

    /// Returns true if this process ignores the signal, as far as `nohup` or a shell causes that.
    ///
    /// Safe code cannot call `sigaction`. A child inherits an ignored signal, so it survives
    /// sending that signal to itself.
    #[cfg(not(target_os = "linux"))]
    pub fn is_ignored(self) -> bool {
        let script = match self {
            Self::Hangup => "kill -s HUP $$",
            // A background job ignores both, and SIGQUIT would leave a crash report.
            Self::Interrupt | Self::Quit => "kill -s INT $$",
            _ => return false,
        };
        let mut shell = std::process::Command::new("/bin/sh");
        let ended = shell.args(["-c", script]).env_clear().output();
        ended.is_ok_and(|it| it.status.success())
    }

    pub fn raw(self) -> Raw {
        match self {
            Self::Hangup => Raw::HUP,
            Self::Interrupt => Raw::INT,
            Self::Quit => Raw::QUIT,
            Self::Terminate => Raw::TERM,
            Self::User1 => Raw::USR1,
            Self::User2 => Raw::USR2,
            Self::Child => Raw::CHILD,
            Self::Alarm => Raw::ALARM,
            Self::Kill => Raw::KILL,
        }
    }
}

pub(super) fn listen(kind: Signal) -> io::Result<Vec<Handler>> {
    Ok(vec![signal(SignalKind::from_raw(kind.number()))?])
}

/// Keeps SIGHUP from ending this process, unless it runs on a terminal and that terminal has
/// closed. The process then gets SIGTERM.
pub fn disarm_hangup() {
    let has_terminal = || File::open("/dev/tty").is_ok();
    let uses_terminal = stdin().is_terminal() || stdout().is_terminal() || stderr().is_terminal();
    let is_attached = uses_terminal && has_terminal() && !Signal::Hangup.is_ignored();
    // The handler stays installed when it is dropped.
    let handler = signal(SignalKind::hangup());
    let Some(mut hangups) = handler.ok().filter(|_| is_attached) else {
        return;
    };
    tokio::spawn(async move {
        while hangups.recv().await.is_some() {
            // A shell signals its jobs first, and gives up the terminal when it exits.
            for _ in 0..20 {
                if !has_terminal() {
                    return Signal::Terminate.send(std::process::id());
                }
                sleep(Duration::from_millis(100)).await;
            }
        }
    });
}

/// Sends a signal to this process. On Linux it leaves no core dump.
pub fn raise(signal: i32) {
    if let Some(signal) = Raw::from_named_raw(signal) {
        #[cfg(target_os = "linux")]
        {
            use rustix::process::{DumpableBehavior, set_dumpable_behavior};
            set_dumpable_behavior(DumpableBehavior::NotDumpable).unwrap_or_default();
        }
        // The standard library's stack overflow handler swallows the first SIGSEGV or SIGBUS.
        for _ in 0..2 {
            kill_process(getpid(), signal).unwrap_or_default();
        }
    }
}
