//! Compares the current `quorate` command with another one.
//!
//! Each command has a cluster of its own, and the rounds alternate between the clusters. Keys are
//! loaded with PUTs, which every release has, so the figures can differ from those of a full run.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use serde_json::json;

use crate::{
    deadline,
    join::{self, SETTLE},
    keys, memory, process,
    programs::QUORATE,
    requests, restart,
    sample::median,
    server_memory,
    servers::Servers,
    table::{number, round},
};

/// The hidden argument that makes this program run the comparison in its own process.
pub(crate) const ARGUMENT: &str = "compare-with";

const DEADLINE: Duration = Duration::from_mins(20);
const KEYS: u64 = 1_000_000;
const HTTP_KEYS: u64 = 10_000;

/// The first rows of [`measure_here`]. Those of the requests follow.
const ROWS: [&str; 3] = ["memory.idle_ratio", "join.1m_ms", "restart.process_1m_ms"];

/// Measures both commands, and prints their medians and the ratio of current to `other`.
pub(crate) fn print(other: &Path, json: bool) -> anyhow::Result<()> {
    let mut command = process::this()?;
    command
        .arg(format!("--{ARGUMENT}"))
        .arg(std::path::absolute(other)?);
    command.env(QUORATE.variable, QUORATE.path()?);
    let values = deadline::values_from(&mut command, DEADLINE)?;
    if !json {
        println!(
            "{:<24} {:>12} {:>12} {:>16}",
            "row", "other", "current", "current / other"
        );
    }
    let rows = ROWS.into_iter().chain(requests::paired_rows());
    for (row, &[other, current]) in rows.zip(values.as_chunks().0) {
        let ratio = current / other;
        if json {
            let [other, current, ratio] = [other, current, ratio].map(round);
            println!(
                "{}",
                json!({"row": row, "other": other, "current": current, "ratio": ratio})
            );
        } else {
            let (other, current) = (number(other), number(current));
            println!("{row:<24} {other:>12} {current:>12} {ratio:>16.2}");
        }
    }
    Ok(())
}

/// Returns two medians for each row: that of `other`, and that of the current command.
pub(crate) async fn measure_here(other: PathBuf) -> anyhow::Result<Vec<f64>> {
    let programs = [other, QUORATE.path()?];
    let mut rounds = memory_and_join(&programs).await?;
    rounds.extend(restarts(&programs).await?);
    let rates = requests::paired_per_s(programs.into(), HTTP_KEYS).await?;
    Ok(rounds.into_iter().map(median).chain(rates).collect())
}

/// The values of one command in one row.
type Rounds = Vec<f64>;

async fn loaded(servers: Servers) -> anyhow::Result<Servers> {
    keys::put_each(&servers, KEYS).await?;
    tokio::time::sleep(SETTLE).await;
    Ok(servers)
}

/// Memory has one value per peer instead of one per round.
async fn memory_and_join(programs: &[PathBuf; 2]) -> anyhow::Result<Vec<Rounds>> {
    let (mut clusters, mut rounds) = (Vec::new(), Vec::new());
    for program in programs {
        let servers = loaded(Servers::quorate(program)?).await?;
        rounds.push(server_memory::ratio_of_each(
            &servers,
            memory::RESIDENT,
            KEYS,
        )?);
        clusters.push(servers);
    }
    let mut took = [Vec::new(), Vec::new()];
    for _ in 0..join::ROUNDS {
        for (servers, took) in clusters.iter_mut().zip(&mut took) {
            took.push(join::round(servers, KEYS).await?);
        }
    }
    rounds.extend(took);
    Ok(rounds)
}

async fn restarts(programs: &[PathBuf; 2]) -> anyhow::Result<[Rounds; 2]> {
    let (mut servers, mut took) = (Vec::new(), [Vec::new(), Vec::new()]);
    for program in programs {
        servers.push(loaded(Servers::single_voter(program)?).await?);
    }
    for _ in 0..join::ROUNDS {
        for (server, took) in servers.iter_mut().zip(&mut took) {
            took.push(restart::round(server, KEYS).await?);
        }
    }
    Ok(took)
}
