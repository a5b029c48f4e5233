//! A replicated key-value store. Start it in any number of terminals.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // The example prints to the terminal.

use quorate::prelude::*;

#[tokio::main]
pub(crate) async fn main() -> anyhow::Result<()> {
    // Starts a peer of the network "kv", which discovers the other peers on this machine.
    let net = Network::builder("kv").build().await?;
    // Joins the group if it exists. Otherwise one of the peers bootstraps it.
    let group = net.group(GroupKey::named("stock")).open().await?;
    group.when().caught_up().await?;
    println!("ready: put KEY VALUE, get KEY, delete KEY, list");

    // A map is created by its first write.
    let stock = group.map::<String, String>("stock");
    // Reading a line blocks only this task. The peer runs in its own tasks.
    for line in std::io::stdin().lines() {
        if let Err(error) = answer(&stock, &line?).await {
            println!("{error}");
        }
    }
    // A graceful shutdown spares the other peers a timeout.
    net.close().await;
    Ok(())
}

async fn answer(stock: &Map<String, String>, line: &str) -> anyhow::Result<()> {
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["put", key, value] => {
            // Returns once a quorum has the write. The result has the write's cursor and its
            // outcome, which is the previous value.
            let done = stock.insert(key.to_owned(), value.to_owned()).await?;
            println!("{key} is {value}, was {:?}", done.outcome);
        }
        ["delete", key] => {
            let done = stock.remove(key.to_owned()).await?;
            println!("{key} is gone, was {:?}", done.outcome);
        }
        // A linearizable read sees every acknowledged write. `Read::Local` sends no message but may
        // be stale. `Read::AtLeast(done.cursor)` sees at least your own write.
        ["get", key] => println!("{key} is {:?}", stock.get(key, Read::Linearizable).await?),
        ["list"] => {
            // Iterates over one consistent snapshot in key order, without blocking writes.
            for item in stock.iter(Read::Linearizable).await? {
                let (key, value) = item?;
                println!("{key} is {value}");
            }
        }
        _ => println!("put KEY VALUE, get KEY, delete KEY, list"),
    }
    Ok(())
}
