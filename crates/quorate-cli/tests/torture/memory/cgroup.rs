//! A memory cgroup inside that of the test, so that the kernel enforces a peer's limit.

use std::{fs, path::PathBuf};

/// A cgroup, which is removed if its process has ended before this is dropped.
pub(super) struct Cgroup(PathBuf);

impl Cgroup {
    /// Limits a process. Returns `None` if this user may not create such a cgroup.
    pub(super) fn limit(pid: u32, bytes: usize) -> Option<Self> {
        let own = fs::read_to_string("/proc/self/cgroup").ok()?;
        let path_after = |marker| Some(own.lines().find_map(|line| line.split_once(marker))?.1);
        let (parent, file) = match path_after(":memory:") {
            Some(path) => (
                format!("/sys/fs/cgroup/memory{path}"),
                "memory.limit_in_bytes",
            ),
            None => (
                format!("/sys/fs/cgroup{}", path_after("0::")?),
                "memory.max",
            ),
        };
        let parent = PathBuf::from(parent);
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
