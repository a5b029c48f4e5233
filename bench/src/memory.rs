//! Reads the memory of a process from `/proc`.

use std::{fs, path::Path};

use anyhow::Context as _;

/// The field of the present RSS.
pub(crate) const RESIDENT: &str = "VmRSS:";

/// The field of the peak RSS.
pub(crate) const PEAK: &str = "VmHWM:";

/// Returns the field `name` of this process, in bytes.
pub(crate) fn of_this_process(name: &str) -> anyhow::Result<f64> {
    of_process(Path::new("/proc/self"), name)
}

pub(crate) fn of_process(directory: &Path, name: &str) -> anyhow::Result<f64> {
    let status =
        fs::read_to_string(directory.join("status")).context("memory is measured on Linux only")?;
    let kib: f64 = status
        .lines()
        .find_map(|line| line.strip_prefix(name))
        .and_then(|rest| rest.trim().strip_suffix(" kB"))
        .context("the kernel does not say how much is in memory")?
        .trim()
        .parse()?;
    Ok(kib * 1_024.0)
}
