//! Write amplification: the bytes that a peer writes to disk per byte of scattered overwrites.
//!
//! The window starts and ends when a checkpoint has just been completed. It therefore has whole
//! checkpoint intervals, however large those are.

use std::fs;

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;

use crate::{http_client::request, keys, programs::QUORATE, servers::Servers};

/// The imports per pass over the keys. The end of a checkpoint is noticed after an import.
const STEPS: u64 = 50;

/// The imports that the window must have: nearly one pass.
const WINDOW: u64 = STEPS * 4 / 5;

/// The passes after which the measurement gives up.
const PASSES: u64 = 5;

/// Measures a single voter that holds `keys` keys.
pub(crate) async fn write_ratio(keys: u64) -> anyhow::Result<f64> {
    let server = Servers::single_voter(&QUORATE.path()?)?;
    keys::load(&server, keys).await?;
    // A checkpoint that the load has started is cheaper than the later ones, and must not count.
    let status = request("GET", "/v1/checkpoint_status", "", "");
    let address = server.quorate_leader().await?;
    let idle = server.poll(address, &status, r#""state":"idle""#).await?;
    let mut latest = serde_json::from_str::<Value>(&idle)?["latest"]["id"].as_u64();
    let (part, mut start) = (keys / STEPS, None);
    for step in 0..PASSES * STEPS {
        keys::overwrite(&server, keys, step * part..(step + 1) * part).await?;
        let now = server.connect(address).await?.json(&status).await?["latest"]["id"].as_u64();
        if std::mem::replace(&mut latest, now) == now {
            continue;
        }
        let written = written_by(&server)?;
        let (first, before) = *start.get_or_insert((step, written));
        if step - first >= WINDOW {
            ensure!(
                written > before,
                "Linux counted no writes; set TMPDIR to a directory on a disk"
            );
            return Ok((written - before) as f64 / ((step - first) * part * keys::BYTES) as f64);
        }
    }
    bail!("the peer wrote too few checkpoints in {PASSES} passes over its keys")
}

fn written_by(server: &Servers) -> anyhow::Result<u64> {
    let counters = fs::read_to_string(server.proc_directories()[0].join("io"))?;
    let bytes = counters
        .lines()
        .find_map(|line| line.strip_prefix("write_bytes: "));
    Ok(bytes
        .context("Linux does not count a process's writes")?
        .parse()?)
}
