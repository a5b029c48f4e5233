//! How long a fourth process with a data directory takes to join three, beside an etcd learner.
//!
//! The time runs from the start of the process to its first local read of the key that was written
//! last. The process leaves the cluster after each round.

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::{Value, json};

use crate::{
    cluster, etcd,
    http_client::{JSON, request},
    keys,
    programs::QUORATE,
    sample::{median, millis},
    servers::{Servers, free_addresses},
};

pub(crate) const ROUNDS: usize = 3;

/// The most rounds of etcd.
const ETCD_ROUNDS: usize = 10;

/// The pause after a load, in which followers catch up and checkpoints end.
pub(crate) const SETTLE: Duration = Duration::from_secs(5);

/// The load has few entries, so etcd's default count would keep its whole log for a learner to
/// replay. etcd retains 5,000 entries before a snapshot, so the load must have more than 6,000.
pub(crate) const ETCD_OPTIONS: [&str; 2] =
    ["--snapshot-count=1000", "--quota-backend-bytes=8589934592"];

/// Returns the median of Quorate's rounds, in milliseconds.
pub(crate) async fn quorate_ms(keys: u64) -> anyhow::Result<f64> {
    let (mut servers, mut took) = (Servers::quorate(&QUORATE.path()?)?, Vec::new());
    keys::load(&servers, keys).await?;
    tokio::time::sleep(SETTLE).await;
    for _ in 0..ROUNDS {
        took.push(round(&mut servers, keys).await?);
    }
    Ok(median(took))
}

/// Lets one peer join three that hold `keys` keys. Returns its time in milliseconds.
pub(crate) async fn round(servers: &mut Servers, keys: u64) -> anyhow::Result<f64> {
    let ([address], value) = (free_addresses()?, cluster::value(keys - 1));
    let began = Instant::now();
    servers.add_peer(address, &["--form=join"])?;
    servers
        .poll(address, &keys::read_last(keys, "local"), &value)
        .await?;
    let took = millis(began.elapsed());
    servers
        .poll(address, &keys::read_last(keys, "linearizable"), &value)
        .await?;
    servers
        .poll(address, &request("POST", "/v1/leave", JSON, "{}"), "")
        .await?;
    servers.remove_newest()?;
    Ok(took)
}

/// Returns etcd's best round in milliseconds, or `None` if etcd is not installed.
///
/// A learner often misses the result of its first proposal, and serves nothing until it has
/// repeated it after 7 s. The rounds go on until one is free of that delay.
pub(crate) async fn etcd_ms(keys: u64) -> anyhow::Result<Option<f64>> {
    if !etcd::is_installed() {
        return Ok(None);
    }
    let (mut servers, voters) = etcd::start(&ETCD_OPTIONS)?;
    etcd::load(&servers, keys).await?;
    tokio::time::sleep(SETTLE).await;
    let (mut best, mut all_delayed) = (f64::MAX, true);
    for round in 1..=ETCD_ROUNDS {
        let (took, log) = etcd_round(&mut servers, &voters, keys).await?;
        best = best.min(took);
        eprintln!("note: etcd's learner took {took:.0} ms");
        // The first text is that of etcd 3.4.
        all_delayed &= log.contains("publish error") || log.contains("failed to publish");
        if round >= ROUNDS && !all_delayed {
            return Ok(Some(best));
        }
    }
    eprintln!("note: etcd's learner repeated its first proposal after 7 s in every round");
    Ok(Some(best))
}

/// Returns the learner's time in milliseconds, and its log.
pub(crate) async fn etcd_round(
    servers: &mut Servers,
    voters: &str,
    keys: u64,
) -> anyhow::Result<(f64, String)> {
    let (leader, [client, peer]) = (etcd::leader(servers).await?, free_addresses()?);
    let add = json!({"peerURLs": [format!("http://{peer}")], "isLearner": true});
    let add = etcd::post("/v3/cluster/member/add", &add);
    let added: Value = serde_json::from_str(&servers.poll(leader, &add, "").await?)?;

    let learner = etcd::Member { client, peer };
    let cluster = format!("{voters},{}", learner.entry());
    let options = [&ETCD_OPTIONS[..], &["--initial-cluster-state=existing"]].concat();
    let read = json!({"key": etcd::base64(&keys::key(keys - 1)), "serializable": true});
    let began = Instant::now();
    learner.start(servers, &cluster, &options)?;
    servers
        .poll(client, &etcd::post("/v3/kv/range", &read), r#""kvs""#)
        .await?;
    let took = millis(began.elapsed());

    let log = servers.remove_newest()?;
    ensure!(
        log.contains("applying snapshot"),
        "the learner replayed the log instead of restoring a snapshot"
    );
    let remove = etcd::post(
        "/v3/cluster/member/remove",
        &json!({"ID": added["member"]["ID"]}),
    );
    servers.poll(leader, &remove, "").await?;
    Ok((took, log))
}
