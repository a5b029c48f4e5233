//! Measures Quorate beside the raw transport, other consensus libraries and etcd, in one run.
//!
//! The `raw` rows move the same bytes over plain iroh, so that the other rows can be judged by what
//! the transport allows on this machine. [`row`] lists the rows and their targets.

#![forbid(unsafe_code)]

mod against;
mod backup;
mod book;
mod by_key;
mod catch_up;
mod cluster;
mod core_loop;
mod cores;
mod deadline;
mod delta;
mod disk;
mod durable;
mod etcd;
mod grpc;
mod history;
mod http;
mod http_client;
mod idle;
mod in_process;
mod join;
mod keys;
mod measured;
mod memory;
mod mosaik;
mod offline;
mod openraft_nodes;
mod order;
mod procedures;
mod process;
mod programs;
mod providers;
mod raft_rs;
mod raw;
mod relay;
mod requests;
mod restart;
mod restore_memory;
mod row;
mod sample;
mod server_memory;
mod servers;
mod snapshot;
mod start;
mod steady;
mod summing;
mod sums;
mod table;
mod tail;
#[cfg(test)]
mod tests;
mod tls;
mod tokens;
mod version;
mod watch;
mod write;

use std::path::PathBuf;

use clap::Parser;
use quorate::Ticket;

// The allocator that the command has, see the map's list of dependencies.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Measures Quorate beside the raw transport and other libraries.
#[derive(Debug, Parser)]
struct Arguments {
    /// Print one JSON object per line instead of a table.
    #[arg(long)]
    json: bool,
    /// Measure only the rows whose names start with this; may be given more than once.
    #[arg(long, value_name = "PREFIX")]
    only: Vec<String>,
    /// Also write each value into the tables of book/src/benchmarks.md or bench/figures.md.
    #[arg(long, conflicts_with = "against")]
    write_book: bool,
    /// Compare the current `quorate` command with this one on five rows, in alternating rounds.
    #[arg(long, value_name = "BINARY", conflicts_with = "only")]
    against: Option<PathBuf>,
    /// Run the benchmark of this row in this process.
    #[arg(long = measured::ARGUMENT, hide = true)]
    measure: Option<String>,
    /// Run the comparison with this command in this process.
    #[arg(long = against::ARGUMENT, hide = true)]
    compare_with: Option<PathBuf>,
    /// Is the process that restores what others have, with this ticket.
    #[arg(long = restore_memory::ARGUMENT, hide = true)]
    restore_from: Option<Ticket>,
    /// Is the process that backs up this many entries.
    #[arg(long = backup::ARGUMENT, hide = true)]
    back_up: Option<u64>,
    /// Run the client that mirrors a map of the server at this address.
    #[arg(long = offline::ARGUMENT, hide = true)]
    mirror_from: Option<std::net::SocketAddr>,
    /// Run a peer that offers the measured procedure at this address.
    #[arg(long = procedures::ARGUMENT, hide = true)]
    offer_at: Option<std::net::SocketAddr>,
    /// That peer's data directory.
    #[arg(long, hide = true)]
    data_dir: Option<PathBuf>,
}

fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    if let Some((address, directory)) = arguments.offer_at.zip(arguments.data_dir.as_deref()) {
        return procedures::offer_here(address, directory);
    }
    // As the command sets it up.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .event_interval(7)
        .enable_all()
        .build()?;
    // On a worker, as an application's tasks are: the main thread is woken at a higher price, and
    // that price would be in the raw rows too.
    runtime.block_on(async { tokio::spawn(measure(arguments)).await })?
}

async fn measure(mut arguments: Arguments) -> anyhow::Result<()> {
    if let Some(ticket) = arguments.restore_from.take() {
        println!("{}", restore_memory::restore_here(&ticket).await?);
        return Ok(());
    }
    if let Some(items) = arguments.back_up {
        println!("{}", backup::memory_here(items).await?);
        return Ok(());
    }
    if let Some(address) = arguments.mirror_from {
        println!("{}", offline::mirror_here(address).await?);
        return Ok(());
    }
    if let Some(name) = arguments.measure.take() {
        return deadline::serve((row::benchmark_of(&name)?.measure)()).await;
    }
    if let Some(other) = arguments.compare_with.take() {
        return deadline::serve(against::measure_here(other)).await;
    }
    tokio::task::spawn_blocking(move || match &arguments.against {
        Some(other) => against::print(other, arguments.json),
        None => print_rows(&arguments),
    })
    .await?
}

fn print_rows(arguments: &Arguments) -> anyhow::Result<()> {
    let wanted = row::select(&arguments.only)?;
    let output = table::Output::new(arguments.json);
    let mut measured = measured::Measured::default();
    for row in wanted {
        if let Some(value) = measured.value_of(row.name)? {
            output.print(row, value, measured.bound_of(row)?);
            if arguments.write_book {
                book::write(row, value)?;
            }
        }
    }
    measured.finish()
}
