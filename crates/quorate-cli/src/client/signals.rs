//! The signals that a long-running client command receives and sends.

use std::io;

use crate::{
    outcome::{Code, Failure},
    output,
};

/// A signal. Systems other than Unix have only Ctrl-C.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Signal {
    Hangup,
    Interrupt,
    Quit,
    Terminate,
    User1,
    User2,
    Child,
    Kill,
}

impl Signal {
    /// Returns true if the signal asks a process to end.
    pub(super) fn stops(self) -> bool {
        matches!(
            self,
            Self::Hangup | Self::Interrupt | Self::Quit | Self::Terminate
        )
    }

    /// Returns the code that a shell reports for a process that this signal has ended.
    pub(super) fn exit_code(self) -> u8 {
        #[cfg(unix)]
        return u8::try_from(128 + self.raw().as_raw()).unwrap_or(1);
        #[cfg(not(unix))]
        1
    }

    /// Sends the signal. A process that has ended or belongs to another user is skipped.
    pub(super) fn send(self, process: u32) {
        #[cfg(unix)]
        if let Some(process) = rustix::process::Pid::from_raw(process.cast_signed()) {
            rustix::process::kill_process(process, self.raw()).unwrap_or_default();
        }
    }

    #[cfg(unix)]
    fn raw(self) -> rustix::process::Signal {
        use rustix::process::Signal as Raw;
        match self {
            Self::Hangup => Raw::HUP,
            Self::Interrupt => Raw::INT,
            Self::Quit => Raw::QUIT,
            Self::Terminate => Raw::TERM,
            Self::User1 => Raw::USR1,
            Self::User2 => Raw::USR2,
            Self::Child => Raw::CHILD,
            Self::Kill => Raw::KILL,
        }
    }
}

/// The handlers of the signals that this process receives.
#[derive(Debug)]
pub(super) struct Signals {
    #[cfg(unix)]
    handlers: Vec<(Signal, tokio::signal::unix::Signal)>,
}

impl Signals {
    /// Installs the handlers. Stderr moves to a thread, so a blocked write cannot delay a stop.
    pub(super) fn install() -> Result<Self, Failure> {
        let installed = output::background::start().and_then(|()| Self::try_install());
        installed.map_err(|error| {
            Failure::new(
                Code::Failed,
                format!("cannot install signal handlers: {error}"),
                "check this process's limits on threads and open files: `ulimit -a`",
            )
        })
    }

    #[cfg(unix)]
    fn try_install() -> io::Result<Self> {
        use Signal::{Child, Hangup, Interrupt, Quit, Terminate, User1, User2};
        use tokio::signal::unix::{SignalKind, signal};
        let mut handlers = Vec::new();
        for kind in [Hangup, Interrupt, Quit, Terminate, User1, User2, Child] {
            let number = kind.raw().as_raw();
            // A handler would undo `nohup`, also for the command.
            if kind == Child || !super::lock::processes::ignores(number) {
                handlers.push((kind, signal(SignalKind::from_raw(number))?));
            }
        }
        Ok(Self { handlers })
    }

    #[cfg(not(unix))]
    fn try_install() -> io::Result<Self> {
        Ok(Self {})
    }

    /// Waits for the next signal. Cancel-safe.
    #[cfg(unix)]
    pub(super) async fn next(&mut self) -> Signal {
        use std::task::Poll;
        let first_ready = std::future::poll_fn(|cx| {
            let mut handlers = self.handlers.iter_mut();
            let ready =
                handlers.find_map(|(kind, it)| it.poll_recv(cx).is_ready().then_some(*kind));
            ready.map_or(Poll::Pending, Poll::Ready)
        });
        first_ready.await
    }

    /// Waits for the next signal. Cancel-safe.
    #[cfg(not(unix))]
    pub(super) async fn next(&mut self) -> Signal {
        match tokio::signal::ctrl_c().await {
            Ok(()) => Signal::Interrupt,
            Err(_) => std::future::pending().await,
        }
    }

    /// Waits for the next signal that asks this process to end. Cancel-safe.
    pub(super) async fn next_stop(&mut self) -> Signal {
        loop {
            let signal = self.next().await;
            if signal.stops() {
                return signal;
            }
        }
    }
}
