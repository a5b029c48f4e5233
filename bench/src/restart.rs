//! How long a `quorate up` process that is the only voter of its group takes to restart.

use crate::{
    cluster,
    join::{ROUNDS, SETTLE},
    keys,
    programs::QUORATE,
    sample::{median, millis},
    servers::Servers,
};

/// Returns the median of the rounds, in milliseconds.
pub(crate) async fn process_ms(keys: u64) -> anyhow::Result<f64> {
    let (mut server, mut took) = (Servers::single_voter(&QUORATE.path()?)?, Vec::new());
    keys::load(&server, keys).await?;
    tokio::time::sleep(SETTLE).await;
    for _ in 0..ROUNDS {
        took.push(round(&mut server, keys).await?);
    }
    Ok(median(took))
}

/// Measures from the start of the process to its first linearizable read, in milliseconds.
pub(crate) async fn round(server: &mut Servers, keys: u64) -> anyhow::Result<f64> {
    let (address, read) = (
        server.quorate_leader().await?,
        keys::read_last(keys, "linearizable"),
    );
    let began = server.restart_newest()?;
    server
        .poll(address, &read, &cluster::value(keys - 1))
        .await?;
    Ok(millis(began.elapsed()))
}
