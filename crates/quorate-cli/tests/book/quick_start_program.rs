//! The program of the quick start, as printed there.
#![allow(clippy::print_stdout)] // It talks to its user.

use quorate::prelude::*;
use tracing_subscriber::filter::LevelFilter;

#[tokio::main]
async fn main() -> Result<(), quorate::Error> {
    let log = tracing_subscriber::fmt().with_max_level(LevelFilter::WARN);
    log.init(); // shows why a peer waits
    let net = Network::builder("shop").build().await?;
    let group = net.group(GroupKey::named("orders")).ready().await?;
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
