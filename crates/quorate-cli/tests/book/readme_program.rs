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

    let (stock, sold) = (group.map::<String, u64>("stock"), group.counter("sold"));
    stock.insert_if_absent("apple".into(), 7).await?; // returns once a quorum has the write

    let guard = group.lock("checkout").lock().await?; // released if this process dies
    if let Some(apples @ 1..) = stock.get("apple", Read::Linearizable).await? {
        let sale = group
            .transaction()
            .when(guard.is_held())
            .then((stock.insert("apple".into(), apples - 1), sold.add(1))); // both or neither
        match sale.commit().await?.outcome {
            Branch::Then((_, total)) => println!("{total} sold"),
            Branch::Otherwise(()) => println!("no sale: the lock has expired"),
        }
    } else {
        println!("sold out");
    }
    guard.unlock().await?;

    println!("press Enter to exit"); // other copies need this peer for their quorum
    std::io::stdin().read_line(&mut String::new())?;
    net.close().await;
    Ok(())
}

pub(crate) fn run() {
    main().unwrap();
}
