//! Emulates one machine per member on two cores, through real-time priorities. This needs root.
//!
//! Each follower gets a core, and the leader may use both. A joiner gets the time that is left. The
//! members still compete a little.

use std::{fs, path::Path, process::Command};

use anyhow::ensure;

/// The threads of a Quorate peer on which a write waits, apart from its main thread.
const LOG_THREAD: &str = "quorate-disk";

/// Returns true if this process may set real-time priorities, and says so if it may not.
pub(crate) fn can_emulate() -> bool {
    let can = run("chrt", &["--fifo", "1", "true"]).is_ok();
    if !can {
        eprintln!("note: real-time priorities need root, so the rows of a join are left out");
    }
    can
}

/// Gives the calling thread a priority above all servers, if that is allowed.
pub(crate) fn raise_this_thread() {
    let path = fs::read_link("/proc/thread-self").unwrap_or_default();
    let id = path.file_name().unwrap_or_default().to_string_lossy();
    drop(run("chrt", &["--fifo", "--pid", "10", &id]));
}

/// Confines the process whose directory in `/proc` is `process` to `cores`, and raises the threads
/// on which a write waits. Those of etcd cannot be told apart, so all of them are raised.
pub(crate) fn place(process: &Path, cores: &str, priority: &str) -> anyhow::Result<()> {
    for thread in fs::read_dir(process.join("task"))? {
        let (id, path) = thread.map(|thread| (thread.file_name(), thread.path()))?;
        let name = fs::read_to_string(path.join("comm")).unwrap_or_default();
        let is_main = process.file_name() == Some(&id);
        let id = id.to_string_lossy();
        // A thread may have ended meanwhile.
        drop(run("taskset", &["--cpu-list", "--pid", cores, &id]));
        if is_main || [LOG_THREAD, "etcd"].contains(&name.trim()) {
            run(
                "chrt",
                &["--fifo", "--reset-on-fork", "--pid", priority, &id],
            )?;
        }
    }
    Ok(())
}

fn run(program: &str, arguments: &[&str]) -> anyhow::Result<()> {
    let output = Command::new(program).args(arguments).output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} has failed: {error}");
    Ok(())
}
