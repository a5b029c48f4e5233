//! A source publishes the numbers on its stdin.

use quorate::Network;
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

use super::{NETWORK, NUMBERS, SECRET};

pub(crate) async fn run() -> anyhow::Result<()> {
    let net = Network::builder(NETWORK).mesh_only().build().await?;
    let mesh = net.mesh(SECRET).tag("role", "source").join().await?;
    // With two subscribers, a number outlives the crash of one of them.
    let numbers = mesh.producer(NUMBERS).min_consumers(2).open()?;
    println!("waiting for two stores");
    numbers.wait_for_consumers(2).await?;
    println!("ready: type numbers");

    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        for word in line.trim_start_matches('\u{feff}').split_whitespace() {
            match word.parse() {
                Ok(number @ 2..) => numbers.send(number).await?,
                _ => println!("{word:?} is not a number from 2 to {}", u32::MAX),
            }
        }
    }
    // Waits until the stores have the numbers. The error names a store that died before that.
    if let Err(error) = numbers.close().await {
        println!("{error}");
    }
    net.close().await;
    Ok(())
}
