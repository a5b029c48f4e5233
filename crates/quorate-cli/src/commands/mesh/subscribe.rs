//! `quorate sub`: prints the messages of a stream, one per line.

use std::{io, thread};

use bytes::Bytes;
use clap::Args;
use quorate::mesh::{Consumer, Message, RecvError, SubjectFilter};
use quorate_api::escape;
use tokio::sync::{mpsc, oneshot};

use super::{MeshArgs, Session, required};
use crate::{
    base::{
        outcome::{Code, Failure, Outcome},
        output::{self, say},
    },
    peer::tags::parse_tag,
};

/// The amount of output at which the command writes without gathering more messages.
const WRITE_BYTES: usize = 64 << 10;

const EXAMPLES: &str = "\
Examples:
  quorate sub news
  quorate sub news --subject 'eu.*' --show-subject --count 10
";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct SubArgs {
    #[command(flatten)]
    options: SubOptions,
    #[command(flatten)]
    mesh: MeshArgs,
}

#[derive(Debug, Args)]
struct SubOptions {
    /// The stream's name.
    #[arg(value_name = "NAME")]
    stream: String,
    /// Exit after N messages.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Receive only these subjects: `*` matches one word, and `>` the rest. May be repeated.
    #[arg(long, value_name = "FILTER")]
    subject: Vec<SubjectFilter>,
    /// Print each message's subject and a tab before it.
    #[arg(long)]
    show_subject: bool,
    /// Start with the earlier messages that running publishers still have.
    #[arg(long)]
    replay: bool,
    /// Receive only from publishers with this tag. May be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_tag)]
    require: Vec<(String, String)>,
}

pub(crate) fn run(args: SubArgs) -> Outcome {
    let (mesh, args) = (args.mesh, args.options);
    super::run(mesh, async move |session: &mut Session| {
        let mut consumer = open(&args, session)?;
        let name = escape::word(args.stream.as_bytes());
        say(format_args!("subscribed to {name}; waiting for messages"));
        let printed = tokio::select! {
            printed = print_messages(&args, &mut consumer) => printed,
            () = session.interrupted() => Ok(()),
        };
        consumer.close().await;
        printed.map_err(|error| {
            let message = format!("cannot write to stdout: {error}");
            Failure::new(Code::Failed, message, "redirect the output to another file")
        })
    })
}

fn open(args: &SubOptions, session: &Session) -> Result<Consumer<Bytes>, Failure> {
    let mut builder = session
        .mesh
        .consumer(args.stream.as_str())
        .require(required(&args.require));
    for filter in &args.subject {
        builder = builder.subject(filter.to_string());
    }
    if args.replay {
        builder = builder.replay();
    }
    let opened = builder.open();
    opened.map_err(|error| Failure::usage(error.to_string(), "see `quorate sub --help`"))
}

/// Prints until the count is reached or stdout is closed.
///
/// A thread does the writing, so that a full pipe delays neither signals nor the peer.
async fn print_messages(args: &SubOptions, consumer: &mut Consumer<Bytes>) -> io::Result<()> {
    let (chunks, mut queued) = mpsc::channel::<Vec<u8>>(1);
    let (done, written) = oneshot::channel();
    thread::Builder::new().spawn(move || {
        let mut writes = std::iter::from_fn(|| Some(output::print_on(&queued.blocking_recv()?)));
        let stopped = writes.find(|result| !matches!(result, Ok(true)));
        drop(done.send(stopped.transpose().map(drop)));
    })?;
    let is_terminal = output::is_terminal();
    let mut left = args.count.unwrap_or(u64::MAX);
    while left > 0 {
        let mut next = tokio::select! {
            Some(next) = consumer.recv() => Some(next),
            () = chunks.closed() => break,
        };
        let mut chunk = Vec::new();
        while let Some(item) = next.take() {
            match item {
                Ok(message) => {
                    format(&message, args.show_subject, is_terminal, &mut chunk);
                    left -= 1;
                }
                Err(error) => warn(&error),
            }
            if left > 0 && chunk.len() < WRITE_BYTES {
                next = consumer.try_recv();
            }
        }
        if chunks.send(chunk).await.is_err() {
            break;
        }
    }
    drop(chunks);
    written.await.map_err(io::Error::other)?
}

/// Appends a line: the message's own bytes for a program, and escaped text for a terminal.
fn format(message: &Message<Bytes>, show_subject: bool, is_terminal: bool, out: &mut Vec<u8>) {
    let append = |out: &mut Vec<u8>, bytes: &[u8], end: u8| {
        match is_terminal && !bytes.is_empty() {
            true => out.extend(escape::line(bytes).bytes()),
            false => out.extend_from_slice(bytes),
        }
        out.push(end);
    };
    if show_subject {
        append(out, message.subject.as_bytes(), b'\t');
    }
    append(out, &message.value, b'\n');
}

fn warn(error: &RecvError) {
    match error {
        RecvError::Undecodable { producer, .. } => say(format_args!(
            "warning: skipped an item of producer {producer} that is neither a string nor bytes"
        )),
        _ => say(format_args!("warning: {error}")),
    }
}
