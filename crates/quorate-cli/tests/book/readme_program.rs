//! The program of the README, as printed there.
#![allow(clippy::print_stdout, clippy::print_stderr)] // It talks to its user.

use std::time::Duration;

use quorate::prelude::*;
use tokio::time::timeout;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let net = Network::builder("shop").data_dir("shop").build().await?;
    let group = net.group(GroupKey::named("orders")).open().await?; // bootstraps or joins
    let patience = Duration::from_secs(3);
    while timeout(patience, group.when().caught_up()).await.is_err() {
        if let Some(why) = group.status().stall() {
            eprintln!("waiting: {why}");
        }
    }
    let copies = group.map::<String, u32>("copies");
    let (me, pid) = (net.peer().to_string(), std::process::id());
    copies.insert(me, pid).await?; // returns once a quorum has the write on disk
    println!("copies so far: {}", copies.len(Read::Linearizable).await?);

    println!("press Enter to exit"); // other copies need this peer for their quorum
    std::io::stdin().read_line(&mut String::new())?;
    net.close().await;
    Ok(())
}

pub(crate) fn run() {
    main().unwrap();
}
