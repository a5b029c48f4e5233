//! Child processes: finding a program, starting it, and its exit status.

#[cfg(windows)]
mod job_object;
#[cfg(target_os = "linux")]
mod linux;
#[cfg(all(unix, any(test, not(target_os = "linux"))))]
mod ps;
pub(crate) mod tree;

use std::{
    collections::BTreeSet,
    ffi::{OsStr, OsString},
    io,
    process::ExitStatus,
    sync::{Mutex, MutexGuard, PoisonError},
};

use tokio::process::Command;

/// A command line that runs `COMMAND` in the system's shell.
pub(crate) const SHELL: &str = match cfg!(windows) {
    true => "cmd /c \"COMMAND\"",
    false => "sh -c 'COMMAND'",
};

/// The ids of all values of [`Child`], whose exit status [`reap_orphans`] must not take.
static AWAITED: Mutex<BTreeSet<u32>> = Mutex::new(BTreeSet::new());

/// A child process whose exit status is left to its owner.
#[derive(Debug)]
pub(crate) struct Child {
    pub(crate) process: tokio::process::Child,
    id: u32,
    #[cfg(windows)]
    job: Option<job_object::JobObject>,
}

impl Child {
    pub(crate) fn spawn(command: &mut Command) -> io::Result<Self> {
        // The lock is taken first, because the child may end before `spawn` returns.
        let mut awaited = awaited();
        #[cfg(windows)]
        let job = job_object::JobObject::new()?;
        let process = command.spawn()?;
        let id = process.id().expect("the child was not awaited yet");
        #[cfg(windows)]
        let process = job.add(process)?;
        awaited.insert(id);
        Ok(Self {
            process,
            id,
            #[cfg(windows)]
            job: Some(job),
        })
    }

    /// Kills the child and all its descendants on Windows, which has no signal that could ask them
    /// to end. Does nothing on Unix.
    pub(crate) fn kill_job_object(&mut self) {
        #[cfg(windows)]
        drop(self.job.take());
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        // As on Unix, a background process survives a command that has ended by itself.
        #[cfg(windows)]
        if let (None, Some(job)) = (self.process.id(), self.job.take()) {
            job.release();
        }
        awaited().remove(&self.id);
    }
}

/// Prepares the command `words`, which is not empty.
pub(crate) fn command(words: &[OsString]) -> Command {
    let program = &words[0];
    // The standard library tries only `.exe`, and would miss a script such as `npm.cmd`.
    #[cfg(windows)]
    let program = which::which(program).unwrap_or_else(|_| program.into());
    let mut command = Command::new(program);
    // Unlike other programs, `cmd` does not undo the escaping of quotes in an argument.
    #[cfg(windows)]
    if let [shell, option, line] = words
        && (shell.eq_ignore_ascii_case("cmd") || shell.eq_ignore_ascii_case("cmd.exe"))
        && option.eq_ignore_ascii_case("/c")
    {
        command.raw_arg(format!("/s /c \"{}\"", line.display()));
        return command;
    }
    command.args(&words[1..]);
    command
}

/// Starts the command in a process group of its own, which Ctrl-C does not reach.
pub(crate) fn lead_group(command: &mut Command) {
    #[cfg(unix)]
    command.process_group(0);
    #[cfg(windows)]
    {
        const CREATE_NEW_PROCESS_GROUP: u32 = 0x200;
        command.creation_flags(CREATE_NEW_PROCESS_GROUP);
    }
}

/// Returns false if `program` is known not to name an executable file.
#[cfg(unix)]
pub(crate) fn is_runnable(program: &OsStr) -> bool {
    use std::{env, path::Path};

    use rustix::fs::{Access, access};
    let is_executable = |path: &Path| path.is_file() && access(path, Access::EXEC_OK).is_ok();
    let path = Path::new(program);
    match env::var_os("PATH") {
        _ if path.components().count() > 1 => is_executable(path),
        Some(all) => env::split_paths(&all).any(|it| is_executable(&it.join(path))),
        None => true,
    }
}

/// Returns false if `program` is known not to name an executable file.
#[cfg(windows)]
pub(crate) fn is_runnable(program: &OsStr) -> bool {
    which::which(program).is_ok()
}

/// Reaps the adopted and inherited children that have ended. Only Linux lets a process adopt any.
pub(crate) fn reap_orphans() {
    #[cfg(target_os = "linux")]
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
    #[cfg(windows)]
    {
        const STATUS_CONTROL_C_EXIT: i32 = 0xc000_013a_u32.cast_signed();
        let is_interrupt = status.code() == Some(STATUS_CONTROL_C_EXIT);
        is_interrupt.then(|| super::signals::Signal::Interrupt.number())
    }
}

/// Returns the exit code as a shell reports it.
pub(crate) fn exit_code(status: ExitStatus) -> u8 {
    let code = fatal_signal(status).map(|it| 128 + it).or(status.code());
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
}

fn awaited() -> MutexGuard<'static, BTreeSet<u32>> {
    AWAITED.lock().unwrap_or_else(PoisonError::into_inner)
}
