//! Console events on Windows. Ctrl-C is SIGINT, and a break, a close or a shutdown is SIGTERM.
//!
//! The console sends an event to all its processes, so none needs forwarding. After a close or a
//! shutdown, Windows ends the process within a few seconds, which an orderly stop fits.
//!
//! The logoff event has no handler: only services get it, and it may be any user's logoff.

use std::{
    io,
    task::{Context, Poll},
};

use tokio::signal::windows as console;

use super::Signal;

impl Signal {
    /// Returns the number of SIGINT or of SIGTERM, the only signals that arrive.
    pub fn number(self) -> i32 {
        if self == Self::Interrupt { 2 } else { 15 }
    }

    /// Does nothing: [`Child::kill_job_object`](crate::platform::process::Child) stops processes.
    pub fn send_to_group(self, _: u32) {}

    /// Does nothing, like [`Self::send_to_group`].
    pub fn send(self, _: u32) {}

    /// Returns false, because a handler does not turn an ignored Ctrl-C back on.
    pub fn is_ignored(self) -> bool {
        false
    }
}

#[derive(Debug)]
pub(super) enum Handler {
    C(console::CtrlC),
    Break(console::CtrlBreak),
    Close(console::CtrlClose),
    Shutdown(console::CtrlShutdown),
}

impl Handler {
    pub(super) fn poll_recv(&mut self, cx: &mut Context<'_>) -> Poll<Option<()>> {
        match self {
            Self::C(it) => it.poll_recv(cx),
            Self::Break(it) => it.poll_recv(cx),
            Self::Close(it) => it.poll_recv(cx),
            Self::Shutdown(it) => it.poll_recv(cx),
        }
    }
}

pub(super) fn listen(kind: Signal) -> io::Result<Vec<Handler>> {
    Ok(match kind {
        Signal::Interrupt => vec![Handler::C(console::ctrl_c()?)],
        Signal::Terminate => vec![
            Handler::Break(console::ctrl_break()?),
            Handler::Close(console::ctrl_close()?),
            Handler::Shutdown(console::ctrl_shutdown()?),
        ],
        _ => Vec::new(),
    })
}

/// Does nothing, because Windows has no SIGHUP.
pub fn disarm_hangup() {}

/// Does nothing, because a process cannot end by a signal.
pub fn raise(_: i32) {}
