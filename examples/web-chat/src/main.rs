//! One peer of the web chat.

#![forbid(unsafe_code)]
#![allow(clippy::print_stdout)] // The example prints to the terminal.

mod accounts;
mod limits;
mod names;
mod rules;
mod settings;
mod web;

use std::process::ExitCode;

use clap::Parser as _;
use quorate_server::Context;

use self::settings::Settings;

pub(crate) fn main() -> anyhow::Result<ExitCode> {
    let settings = Settings::parse();
    let secret = settings.secret()?;
    // Every peer derives the same passwords, and neither reveals the secret.
    settings.save("admin-token", blake3::keyed_hash(&secret, b"administrator"))?;
    let moderator_secret = blake3::keyed_hash(&secret, b"moderator").to_string();

    let (app, options) = settings.configure(web::app(&moderator_secret))?;
    let app = app.without_banner().task(|server| async move {
        let printed = print_links(&server, &settings, &moderator_secret).await;
        printed.map_err(quorate::Error::other)
    });
    Ok(app.run_with(options))
}

async fn print_links(server: &Context, settings: &Settings, moderator: &str) -> anyhow::Result<()> {
    let url = server.url();
    // A browser keeps its account under the page's address, so the port must stay the same.
    settings.save("address", url.rsplit('/').next().unwrap_or_default())?;
    println!("chat:      {url}/");
    if let Some(port) = settings.lan_port()? {
        println!("any peer:  http://chat.local:{port}/");
    }
    println!("moderator: {url}/?moderator#{moderator}");
    if settings.ticket()?.is_none() {
        let mut options = format!("--join {}", server.ticket());
        if !settings.address()?.ip().is_loopback() {
            options += " --listen IP:PORT";
        }
        println!("To survive a failure, run two more peers:");
        for directory in ["two", "three"] {
            println!("  cargo run -p web-chat -- {directory} {options}");
        }
    }
    server.group().when().voters(3).await?;
    println!("The chat has three voters, and needs any two of them.");
    Ok(())
}

#[cfg(test)]
mod tests;
