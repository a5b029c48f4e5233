//! The signals that a long-running command receives.

use std::io;

use crate::{
    base::{
        outcome::{Code, Failure},
        output,
    },
    platform::signals::{Handlers, Signal},
};

/// The handlers of the signals that this process receives.
#[derive(Debug)]
pub struct Signals {
    handlers: Handlers,
    /// True once SIGINT has arrived.
    pub saw_interrupt: bool,
    /// A signal that has cut a wait short, and that [`Self::next_stop`] has not reported yet.
    pending: Option<Signal>,
}

impl Signals {
    /// Installs the handlers of a command that may forward signals to a child.
    pub fn install() -> Result<Self, Failure> {
        Self::take_over(|| Handlers::usual(&[]))
    }

    /// Installs handlers only for SIGINT, SIGTERM and the `additional` signals.
    pub fn install_for_peer(additional: &[Signal]) -> Result<Self, Failure> {
        let kinds = [Signal::Interrupt, Signal::Terminate].into_iter();
        Self::take_over(|| Handlers::only(kinds.chain(additional.iter().copied())))
    }

    /// Stderr moves to a thread first, so that a blocked write cannot delay a stop.
    fn take_over(install: impl FnOnce() -> io::Result<Handlers>) -> Result<Self, Failure> {
        let installed = output::background::start().and_then(|()| install());
        super::init::leave_signals_to_command();
        let handlers = installed.map_err(|error| {
            Failure::new(
                Code::Failed,
                format!("cannot install signal handlers: {error}"),
                "check this process's limits on threads and open files: `ulimit -a`",
            )
        })?;
        Ok(Self {
            handlers,
            saw_interrupt: false,
            pending: None,
        })
    }

    /// Waits for the next signal. Cancel-safe.
    pub async fn next(&mut self) -> Signal {
        let signal = self.handlers.next().await;
        self.saw_interrupt |= signal == Signal::Interrupt;
        signal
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
    pub async fn next_stop(&mut self) -> Signal {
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
