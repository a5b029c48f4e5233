//! Sells apples from a stock in a group, through `quorate-client` alone.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // The example prints to the terminal.

use std::time::Duration;

use anyhow::Context as _;
use quorate_client::{Change, Client, Condition, Lock, Operation};

const APPLES: &str = "stock/apple";

#[tokio::main]
pub(crate) async fn main() -> anyhow::Result<()> {
    let addresses = std::env::args().skip(1);
    let client = Client::builder().addresses(addresses).build()?;
    let kv = client.kv();

    // Only the first run fills the stock.
    let fill = client.transaction().when(!Condition::exists(APPLES));
    fill.then(Operation::put(APPLES, "7")).commit().await?;

    let stock = kv.list("stock/").await?;
    let mut watch = kv.watch_after("stock/", stock.cursor()).await?;

    let lock = client.lock("checkout", Duration::from_secs(15)).await?;
    tokio::select! {
        sold = sell(&client, &lock) => sold?,
        cause = lock.lost() => return Err(cause.into()),
    }
    lock.release().await?;

    for change in watch.next().await? {
        if let Change::Put { key, value, .. } = change {
            println!("{} is now {}", key.escape_ascii(), value.escape_ascii());
        }
    }
    Ok(())
}

async fn sell(client: &Client, lock: &Lock) -> anyhow::Result<()> {
    let entry = client.kv().get(APPLES).await?.context("no stock")?;
    let count: u32 = str::from_utf8(entry.value())?.parse()?;
    let left = count.checked_sub(1).context("the apples are sold out")?;
    let sale = client
        .transaction()
        .when(lock.held())
        .when(Condition::unchanged(&entry))
        .then(Operation::put(APPLES, left.to_string()));
    anyhow::ensure!(sale.commit().await?.succeeded(), "nothing was sold");
    println!("sold one of {count} apples");
    Ok(())
}
