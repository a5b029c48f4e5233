//! A chat without a server.
//!
//! Start it in several terminals of one machine:
//!
//! ```text
//! cargo run -p chat -- --name ada
//! cargo run -p chat -- --name grace
//! ```
//!
//! Every process is an equal peer and holds the whole chat. The program has three parts:
//!
//! - this file starts the peer, opens the group and shuts down;
//! - `room.rs` stores, orders and reads the messages;
//! - `terminal.rs` handles input and output, and does not use Quorate.

#![forbid(unsafe_code)]
// The chat prints to the terminal.
#![allow(clippy::print_stdout)]

mod room;
mod terminal;

use std::time::Duration;

use chrono::Utc;
use clap::Parser;
use quorate::prelude::*;
use tokio::sync::mpsc;

use self::{
    room::{News, Room, What},
    terminal::{Line, note, show},
};

/// The most typed lines that can wait to be sent.
const UNSAID: usize = 64;

/// How long the program waits for other peers before it reports the delay.
const PATIENCE: Duration = Duration::from_secs(3);

/// A chat without a server, for the terminals of one machine.
#[derive(Debug, Parser)]
#[command(version)]
struct Arguments {
    /// Your name in the chat
    #[arg(long, value_parser = terminal::name)]
    name: String,
    /// The room to join
    #[arg(long, default_value = "lobby", value_parser = terminal::name)]
    room: String,
}

#[tokio::main]
pub(crate) async fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    // Starts a peer of the network "chat". It generates a key, listens on a free port of 127.0.0.1,
    // and discovers the other peers on this machine.
    let net = Network::builder("chat").build().await?;
    // Each room is a group. The peer joins the group if it exists. Otherwise one peer bootstraps it
    // and the others join.
    let group = net.group(GroupKey::named(&arguments.room)).open().await?;
    let room = Room::new(&net, &group, &arguments.name);
    let result = chat(&room, &group, &arguments).await;
    // A graceful shutdown spares the other peers a timeout.
    net.close().await;
    result
}

/// Joins the room and runs the chat until the user quits.
async fn chat(room: &Room, group: &Group, arguments: &Arguments) -> anyhow::Result<()> {
    let mut lines = terminal::lines();
    let place = &arguments.room;
    note(&format!("looking for the {place} on this machine"));
    if !enter(group, &mut lines).await? {
        return Ok(());
    }
    note(&format!(
        "you are {} in the {place}; /who tells who is here, /quit leaves",
        arguments.name
    ));
    let mut news = room.news().await?;
    // A write may have to wait for a new leader. A separate task sends the lines in order, so that
    // incoming messages are still shown meanwhile.
    let (unsaid, waiting) = mpsc::channel(UNSAID);
    let mut talker = tokio::spawn(talk(room.clone(), waiting));
    let result = converse(room, &mut news, &mut lines, unsaid).await;
    // Sends the remaining lines and the leave message, with a timeout.
    if tokio::time::timeout(PATIENCE, &mut talker).await.is_err() {
        talker.abort();
        note("the others were not told that you leave: nobody answers");
    }
    result
}

/// Waits until this peer has caught up. Returns false if the user quits first.
async fn enter(group: &Group, lines: &mut mpsc::Receiver<Line>) -> anyhow::Result<bool> {
    let when = group.when();
    let mut told = false;
    loop {
        tokio::select! {
            entered = tokio::time::timeout(PATIENCE, when.caught_up()) => match entered {
                Ok(status) => return Ok(status.map(|_| true)?),
                Err(_) if told => {}
                Err(_) => {
                    // A stall names the missing peers and the next step.
                    if let Some(why) = group.status().stall() {
                        note(&format!("{why}"));
                    }
                    note("still waiting; Ctrl-C gives up");
                    told = true;
                }
            },
            line = lines.recv() => match line {
                Some(Line::Quit) | None => return Ok(false),
                Some(_) => note("not yet: nobody would hear it"),
            },
        }
    }
}

/// Prints incoming messages and handles input until the user quits.
async fn converse(
    room: &Room,
    news: &mut News,
    lines: &mut mpsc::Receiver<Line>,
    unsaid: mpsc::Sender<String>,
) -> anyhow::Result<()> {
    loop {
        tokio::select! {
            said = news.next() => match said? {
                Some(said) => show(&said),
                None => return Ok(()),
            },
            line = lines.recv() => match line {
                Some(Line::Said(text)) => {
                    if unsaid.try_send(text).is_err() {
                        note("not said: much else still waits to be said");
                    }
                }
                Some(Line::Who) => terminal::list(&room.people(Utc::now()).await?),
                Some(Line::Unknown(command)) => {
                    note(&format!("no such command: {command}; there are /who and /quit"));
                }
                Some(Line::Quit) | None => return Ok(()),
            },
        }
    }
}

/// Sends the join message, each typed line in order, and the leave message.
async fn talk(room: Room, mut unsaid: mpsc::Receiver<String>) {
    if let Err(error) = room.come().await {
        note(&format!("the others were not told that you came: {error}"));
    }
    while let Some(text) = unsaid.recv().await {
        if let Err(error) = room.say(What::Said(text.clone())).await {
            note(&format!("not said: {text}: {error}"));
        }
    }
    if let Err(error) = room.leave().await {
        note(&format!("the others were not told that you left: {error}"));
    }
}

#[cfg(test)]
mod simulation;
