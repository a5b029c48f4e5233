//! A memory cgroup, so that the kernel enforces a peer's limit.
//!
//! Its parent is the test's own cgroup, unless `QUORATE_MIX_CGROUP` names another. Under cgroup v2,
//! only the root and cgroups without processes can give their children a memory limit.

use std::{env, fs, path::PathBuf};

use quorate_tests::skip;

/// A cgroup, which is removed if its process has ended before this is dropped.
pub(super) struct Cgroup(PathBuf);

impl Cgroup {
    /// Limits a process. Returns `None` if this user may not create such a cgroup.
    pub(super) fn limit(pid: u32, bytes: usize) -> Option<Self> {
        let cgroup = Self::create(pid, bytes);
        if cgroup.is_none() {
            skip(
                "cgroup",
                "no memory limit is enforced; run as root, and set QUORATE_MIX_CGROUP",
            );
        }
        cgroup
    }

    fn create(pid: u32, bytes: usize) -> Option<Self> {
        let parent = env::var_os("QUORATE_MIX_CGROUP")
            .map(PathBuf::from)
            .or_else(own)?;
        let is_v2 = parent.join("cgroup.controllers").exists();
        let file = if is_v2 {
            "memory.max"
        } else {
            "memory.limit_in_bytes"
        };
        parent.join("cgroup.procs").metadata().ok()?;
        let cgroup = Self(parent.join(format!("quorate-{pid}")));
        fs::create_dir(&cgroup.0).ok()?;
        fs::write(cgroup.0.join(file), bytes.to_string()).ok()?;
        fs::write(cgroup.0.join("cgroup.procs"), pid.to_string()).ok()?;
        Some(cgroup)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        fs::remove_dir(&self.0).unwrap_or_default();
    }
}

/// Returns the directory of this process's memory cgroup.
fn own() -> Option<PathBuf> {
    let own = fs::read_to_string("/proc/self/cgroup").ok()?;
    let path_after = |marker| Some(own.lines().find_map(|line| line.split_once(marker))?.1);
    Some(PathBuf::from(match path_after(":memory:") {
        Some(path) => format!("/sys/fs/cgroup/memory{path}"),
        None => format!("/sys/fs/cgroup{}", path_after("0::")?),
    }))
}
