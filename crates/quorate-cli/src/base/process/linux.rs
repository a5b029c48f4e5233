//! The process facilities that only Linux has: `/proc`, subreapers and parent-death signals.
//!
//! Other systems have no `/proc`, so no descendant is found there and only the command itself is
//! stopped.

use std::{ffi::OsString, fs, io, path::Path};

#[cfg(target_os = "linux")]
use super::signals::Signal;

/// A process's id and start time. The id alone may be reused.
pub(crate) type Identity = (u32, u64);

/// The fields of `/proc/PID/stat` that are needed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Stat {
    id: u32,
    started: u64,
    is_zombie: bool,
    parent: u32,
    /// Whether the process's group is the foreground group of its terminal.
    is_in_foreground: bool,
}

impl Stat {
    fn read(process: &str) -> Option<Self> {
        let bytes = fs::read(format!("/proc/{process}/stat")).ok()?;
        Self::parse(&String::from_utf8_lossy(&bytes))
    }

    fn parse(text: &str) -> Option<Self> {
        // The program's name stands in parentheses and may contain any character.
        let fields: Vec<&str> = text.rsplit_once(") ")?.1.split(' ').collect();
        let [state, parent, group, _session, _terminal, foreground, ..] = fields[..] else {
            return None;
        };
        Some(Self {
            id: text.split_once(' ')?.0.parse().ok()?,
            started: fields.get(19)?.parse().ok()?,
            is_zombie: state == "Z",
            parent: parent.parse().ok()?,
            is_in_foreground: group == foreground,
        })
    }
}

/// Returns no process if `/proc` is that of another PID namespace, whose ids mean other processes.
fn all() -> Vec<Stat> {
    if Stat::read("self").is_none_or(|it| it.id != std::process::id()) {
        return Vec::new();
    }
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let processes = names.filter(|name| name.parse::<u32>().is_ok());
    processes.filter_map(|name| Stat::read(&name)).collect()
}

fn tree(except: &[Identity]) -> Vec<Identity> {
    let mut others = all();
    others.retain(|it| !except.contains(&(it.id, it.started)));
    let (mut parents, mut found) = (vec![std::process::id()], Vec::new());
    while let Some(parent) = parents.pop() {
        for child in others.extract_if(.., |it| it.parent == parent) {
            parents.push(child.id);
            found.push((child.id, child.started));
        }
    }
    found
}

/// Returns the descendants of this process, parents first, without `except` and their descendants.
/// Zombies are included, because a process shows as one while its other threads still run.
pub(crate) fn descendants(except: &[Identity]) -> Vec<u32> {
    tree(except).into_iter().map(|(id, _)| id).collect()
}

/// Returns the present descendants, for a later call of [`descendants`] to leave out.
pub(crate) fn identify_descendants() -> Vec<Identity> {
    tree(&[])
}

/// Returns a path that starts this program, even after an upgrade has replaced its file.
pub(super) fn own_program() -> Option<&'static Path> {
    Some(Path::new("/proc/self/exe")).filter(|it| cfg!(target_os = "linux") && it.exists())
}

/// Makes this process the parent of descendants whose parent ends, so that they are still found.
pub(crate) fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    rustix::process::set_child_subreaper(Some(rustix::process::getpid())).unwrap_or_default();
}

/// Returns the children that have ended and are not reaped yet.
pub(super) fn zombie_children() -> Vec<u32> {
    let is_wanted = |it: &Stat| it.is_zombie && it.parent == std::process::id();
    all()
        .into_iter()
        .filter(is_wanted)
        .map(|it| it.id)
        .collect()
}

/// Sends a signal to this process, which leaves no core dump.
pub(super) fn raise(signal: i32) {
    #[cfg(target_os = "linux")]
    if let Some(signal) = rustix::process::Signal::from_named_raw(signal) {
        use rustix::process::{DumpableBehavior, getpid, kill_process, set_dumpable_behavior};
        set_dumpable_behavior(DumpableBehavior::NotDumpable).unwrap_or_default();
        // The standard library's stack overflow handler swallows the first SIGSEGV or SIGBUS.
        for _ in 0..2 {
            kill_process(getpid(), signal).unwrap_or_default();
        }
    }
}

/// Asks for `signal` when `parent` ends. Fails if it has ended already.
#[cfg(target_os = "linux")]
pub(super) fn signal_at_death_of(parent: u32, signal: Signal) -> io::Result<()> {
    rustix::process::set_parent_process_death_signal(Some(signal.raw()))?;
    match std::os::unix::process::parent_id() == parent {
        true => Ok(()),
        false => Err(io::Error::other("the parent process has ended")),
    }
}

/// Returns true if the keys of a terminal send signals to this process.
pub(crate) fn is_in_foreground() -> bool {
    Stat::read("self").is_some_and(|it| it.is_in_foreground)
}

/// Returns true if this process ignores the signal with this number.
pub(crate) fn ignores(signal: i32) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
    mask.is_some_and(|mask| (mask >> (signal - 1)) & 1 == 1)
}

/// Names this process for people on other machines.
pub(crate) fn describe_self() -> String {
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let text = format!("{} pid {}", host.trim(), std::process::id());
    text.trim_start().to_owned()
}

/// Replaces this process with `command`, which gets SIGTERM when `parent` ends.
#[cfg(target_os = "linux")]
pub(crate) fn exec_as_child_of(parent: u32, command: &[OsString]) -> io::Error {
    use std::os::unix::process::CommandExt as _;

    if let Err(error) = signal_at_death_of(parent, Signal::Terminate) {
        return error;
    }
    std::process::Command::new(&command[0])
        .args(&command[1..])
        .exec()
}

/// Fails, because only Linux has a parent-death signal.
#[cfg(not(target_os = "linux"))]
pub(crate) fn exec_as_child_of(_: u32, _: &[OsString]) -> io::Error {
    io::ErrorKind::Unsupported.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_name_cannot_shift_the_fields() {
        let text = "12 (a) Z 1 (b) S 7 9 9 34816 9 4194304 0 0 0 0 0 0 0 0 20 0 1 0 555 0";
        let stat = Stat::parse(text).unwrap();
        assert_eq!((stat.id, stat.parent, stat.started), (12, 7, 555));
        assert!(!stat.is_zombie && stat.is_in_foreground);
    }
}
