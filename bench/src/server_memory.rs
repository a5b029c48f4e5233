//! The memory of `quorate up` processes, relative to the keys and values that they hold.

use std::{fs, path::PathBuf};

use anyhow::Context as _;

use crate::{
    join::SETTLE,
    keys,
    memory::{PEAK, RESIDENT, of_process},
    programs::QUORATE,
    servers::Servers,
};

/// The RSS of the largest of three `quorate up` processes, relative to their keys and values.
#[derive(Debug)]
pub(crate) struct Ratios {
    /// A few seconds after the load.
    pub(crate) idle: f64,
    /// The peak during two passes of scattered overwrites.
    pub(crate) overwrite: f64,
}

/// Measures three peers that hold `keys` keys.
pub(crate) async fn ratios(keys: u64) -> anyhow::Result<Ratios> {
    let servers = Servers::quorate(&QUORATE.path()?)?;
    let largest = |name| {
        anyhow::Ok(
            ratio_of_each(&servers, name, keys)?
                .into_iter()
                .fold(0.0, f64::max),
        )
    };
    keys::load(&servers, keys).await?;
    tokio::time::sleep(SETTLE).await;
    let idle = largest(RESIDENT)?;
    for directory in servers.proc_directories() {
        fs::write(directory.join("clear_refs"), "5").context("cannot reset the peak RSS")?;
    }
    for pass in 0..2 {
        keys::overwrite(&servers, keys, pass * keys..(pass + 1) * keys).await?;
    }
    let overwrite = largest(PEAK)?;
    Ok(Ratios { idle, overwrite })
}

/// Returns each server's [`RESIDENT`] or [`PEAK`] memory, relative to `keys` keys and their values.
pub(crate) fn ratio_of_each(servers: &Servers, name: &str, keys: u64) -> anyhow::Result<Vec<f64>> {
    let ratio =
        |directory: &PathBuf| Ok(of_process(directory, name)? / (keys * keys::BYTES) as f64);
    servers.proc_directories().iter().map(ratio).collect()
}
