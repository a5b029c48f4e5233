//! Signals, and the console events that stand for them on Windows.

use std::{io, task::Poll};

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
use unix as system;
#[cfg(windows)]
use windows as system;

pub use system::{disarm_hangup, raise};

/// A signal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Signal {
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
    pub fn stops(self) -> bool {
        matches!(
            self,
            Self::Hangup | Self::Interrupt | Self::Quit | Self::Terminate
        )
    }

    /// Returns the code that a shell reports for a process that this signal has ended.
    pub fn exit_code(self) -> u8 {
        u8::try_from(128 + self.number()).unwrap_or(1)
    }
}

/// The handlers of the signals that this process receives.
#[derive(Debug)]
pub struct Handlers(Vec<(Signal, system::Handler)>);

impl Handlers {
    /// Installs handlers for exactly these signals.
    pub fn only(kinds: impl Iterator<Item = Signal>) -> io::Result<Self> {
        let mut handlers = Vec::new();
        for kind in kinds {
            handlers.extend(system::listen(kind)?.into_iter().map(|it| (kind, it)));
        }
        Ok(Self(handlers))
    }

    /// Installs the usual handlers, and those for `additional` signals.
    pub fn usual(additional: &[Signal]) -> io::Result<Self> {
        use Signal::{Child, Hangup, Interrupt, Quit, Terminate, User1, User2};
        // A handler would undo `nohup`, also for the command.
        let usual = [Hangup, Interrupt, Quit, Terminate, User1, User2].into_iter();
        let usual = usual.filter(|it| !it.is_ignored());
        Self::only(additional.iter().copied().chain(usual).chain([Child]))
    }

    /// Waits for the next signal. Cancel-safe.
    pub async fn next(&mut self) -> Signal {
        let first_ready = std::future::poll_fn(|cx| {
            let mut handlers = self.0.iter_mut();
            let ready =
                handlers.find_map(|(kind, it)| it.poll_recv(cx).is_ready().then_some(*kind));
            ready.map_or(Poll::Pending, Poll::Ready)
        });
        first_ready.await
    }
}
