//! A chat without a server.
//!
//! Start it in several terminals of one machine, or with `--lan` on several machines:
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

use std::{path::PathBuf, time::Duration};

use chrono::Utc;
use clap::Parser;
use quorate::{Ticket, prelude::*};
use tokio::{sync::mpsc, time::timeout};

use self::{
    room::{Content, Room, Subscription},
    terminal::{Line, print_message, print_status},
};

/// The most typed lines that can wait to be sent.
const MAX_QUEUED_LINES: usize = 64;

/// How long the program waits for other peers before it reports the delay.
const PEER_TIMEOUT: Duration = Duration::from_secs(3);

/// A chat without a server.
#[derive(Debug, Parser)]
#[command(version)]
struct Arguments {
    /// Your name in the chat
    #[arg(long, value_parser = terminal::name)]
    name: String,
    /// The room to join
    #[arg(long, default_value = "lobby", value_parser = terminal::name)]
    room: String,
    /// Find the other machines of the LAN, and print a ticket
    #[arg(long)]
    lan: bool,
    /// Join the machine that has printed this ticket
    #[arg(long)]
    ticket: Option<Ticket>,
    /// Admit only peers with this password, or with a ticket
    #[arg(long, default_value = "", conflicts_with = "ticket")]
    password: String,
    /// Keep the messages in this directory instead of in memory
    #[arg(long)]
    data_dir: Option<PathBuf>,
}

#[tokio::main]
pub(crate) async fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    // Without options, a peer of the network "chat" generates a key, listens on a free port of
    // 127.0.0.1, and discovers the other peers on this machine.
    let mut builder = Network::builder("chat");
    let mut secret = blake3::derive_key("chat password", arguments.password.as_bytes());
    if arguments.lan {
        builder = builder.lan();
    }
    if let Some(ticket) = &arguments.ticket {
        builder = builder.ticket(ticket).listen(([0, 0, 0, 0], 0).into());
        secret = ticket.secret;
    }
    if let Some(directory) = &arguments.data_dir {
        builder = builder.data_dir(directory);
    }
    let net = builder.build().await?;
    let ticket = net.ticket(secret);
    if arguments.lan {
        print_status(&format!(
            "without --lan, others join with --ticket {ticket}"
        ));
    }
    // Each room is a group. The peer joins the group if it exists. Otherwise one peer bootstraps it
    // and the others join.
    let group = net.group(ticket.group_key(&arguments.room)).open().await?;
    let room = Room::new(&net, &group, &arguments.name);
    let result = chat(&room, &group, &arguments).await;
    // A graceful shutdown spares the other peers a timeout.
    net.close().await;
    result
}

/// Joins the room and runs the chat until the user quits.
async fn chat(room: &Room, group: &Group, arguments: &Arguments) -> anyhow::Result<()> {
    let mut lines = terminal::lines();
    let room_name = &arguments.room;
    print_status(&format!("looking for the {room_name}"));
    if !wait_for_catch_up(group, &mut lines).await? {
        return Ok(());
    }
    print_status(&format!(
        "you are {} in the {room_name}; /who lists the people, /quit exits",
        arguments.name
    ));
    let mut subscription = room.subscribe().await?;
    // A write may have to wait for a new leader. A separate task sends the lines in order, so that
    // incoming messages are still shown meanwhile.
    let (send_queue, queued) = mpsc::channel(MAX_QUEUED_LINES);
    let mut sender = tokio::spawn(send_lines(room.clone(), queued));
    let result = event_loop(room, &mut subscription, &mut lines, send_queue).await;
    // Sends the remaining lines and the leave message, with a timeout.
    if timeout(PEER_TIMEOUT, &mut sender).await.is_err() {
        sender.abort();
        print_status("could not announce that you left: the other peers do not answer");
    }
    result
}

/// Waits until this peer has caught up. Returns false if the user quits first.
async fn wait_for_catch_up(
    group: &Group,
    lines: &mut mpsc::Receiver<Line>,
) -> anyhow::Result<bool> {
    let when = group.when();
    let mut reported_delay = false;
    loop {
        tokio::select! {
            result = timeout(PEER_TIMEOUT, when.caught_up()) => match result {
                Ok(status) => return Ok(status.map(|_| true)?),
                Err(_) if reported_delay => {}
                Err(_) => {
                    // A stall names the missing peers and the next step.
                    if let Some(stall) = group.status().stall() {
                        print_status(&stall.to_string());
                    }
                    print_status("still waiting; press Ctrl-C to quit");
                    reported_delay = true;
                }
            },
            line = lines.recv() => match line {
                Some(Line::Quit) | None => return Ok(false),
                Some(_) => print_status("input ignored: still joining the room"),
            },
        }
    }
}

/// Prints incoming messages and handles input until the user quits.
async fn event_loop(
    room: &Room,
    subscription: &mut Subscription,
    lines: &mut mpsc::Receiver<Line>,
    send_queue: mpsc::Sender<String>,
) -> anyhow::Result<()> {
    loop {
        tokio::select! {
            message = subscription.next() => match message? {
                Some(message) => print_message(&message),
                None => return Ok(()),
            },
            line = lines.recv() => match line {
                Some(Line::Text(text)) => {
                    if send_queue.try_send(text).is_err() {
                        print_status(&format!("not sent: {MAX_QUEUED_LINES} lines are waiting"));
                    }
                }
                Some(Line::Who) => terminal::print_people(&room.people(Utc::now()).await?),
                Some(Line::Unknown(command)) => {
                    print_status(&format!("unknown command {command}; use /who or /quit"));
                }
                Some(Line::Quit) | None => return Ok(()),
            },
        }
    }
}

/// Sends the join message, each typed line in order, and the leave message.
async fn send_lines(room: Room, mut queued: mpsc::Receiver<String>) {
    if let Err(error) = room.join().await {
        print_status(&format!("could not announce that you joined: {error}"));
    }
    while let Some(text) = queued.recv().await {
        if let Err(error) = room.send(Content::Text(text.clone())).await {
            print_status(&format!("not sent: {text}: {error}"));
        }
    }
    if let Err(error) = room.leave().await {
        print_status(&format!("could not announce that you left: {error}"));
    }
}

#[cfg(test)]
mod simulation;
