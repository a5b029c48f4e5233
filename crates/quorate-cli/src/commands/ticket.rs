//! `quorate ticket`: builds the ticket of a local peer from files.
//!
//! A ticket holds the network's secret, so no HTTP route serves it. The peer's id and current
//! addresses come from its rendezvous record. The record does not hold the secret either: its notes
//! name the file that does, and give a hash by which the right secret is recognized.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate::{
    PeerId, Ticket,
    rendezvous::{self, PeerRecord},
};
use quorate_http::unstable::GROUP_NOTE;
use serde_json::json;

use crate::{
    base::{
        data_dir,
        names::{GROUP, NETWORK, name},
        outcome::{Code, Failure, Outcome},
        output, secret_file,
        stdout::unprinted,
        words,
    },
    commands::client::find::start_or_select,
    peer::{
        is_remote,
        secret_notes::{FILE_NOTE, HASH_NOTE, hash, member_directory, uses_access_control},
        secret_variable, stored_secret,
    },
};

/// Options of `quorate ticket`.
#[derive(Debug, Args)]
#[command(after_help = "\
A ticket holds the network's secret: anyone who has it can join, read and write. After
`quorate access close`, a ticket admits nobody: use `quorate invite`. The command reads local files,
so run it on the peer's machine as the peer's user.

Examples:
  quorate ticket
  quorate ticket --data-dir /var/lib/quorate
  (umask 077; quorate ticket > ticket)       for `quorate up --peer @ticket` on another machine
")]
pub(crate) struct TicketArgs {
    /// The network in which to look for a running peer.
    #[arg(long, value_name = "NAME", default_value = NETWORK, value_parser = name)]
    network: String,
    /// The group in which to look for a running peer.
    #[arg(long, value_name = "NAME", default_value = GROUP, value_parser = name)]
    group: String,
    /// Print the ticket of the peer that has this data directory. The ticket of a stopped peer has
    /// no addresses.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["network", "group", "key_file"])]
    data_dir: Option<PathBuf>,
    /// The file that holds the secret, for a peer that has it only in memory.
    ///
    /// [default: the peer's own copy, or else QUORATE_SECRET]
    #[arg(long, value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// Print the ticket, the peer's id and its addresses as one line of JSON.
    #[arg(long)]
    json: bool,
}

/// Prints a ticket.
pub(crate) fn run(args: &TicketArgs) -> Outcome {
    let ticket = match &args.data_dir {
        Some(directory) => of_directory(directory),
        None => of_running_peer(args),
    };
    ticket.and_then(|ticket| print(&ticket, args)).into()
}

fn print(ticket: &Ticket, args: &TicketArgs) -> Result<(), Failure> {
    let running = || member_directory(&ticket.network, &ticket.secret, None);
    let directory = args.data_dir.clone().or_else(running);
    if directory.is_some_and(|it| uses_access_control(&it)) {
        output::say(format_args!(
            "note: if `quorate access status` says that admission is closed, {}",
            words::NO_TICKETS
        ));
    }
    if ticket.addresses.is_empty() {
        output::say(
            "warning: the ticket has no address, because the peer is not running; a new peer also \
             needs --peer HOST:PORT, --lan or --lookup",
        );
    } else if !is_remote(ticket) {
        output::say(
            "note: the ticket works only on this machine; for other machines, start the peer with \
             --listen, --lan or --relay",
        );
    }
    let addresses: Vec<String> = ticket.addresses.iter().map(ToString::to_string).collect();
    let text = match args.json {
        true => output::line(&json!({
            "ticket": ticket.to_string(),
            "peer": ticket.peer.to_string(),
            "network": ticket.network,
            "addresses": addresses,
        })),
        false => format!("{ticket}\n"),
    };
    output::print(text.as_bytes()).map_err(|error| unprinted(&error))
}

fn of_directory(directory: &Path) -> Result<Ticket, Failure> {
    let found = quorate::data_dir::inspect(directory).map_err(|error| data_dir::failure(&error))?;
    let secret = secret_file::existing_key(&stored_secret::file(directory))?;
    let mut records = records(&found.network)?.into_iter();
    let addresses = match records.find(|(peer, _)| *peer == found.peer) {
        Some((_, record)) => record.addresses,
        None if found.in_use => {
            return Err(Failure::new(
                Code::Failed,
                format!(
                    "a peer is using {}, but its rendezvous record was not found",
                    directory.display()
                ),
                "run this command as the peer's user, with the peer's XDG_RUNTIME_DIR",
            ));
        }
        None => Vec::new(),
    };
    Ok(Ticket {
        network: found.network,
        secret,
        peer: found.peer,
        addresses,
    })
}

fn of_running_peer(args: &TicketArgs) -> Result<Ticket, Failure> {
    let (network, group) = (&args.network, &args.group);
    let mut records = records(network)?;
    records.retain(|(_, record)| record.notes.get(GROUP_NOTE) == Some(group));
    if records.is_empty() {
        return Err(Failure::new(
            Code::Failed,
            format!("no peer of group {group} in network {network} is running on this machine"),
            format!(
                "{}, or name a stopped peer with --data-dir DIR",
                start_or_select(network, group)
            ),
        ));
    }
    let given = match &args.key_file {
        Some(path) => Some(secret_file::existing_key(path)?),
        None => secret_variable::read()?,
    };
    let (mut tickets, mut sources) = (Vec::new(), String::new());
    let mut refused = None;
    for (peer, record) in records {
        let found = secret_of(&record, given).map_err(|failure| refused = Some(failure));
        let Ok(Some((secret, source))) = found else {
            continue;
        };
        sources += &format!("\n  {}  {source}", peer.short());
        tickets.push(Ticket {
            network: network.clone(),
            secret,
            peer,
            addresses: record.addresses,
        });
    }
    if tickets.iter().any(|it| it.secret != tickets[0].secret) {
        return Err(Failure::usage(
            format!("the local peers of group {group} have different secrets:{sources}"),
            "choose one with --data-dir DIR or --key-file FILE",
        ));
    }
    let best = tickets.into_iter().min_by_key(|ticket| !is_remote(ticket));
    best.ok_or_else(|| match (given, refused) {
        (None, Some(failure)) => failure,
        (Some(_), _) => Failure::new(
            Code::Damaged,
            "no running peer is known to use the given secret",
            "check --key-file and QUORATE_SECRET, or name a peer with --data-dir DIR",
        ),
        (None, None) => Failure::new(
            Code::NotFound,
            "no file is known to hold the secret of the running peer",
            "supply the secret with --key-file FILE or QUORATE_SECRET, or use --data-dir DIR",
        ),
    })
}

/// Returns the peer's secret and where it was found. With `given`, only that secret counts. Fails
/// if the peer's key file exists and cannot be used.
fn secret_of(
    record: &PeerRecord,
    given: Option<[u8; 32]>,
) -> Result<Option<([u8; 32], &str)>, Failure> {
    let noted = record.notes.get(HASH_NOTE);
    if let Some(secret) = given
        && noted == Some(&hash(&secret))
    {
        return Ok(Some((secret, "the given secret")));
    }
    // The peer may have read its key from a pipe, which would block here.
    let file = record.notes.get(FILE_NOTE);
    let Some(file) = file.filter(|it| Path::new(it).is_file()) else {
        return Ok(None);
    };
    let secret = secret_file::existing_key(Path::new(file))?;
    let matches = noted.is_none_or(|noted| *noted == hash(&secret));
    Ok((matches && given.is_none_or(|given| given == secret)).then_some((secret, file)))
}

fn records(network: &str) -> Result<Vec<(PeerId, PeerRecord)>, Failure> {
    rendezvous::live(network, None).map_err(|error| {
        Failure::new(
            Code::Failed,
            format!("cannot discover local peers: {error}"),
            "fix the directory, or set XDG_RUNTIME_DIR to the peer's",
        )
    })
}
