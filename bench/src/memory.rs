//! What a cluster costs in memory.

use std::{fs, path::Path};

use anyhow::Context as _;

use crate::{catch_up, cluster, process};

/// The hidden argument that makes this program measure itself.
pub(crate) const ARGUMENT: &str = "measure-memory";

/// Measures by how much a process grows when four of its peers hold 1,000,000 entries of 100 bytes
/// each, in MB; in a process of its own, because the allocator keeps what other rows have freed.
pub(crate) fn growth_mb() -> anyhow::Result<f64> {
    process::number_from(process::this()?.arg(format!("--{ARGUMENT}")))
}

/// Is that process: loads three peers, lets a fourth catch up, and returns the growth in MB.
pub(crate) async fn measure_here() -> anyhow::Result<f64> {
    let before = of_this_process(RESIDENT)?;
    let mut cluster = cluster::start_with_short_log().await?;
    cluster::load(&cluster, 1_000_000).await?;
    catch_up::add_peer(&mut cluster).await?;
    let grown = of_this_process(RESIDENT)? - before;
    cluster.close().await;
    Ok(grown / 1e6)
}

/// What Linux calls how much of a process is in memory now.
pub(crate) const RESIDENT: &str = "VmRSS:";

/// What it calls how much has been there at most.
pub(crate) const PEAK: &str = "VmHWM:";

/// Returns how much of this process is in memory, as Linux counts it by this name, in bytes.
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
