//! Signals and child processes.
//!
//! Everything that only Linux offers is in [`linux`], which does nothing on other systems.

pub(crate) mod init;
pub(crate) mod linux;
pub(crate) mod signals;
pub(crate) mod supervisor;

use std::{
    collections::BTreeSet,
    io,
    process::ExitStatus,
    sync::{Mutex, MutexGuard, PoisonError},
};

use tokio::process::Command;

/// The ids of all values of [`Child`], whose exit status [`reap_orphans`] must not take.
static AWAITED: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());

/// A child process whose exit status is left to its owner.
#[derive(Debug)]
pub(crate) struct Child {
    pub(crate) process: tokio::process::Child,
    id: u32,
}

impl Child {
    pub(crate) fn spawn(command: &mut Command) -> io::Result<Self> {
        // The lock is taken first, because the child may end before `spawn` returns.
        let mut awaited = awaited();
        let process = command.spawn()?;
        let id = process.id().expect("the child was not awaited yet");
        awaited.insert(id);
        Ok(Self { process, id })
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        awaited().remove(&self.id);
    }
}

/// Reaps the adopted and inherited children that have ended.
pub(crate) fn reap_orphans() {
    #[cfg(unix)]
    for zombie in linux::zombie_children() {
        use rustix::process::{Pid, WaitOptions, waitpid};
        let awaited = awaited();
        if !awaited.contains(&zombie) {
            waitpid(Pid::from_raw(zombie.cast_signed()), WaitOptions::NOHANG).unwrap_or_default();
        }
    }
}

/// Returns the number of the signal that ended a process.
pub(crate) fn fatal_signal(status: ExitStatus) -> Option<i32> {
    #[cfg(unix)]
    return std::os::unix::process::ExitStatusExt::signal(&status);
    #[cfg(not(unix))]
    None
}

/// Returns the exit code as a shell reports it.
pub(crate) fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or(fatal_signal(status).map(|it| 128 + it));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
}

fn awaited() -> MutexGuard<'static, BTreeSet<u32>> {
    AWAITED.lock().unwrap_or_else(PoisonError::into_inner)
}
