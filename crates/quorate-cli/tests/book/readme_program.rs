//! The program of the README and the quick start, as printed there.
#![allow(clippy::print_stdout)] // It talks to its user.

use quorate::prelude::*;
use tracing_subscriber::{filter::LevelFilter, fmt};

#[tokio::main]
async fn main() -> Result<(), quorate::Error> {
    fmt().with_max_level(LevelFilter::WARN).init(); // shows why a peer waits
    let net = Network::builder("shop").data_dir("shop").build().await?;
    let group = net.group(GroupKey::named("orders")).ready().await?; // bootstraps or joins
    let visit = group.counter("visits").add(1).await?; // returns once a quorum has it on disk
    println!("this is visit {}; press Enter to exit", visit.outcome);
    std::io::stdin().read_line(&mut String::new())?; // other copies need this peer's vote
    net.close().await;
    Ok(())
}

pub(crate) fn run() {
    main().unwrap();
}
