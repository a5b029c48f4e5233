//! One peer of the booking service.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // The example prints to the terminal.

mod rules;

use quorate::prelude::*;
use tracing_subscriber::filter::LevelFilter;

#[tokio::main]
pub(crate) async fn main() -> Result<(), quorate::Error> {
    tracing_subscriber::fmt()
        .with_max_level(LevelFilter::WARN)
        .init();
    let usage = quorate::Error::other("usage: booking DIRECTORY");
    let directory = std::env::args_os().nth(1).ok_or(usage)?;
    let http = quorate_http::Server::builder().bind().await?;
    // The command looks for the group "kv" unless it gets `--group`.
    let net = http.announce(Network::builder("booking"), "kv");
    let net = net.data_dir(directory).build().await?;
    let group = net.group(GroupKey::named("kv")).ready().await?;
    rules::offer(&group);
    let server = http.serve(&net, &group);

    println!("serving at {}; Ctrl-D ends", server.url());
    std::io::read_to_string(std::io::stdin())?;
    server.shutdown().await;
    net.close().await;
    Ok(())
}

#[cfg(test)]
mod simulation;
