//! A replicated key-value store. Start it in any number of terminals, on any number of machines.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // The example prints to the terminal.

use std::path::PathBuf;

use clap::Parser;
use quorate::{Ticket, prelude::*};

/// A replicated key-value store.
#[derive(Parser)]
struct Arguments {
    /// Find the other machines of the LAN, and print a ticket
    #[arg(long)]
    lan: bool,
    /// Join the machine that has printed this ticket
    #[arg(long)]
    ticket: Option<Ticket>,
    /// Admit only peers with this password, or with a ticket
    #[arg(long, default_value = "", conflicts_with = "ticket")]
    password: String,
    /// Keep the data in this directory instead of in memory
    #[arg(long)]
    data_dir: Option<PathBuf>,
}

#[tokio::main]
pub(crate) async fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    // Without options, a peer of the network "kv" discovers the other peers on this machine.
    let mut builder = Network::builder("kv");
    let mut secret = blake3::derive_key("kv password", arguments.password.as_bytes());
    if arguments.lan {
        builder = builder.lan();
    }
    if let Some(ticket) = &arguments.ticket {
        builder = builder.ticket(ticket).listen(([0, 0, 0, 0], 0).into());
        secret = ticket.secret;
    }
    if let Some(directory) = arguments.data_dir {
        builder = builder.data_dir(directory);
    }
    let net = builder.build().await?;
    let ticket = net.ticket(secret);
    if arguments.lan {
        println!("without --lan, others join with --ticket {ticket}");
    }
    // Joins the group if it exists. Otherwise one of the peers bootstraps it.
    let group = net.group(ticket.group_key("stock")).ready().await?;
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
    let shown = |value: Option<String>| value.unwrap_or_else(|| "not set".to_owned());
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["put", key, value] => {
            // Returns once a quorum has the write. The result has the write's cursor and its
            // outcome, which is the previous value.
            let done = stock.insert(key.to_owned(), value.to_owned()).await?;
            println!("{key} is {value}, was {}", shown(done.outcome));
        }
        ["delete", key] => {
            let done = stock.remove(key.to_owned()).await?;
            println!("{key} is gone, was {}", shown(done.outcome));
        }
        // A linearizable read sees every acknowledged write. `Read::Local` sends no message but may
        // be stale. `Read::AtLeast(done.cursor)` sees at least your own write.
        ["get", key] => {
            let value = stock.get(key, Read::Linearizable).await?;
            println!("{key} is {}", shown(value));
        }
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
