//! The signals that a long-running command receives and sends.

use std::io;

use crate::base::{
    outcome::{Code, Failure},
    output,
};

/// A signal. Systems other than Unix have only Ctrl-C.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Signal {
    Hangup,
    Interrupt,
    Quit,
    Terminate,
    User1,
    User2,
    Child,
    /// Asks a supervisor to stop its descendants.
    Alarm,
    Kill,
}

impl Signal {
    /// Returns true if the signal asks a process to end.
    pub(crate) fn stops(self) -> bool {
        matches!(
            self,
            Self::Hangup | Self::Interrupt | Self::Quit | Self::Terminate
        )
    }

    /// Returns the signal's number. Ctrl-C has the number 2 on every system.
    pub(crate) fn number(self) -> i32 {
        #[cfg(unix)]
        return self.raw().as_raw();
        #[cfg(not(unix))]
        2
    }

    /// Returns the code that a shell reports for a process that this signal has ended.
    pub(crate) fn exit_code(self) -> u8 {
        u8::try_from(128 + self.number()).unwrap_or(1)
    }

    /// Sends the signal to the process group that `leader` has started.
    pub(crate) fn send_to_group(self, leader: u32) {
        #[cfg(unix)]
        if let Some(leader) = rustix::process::Pid::from_raw(leader.cast_signed()) {
            rustix::process::kill_process_group(leader, self.raw()).unwrap_or_default();
        }
    }

    /// Sends the signal. A process that has ended or belongs to another user is skipped.
    pub(crate) fn send(self, process: u32) {
        #[cfg(unix)]
        if let Some(process) = rustix::process::Pid::from_raw(process.cast_signed()) {
            rustix::process::kill_process(process, self.raw()).unwrap_or_default();
        }
    }

    #[cfg(unix)]
    pub(super) fn raw(self) -> rustix::process::Signal {
        use rustix::process::Signal as Raw;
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

/// The handlers of the signals that this process receives.
#[derive(Debug)]
pub(crate) struct Signals {
    #[cfg(unix)]
    handlers: Vec<(Signal, tokio::signal::unix::Signal)>,
    /// True once SIGINT has arrived.
    pub(crate) saw_interrupt: bool,
    /// A signal that has cut a wait short, and that [`Self::next_stop`] has not reported yet.
    pending: Option<Signal>,
}

impl Signals {
    /// Installs the handlers of a command that may forward signals to a child.
    pub(crate) fn install() -> Result<Self, Failure> {
        Self::take_over(|| Self::listen(&[]))
    }

    /// Installs handlers only for SIGINT, SIGTERM and the `additional` signals.
    pub(crate) fn install_for_peer(additional: &[Signal]) -> Result<Self, Failure> {
        let kinds = [Signal::Interrupt, Signal::Terminate].into_iter();
        Self::take_over(|| Self::handle(kinds.chain(additional.iter().copied())))
    }

    /// Stderr moves to a thread first, so that a blocked write cannot delay a stop.
    fn take_over(install: impl FnOnce() -> io::Result<Self>) -> Result<Self, Failure> {
        let installed = output::background::start().and_then(|()| install());
        super::init::leave_signals_to_command();
        installed.map_err(|error| {
            Failure::new(
                Code::Failed,
                format!("cannot install signal handlers: {error}"),
                "check this process's limits on threads and open files: `ulimit -a`",
            )
        })
    }

    /// Installs the usual handlers, and those for `additional` signals.
    pub(super) fn listen(additional: &[Signal]) -> io::Result<Self> {
        use Signal::{Child, Hangup, Interrupt, Quit, Terminate, User1, User2};
        // A handler would undo `nohup`, also for the command.
        let usual = [Hangup, Interrupt, Quit, Terminate, User1, User2].into_iter();
        let usual = usual.filter(|it| !super::linux::ignores(it.number()));
        Self::handle(additional.iter().copied().chain(usual).chain([Child]))
    }

    #[cfg(unix)]
    fn handle(kinds: impl Iterator<Item = Signal>) -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        let mut handlers = Vec::new();
        for kind in kinds {
            handlers.push((kind, signal(SignalKind::from_raw(kind.number()))?));
        }
        Ok(Self {
            handlers,
            saw_interrupt: false,
            pending: None,
        })
    }

    #[cfg(not(unix))]
    fn handle(_: impl Iterator<Item = Signal>) -> io::Result<Self> {
        Ok(Self {
            saw_interrupt: false,
            pending: None,
        })
    }

    /// Waits for the next signal. Cancel-safe.
    #[cfg(unix)]
    pub(crate) async fn next(&mut self) -> Signal {
        use std::task::Poll;
        let first_ready = std::future::poll_fn(|cx| {
            let mut handlers = self.handlers.iter_mut();
            let ready =
                handlers.find_map(|(kind, it)| it.poll_recv(cx).is_ready().then_some(*kind));
            ready.map_or(Poll::Pending, Poll::Ready)
        });
        let signal = first_ready.await;
        self.saw_interrupt |= signal == Signal::Interrupt;
        signal
    }

    /// Waits for the next signal. Cancel-safe.
    #[cfg(not(unix))]
    pub(crate) async fn next(&mut self) -> Signal {
        match tokio::signal::ctrl_c().await {
            Ok(()) => Signal::Interrupt,
            Err(_) => std::future::pending().await,
        }
    }

    /// Waits for `work`, or until a signal asks this process to end. The next [`Self::next_stop`]
    /// then reports that signal.
    pub(crate) async fn interruptible(&mut self, work: impl Future) {
        tokio::select! {
            _ = work => {}
            signal = self.next_stop() => self.pending = Some(signal),
        }
    }

    /// Waits for the next signal that asks this process to end. Cancel-safe.
    pub(crate) async fn next_stop(&mut self) -> Signal {
        if let Some(signal) = self.pending.take() {
            return signal;
        }
        loop {
            let signal = self.next().await;
            if signal.stops() {
                return signal;
            }
        }
    }
}
