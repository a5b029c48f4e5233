//! The duties of PID 1, which a command has as the first process of a container.
//!
//! The kernel discards the signals for which PID 1 has no handler, and makes it the parent of every
//! orphan. A thread therefore reaps orphans, and exits in place of a signal's default action until
//! the command installs handlers of its own. A separate init process would get Ctrl-C together with
//! the command, and could not tell whether to forward it.

use std::{
    io, process,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use crate::{
    base::output,
    platform::signals::{Handlers, Signal},
};

static COMMAND_HANDLES_SIGNALS: AtomicBool = AtomicBool::new(false);

/// Starts the thread if this process is PID 1.
pub fn start(reap_orphans: fn()) {
    if process::id() == 1
        && let Err(error) = spawn(reap_orphans)
    {
        output::say(format_args!(
            "warning: cannot handle signals as PID 1: {error}"
        ));
    }
}

fn spawn(reap_orphans: fn()) -> io::Result<()> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build()?;
    let mut signals = runtime.block_on(async { Handlers::usual(&[]) })?;
    let duties = async move {
        loop {
            let signal = signals.next().await;
            if signal == Signal::Child {
                reap_orphans();
            } else if signal.stops() && !COMMAND_HANDLES_SIGNALS.load(Ordering::SeqCst) {
                process::exit(signal.exit_code().into());
            }
        }
    };
    let thread = thread::Builder::new().name("init".to_owned());
    thread.spawn(move || runtime.block_on(duties)).map(drop)
}

/// Leaves the reaction to signals to the command, which has installed its handlers.
pub(crate) fn leave_signals_to_command() {
    COMMAND_HANDLES_SIGNALS.store(true, Ordering::SeqCst);
}
