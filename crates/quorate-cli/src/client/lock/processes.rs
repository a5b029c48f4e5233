//! This process and its descendants, as Linux shows them in `/proc`.
//!
//! Other systems have no `/proc`, so no descendant is found there and only the command itself is
//! stopped.

use std::{ffi::OsString, fs, io};

/// The fields of `/proc/PID/stat` that are needed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Stat {
    id: u32,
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
            is_zombie: state == "Z",
            parent: parent.parse().ok()?,
            is_in_foreground: group == foreground,
        })
    }
}

fn all() -> Vec<Stat> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let processes = names.filter(|name| name.parse::<u32>().is_ok());
    processes.filter_map(|name| Stat::read(&name)).collect()
}

/// Returns the running descendants of this process, parents first.
pub(super) fn descendants() -> Vec<u32> {
    let mut others = all();
    let (mut parents, mut running) = (vec![std::process::id()], Vec::new());
    while let Some(parent) = parents.pop() {
        for child in others.extract_if(.., |it| it.parent == parent) {
            parents.push(child.id);
            running.extend((!child.is_zombie).then_some(child.id));
        }
    }
    running
}

/// Makes this process the parent of descendants whose parent ends, so that they are still found.
pub(super) fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    rustix::process::set_child_subreaper(Some(rustix::process::getpid())).unwrap_or_default();
}

/// Collects the adopted processes that have ended. The runtime collects `command`.
pub(super) fn reap_orphans(command: Option<u32>) {
    let is_orphan = |it: &Stat| it.parent == std::process::id() && Some(it.id) != command;
    #[cfg(unix)]
    for orphan in all().into_iter().filter(|it| it.is_zombie && is_orphan(it)) {
        use rustix::process::{Pid, WaitOptions, waitpid};
        waitpid(Pid::from_raw(orphan.id.cast_signed()), WaitOptions::NOHANG).unwrap_or_default();
    }
}

/// Returns true if the keys of a terminal send signals to this process.
pub(super) fn is_in_foreground() -> bool {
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
pub(super) fn describe_self() -> String {
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let text = format!("{} pid {}", host.trim(), std::process::id());
    text.trim_start().to_owned()
}

/// Replaces this process with `command`, which gets SIGTERM when `parent` ends.
#[cfg(target_os = "linux")]
pub(super) fn exec_as_child_of(parent: u32, command: &[OsString]) -> io::Error {
    use std::os::unix::process::{CommandExt as _, parent_id};

    use rustix::process::{Signal, set_parent_process_death_signal};

    if let Err(error) = set_parent_process_death_signal(Some(Signal::TERM)) {
        return error.into();
    }
    if parent_id() != parent {
        return io::Error::other("the holder of the lock has ended");
    }
    std::process::Command::new(&command[0])
        .args(&command[1..])
        .exec()
}

/// Fails, because only Linux has a parent-death signal.
#[cfg(not(target_os = "linux"))]
pub(super) fn exec_as_child_of(_: u32, _: &[OsString]) -> io::Error {
    io::ErrorKind::Unsupported.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_name_cannot_shift_the_fields() {
        let stat = Stat::parse("12 (a) Z 1 (b) S 7 9 9 34816 9 4194304").unwrap();
        assert_eq!((stat.id, stat.parent), (12, 7));
        assert!(!stat.is_zombie && stat.is_in_foreground);
    }
}
