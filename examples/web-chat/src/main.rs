//! One peer of the web chat.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // The example prints to the terminal.

mod accounts;
mod limits;
mod names;
mod peers;
mod rules;
mod settings;
mod web;

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Parser as _;
use quorate::prelude::*;
use tracing_subscriber::filter::LevelFilter;

use self::{accounts::Accounts, settings::Settings};

#[tokio::main]
pub(crate) async fn main() -> Result<()> {
    tracing_subscriber::fmt()
        .with_max_level(LevelFilter::WARN)
        .with_writer(std::io::stderr)
        .init();
    let settings = Settings::parse();
    let address = settings.address()?;
    let secret = settings.secret()?;
    // Every peer derives the same passwords, and neither reveals the secret.
    let admin_token = blake3::keyed_hash(&secret, b"administrator").to_string();
    let moderator_secret = blake3::keyed_hash(&secret, b"moderator").to_string();

    let http = web::builder().listen(address).token(&admin_token);
    let advice = "cannot serve the page; choose another address with --listen";
    let http = http.bind().await.context(advice)?;
    let mut net = http
        .announce(Network::builder("web-chat"), "kv")
        .listen((address.ip(), 0).into())
        .timeout(Duration::from_secs(15))
        .data_dir(settings.directory.join("data"));
    if let Some(ticket) = settings.ticket()? {
        net = net.ticket(&ticket);
    }
    let net = net.build().await?;
    // A browser keeps its account under the page's address, so the port must stay the same.
    settings.save("address", http.local_addr())?;
    settings.save("admin-token", admin_token)?;

    let ticket = net.ticket(secret);
    let group = net.group(ticket.group_key("kv"));
    let group = group.max_state_bytes(limits::STATE_BYTES).open().await?;
    rules::offer(&group);
    let accounts = Accounts {
        group: group.clone(),
        moderator_hash: blake3::hash(moderator_secret.as_bytes()),
    };
    let server = web::with_page(http, accounts).serve(&net, &group);

    let url = server.url();
    println!("chat:      {url}/");
    println!("moderator: {url}/?moderator#{moderator_secret}");
    let is_first = settings.ticket()?.is_none();
    let mut options = format!("--join {ticket}");
    if !address.ip().is_loopback() {
        options += " --listen IP:PORT";
    }
    tokio::select! {
        biased;
        signal = tokio::signal::ctrl_c() => signal?,
        () = peers::stay_listed(&group, url) => {}
        Err(error) = report_growth(&group, is_first.then_some(options)) => return Err(error),
        () = server.left() => {}
    }
    server.shutdown().await;
    net.close().await;
    Ok(())
}

async fn report_growth(group: &Group, join_options: Option<String>) -> Result<()> {
    if let Some(options) = join_options {
        println!("To survive a failure, run two more peers:");
        for directory in ["two", "three"] {
            println!("  cargo run -p web-chat -- {directory} {options}");
        }
    }
    group.when().voters(3).await?;
    println!("The chat has three voters, and needs any two of them.");
    Ok(())
}

#[cfg(test)]
mod tests;
