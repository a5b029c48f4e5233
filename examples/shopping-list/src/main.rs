//! A shopping list that devices edit offline. One peer at home holds the group.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // The example prints to the terminal.

mod device;
mod home;
#[cfg(test)]
mod simulation;

use std::path::PathBuf;

use clap::Parser;

/// The map from an item to its amount.
const LIST: &str = "list";

/// A shopping list that works offline.
#[derive(Parser)]
enum Command {
    /// Run the home peer, and give each new device's directory a connection string.
    Home {
        directory: PathBuf,
        devices: Vec<PathBuf>,
        /// Be reachable from any network, through iroh's public relays.
        #[arg(long)]
        relay: bool,
    },
    /// Queue edits and show the list, without waiting for a connection.
    Edit {
        device: PathBuf,
        /// An amount of 0 removes the item.
        #[arg(value_name = "ITEM=AMOUNT", value_parser = parse_edit)]
        edits: Vec<(String, u32)>,
    },
    /// Send the queued edits, report those that were refused, and show the current list.
    Sync { device: PathBuf },
    /// Restart a stopped outbox. The queued edits are sent again, each with its condition.
    Restart { device: PathBuf },
}

#[tokio::main]
pub(crate) async fn main() -> anyhow::Result<()> {
    match Command::parse() {
        Command::Home {
            directory,
            devices,
            relay,
        } => Box::pin(home::run(&directory, &devices, relay)).await,
        Command::Edit { device, edits } => {
            Box::pin(device::edit(&device::connect(&device)?, &device, &edits)).await
        }
        Command::Sync { device } => {
            Box::pin(device::sync(&device::connect(&device)?, &device)).await
        }
        Command::Restart { device } => {
            Box::pin(device::restart(&device::connect(&device)?, &device)).await
        }
    }
}

fn parse_edit(text: &str) -> Result<(String, u32), &'static str> {
    let edit = text.rsplit_once('=');
    let edit = edit.and_then(|(item, amount)| Some((item.to_owned(), amount.parse().ok()?)));
    edit.ok_or("write an item and its amount, such as milk=2")
}
