//! The keys of the rows with server processes, and the ways to write many of them quickly.

use std::{
    io::{BufWriter, Write as _},
    net::SocketAddr,
    ops::Range,
    time::{Duration, Instant},
};

use anyhow::ensure;
use data_encoding::BASE64;
use futures::future::try_join_all;

use crate::{cluster, http_client::request, programs::QUORATE, servers::Servers};

/// The bytes of one key and its value.
pub(crate) const BYTES: u64 = 12 + cluster::ENTRY as u64;

/// The keys of one `quorate import`, which limits its file to 170 MB.
const FILE_KEYS: u64 = 1_000_000;

/// Coprime to every power of ten, so that a pass of overwrites reaches each key once.
const STRIDE: u64 = 6_180_339;

/// Returns the key with this number, which must be below 100,000,000.
pub(crate) fn key(number: u64) -> String {
    format!("key-{number:08}")
}

/// Returns the key of the `nth` overwrite of `keys` keys, a power of ten.
pub(crate) fn scattered(nth: u64, keys: u64) -> u64 {
    nth * STRIDE % keys
}

/// Encodes Quorate's read of the last of `keys` keys.
pub(crate) fn read_last(keys: u64, consistency: &str) -> Vec<u8> {
    let path = format!("/v1/kv/{}?consistency={consistency}", key(keys - 1));
    request("GET", &path, "", "")
}

/// Measures how many keys per second `quorate import` writes to three peers.
pub(crate) async fn import_per_s(keys: u64) -> anyhow::Result<f64> {
    let servers = Servers::quorate(&QUORATE.path()?)?;
    Ok(keys as f64 / load(&servers, keys).await?.as_secs_f64())
}

/// Imports `keys` keys in ascending order. Returns the time that `quorate import` took.
pub(crate) async fn load(servers: &Servers, keys: u64) -> anyhow::Result<Duration> {
    let mut took = Duration::ZERO;
    for first in (0..keys).step_by(FILE_KEYS as usize) {
        let numbers = first..keys.min(first + FILE_KEYS);
        took += import(servers, numbers.map(|number| (number, number))).await?;
    }
    Ok(took)
}

/// Imports a part of an endless sequence of overwrites of `keys` keys, a power of ten.
///
/// Consecutive overwrites have distant keys, and each has a new value.
pub(crate) async fn overwrite(
    servers: &Servers,
    keys: u64,
    part: Range<u64>,
) -> anyhow::Result<()> {
    import(servers, part.map(|nth| (scattered(nth, keys), keys + nth))).await?;
    Ok(())
}

/// Imports the keys and values with these numbers through the leader. Returns the command's time.
async fn import(
    servers: &Servers,
    entries: impl Iterator<Item = (u64, u64)>,
) -> anyhow::Result<Duration> {
    let mut file = BufWriter::new(tempfile::NamedTempFile::new()?);
    for (number, value) in entries {
        let (key, value) = (key(number), BASE64.encode(cluster::value(value).as_bytes()));
        writeln!(file, r#"{{"key":"{key}","value":"{value}"}}"#)?;
    }
    file.flush()?;
    let leader = servers.quorate_leader().await?;
    let mut command = servers.command();
    command.args(["import", "--timeout-ms=60000", &format!("--http={leader}")]);
    command.arg(file.get_ref().path());
    let began = Instant::now();
    let output = tokio::task::spawn_blocking(move || command.output()).await??;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "quorate import failed: {error}");
    Ok(began.elapsed())
}

/// Like [`load`], with one PUT per key, because release 0.1.0 has no `quorate import`.
pub(crate) async fn put_each(servers: &Servers, keys: u64) -> anyhow::Result<()> {
    let put = |number| {
        let (path, value) = (format!("/v1/kv/{}", key(number)), cluster::value(number));
        request("PUT", &path, "application/octet-stream", &value)
    };
    send_all(servers, servers.quorate_leader().await?, 512, keys, put).await
}

/// Sends the requests `0..count` concurrently. The last request goes after all others have ended.
pub(crate) async fn send_all(
    servers: &Servers,
    leader: SocketAddr,
    connections: usize,
    count: u64,
    encode: impl Fn(u64) -> Vec<u8> + Copy,
) -> anyhow::Result<()> {
    let mut senders = Vec::new();
    for first in 0..connections as u64 {
        let mut connection = servers.connect(leader).await?;
        senders.push(async move {
            for number in (first..count - 1).step_by(connections) {
                connection.exchange(&encode(number)).await?;
            }
            anyhow::Ok(())
        });
    }
    try_join_all(senders).await?;
    servers
        .connect(leader)
        .await?
        .exchange(&encode(count - 1))
        .await?;
    Ok(())
}
