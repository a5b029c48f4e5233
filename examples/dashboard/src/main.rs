//! Counts votes in a replicated counter per choice, and serves the dashboard of its group.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // The example prints to the terminal.

use quorate::prelude::*;

#[tokio::main]
pub(crate) async fn main() -> anyhow::Result<()> {
    // Binds a free port of 127.0.0.1.
    let http = quorate_http::Server::builder().bind().await?;
    // The peer's rendezvous record gets the port, so that `quorate status` finds this program.
    let net = http.announce(Network::builder("poll"), "votes");
    let net = net.build().await?;
    let group = net.group(GroupKey::named("votes")).open().await?;
    let server = http.serve(&net, &group);

    group.when().caught_up().await?;
    println!("ready: the dashboard is at {}/ui", server.url());
    for line in std::io::stdin().lines() {
        let choice = line?;
        match group.counter(choice.trim()).add(1).await {
            Ok(done) => println!("{choice} has {}", done.outcome),
            Err(error) => println!("{error}"),
        }
    }

    server.shutdown().await;
    net.close().await;
    Ok(())
}
