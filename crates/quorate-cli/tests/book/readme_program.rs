//! The program of the README, as printed there.
#![allow(clippy::print_stdout)] // It talks to its user.

use quorate::prelude::*;
use tracing_subscriber::filter::LevelFilter;

#[tokio::main]
async fn main() -> Result<(), quorate::Error> {
    let log = tracing_subscriber::fmt().with_max_level(LevelFilter::WARN);
    log.init(); // shows why a peer waits
    let net = Network::builder("shop").data_dir("shop").build().await?;
    let group = net.group(GroupKey::named("orders")).ready().await?; // bootstraps or joins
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
