//! The program of the quick start, as printed there.
#![allow(clippy::print_stdout, clippy::print_stderr)] // It talks to its user.

use std::time::Duration;

use quorate::prelude::*;
use tokio::time::timeout;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let net = Network::builder("shop").build().await?;
    let group = net.group(GroupKey::named("orders")).open().await?;
    // Wait until this peer has joined and has the state.
    let patience = Duration::from_secs(3);
    while timeout(patience, group.when().caught_up()).await.is_err() {
        if let Some(why) = group.status().stall() {
            eprintln!("waiting: {why}");
        }
    }
    let stock = group.map::<String, u64>("stock");
    let before = stock.insert("apple".to_owned(), 7).await?.outcome;
    println!("the stock was {before:?} and is now 7; press Enter to exit");
    std::io::stdin().read_line(&mut String::new())?;
    net.close().await;
    Ok(())
}

pub(crate) fn run() {
    main().unwrap();
}
