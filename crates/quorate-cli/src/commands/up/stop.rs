//! Handlers for the signals that stop a peer.

use std::io;

use crate::{
    outcome::{Code, Failure},
    output,
};

/// The signals that ask a process to end.
#[derive(Debug)]
pub(crate) struct Signals {
    #[cfg(unix)]
    interrupt: tokio::signal::unix::Signal,
    #[cfg(unix)]
    terminate: tokio::signal::unix::Signal,
    #[cfg(unix)]
    hangup: Option<tokio::signal::unix::Signal>,
    /// True if a signal cut a wait short, and [`Self::asked`] has not reported it yet.
    is_pending: bool,
}

impl Signals {
    /// Takes the signals over from the system, which would end the process.
    ///
    /// From then on a blocked write would keep the process alive, so stderr moves to a thread.
    pub(crate) fn install() -> Result<Self, Failure> {
        let installed = output::background::start().and_then(|()| Self::try_install());
        crate::process::init::leave_signals_to_command();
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
        use tokio::signal::unix::{SignalKind, signal};
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: None,
            is_pending: false,
        })
    }

    /// Also takes SIGHUP, which a closed terminal sends, as a request to end.
    #[cfg(target_os = "linux")]
    pub(crate) fn include_hangup(&mut self) {
        use tokio::signal::unix::{SignalKind, signal};
        self.hangup = signal(SignalKind::hangup()).ok();
    }

    #[cfg(not(unix))]
    fn try_install() -> io::Result<Self> {
        Ok(Self { is_pending: false })
    }

    /// Waits for `work`, or until a signal arrives, which the next [`Self::asked`] then reports.
    pub(crate) async fn interruptible(&mut self, work: impl Future) {
        tokio::select! {
            _ = work => {}
            () = self.asked() => self.is_pending = true,
        }
    }

    /// Waits until the process is asked to end; each time once.
    pub(crate) async fn asked(&mut self) {
        if std::mem::take(&mut self.is_pending) {
            return;
        }
        #[cfg(unix)]
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            Some(()) = async { self.hangup.as_mut()?.recv().await } => {}
        }
        #[cfg(not(unix))]
        if tokio::signal::ctrl_c().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
