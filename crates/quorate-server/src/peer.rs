//! What the commands that run a peer share: options, the network's secret and its files.

pub mod discovery;
pub mod local_token;
pub mod profile;
pub(crate) mod revived;
pub mod secret_notes;
pub mod secret_variable;
pub mod stored_secret;
pub mod tags;

use std::path::Path;

use quorate::{Address, Ticket, with_causes};

use crate::base::{
    names::{NETWORK, name},
    outcome::{Code, Failure},
    output, secret_file,
};

/// Returns the given network name, else that of the tickets, else the default.
pub fn network_name(given: Option<&String>, tickets: &[Ticket]) -> Result<String, Failure> {
    let mut names = tickets.iter().map(|ticket| &ticket.network);
    let Some(first) = given.or_else(|| names.next()) else {
        return Ok(NETWORK.to_owned());
    };
    match tickets.iter().find(|ticket| ticket.network != *first) {
        Some(other) => Err(Failure::usage(
            format!(
                "the ticket is for network {:?}, not {first:?}",
                other.network
            ),
            "omit --network, or use a ticket for that network",
        )),
        None => Ok(name(first).unwrap_or_else(|_| first.clone())),
    }
}

/// Returns the network's secret from `QUORATE_SECRET`, the key file or the tickets, if any of them
/// is given. Fails if they disagree.
pub fn given_secret(
    tickets: &[Ticket],
    key_file: Option<&Path>,
) -> Result<Option<[u8; 32]>, Failure> {
    let of_tickets = tickets.first().map(|ticket| ticket.secret);
    if tickets
        .iter()
        .any(|ticket| Some(ticket.secret) != of_tickets)
    {
        return Err(Failure::new(
            Code::Damaged,
            "the tickets belong to networks with the same name but different secrets",
            "use tickets from one network only",
        ));
    }
    if let Some(secret) = secret_variable::read_checked(of_tickets, key_file)? {
        return Ok(Some(secret));
    }
    let Some(path) = key_file else {
        return Ok(of_tickets);
    };
    let key = secret_file::key(path, of_tickets)?;
    if key.is_new {
        let path = path.display();
        output::say(match of_tickets {
            Some(_) => format!("note: {path} did not exist, and now holds the ticket's secret"),
            None => format!(
                "warning: {path} did not exist, and now holds a new secret, which starts a new \
                 network; to join an existing one, stop this peer and correct --key-file"
            ),
        });
    }
    if of_tickets.is_some_and(|ticket| ticket != key.secret) {
        return Err(Failure::new(
            Code::Damaged,
            "the key file does not hold the secret of the ticket's network",
            "omit --key-file: the ticket contains the secret",
        ));
    }
    Ok(Some(key.secret))
}

/// Returns true if the ticket has an address that other machines can reach.
pub fn is_remote(ticket: &Ticket) -> bool {
    let is_loopback = |it: &Address| matches!(it, Address::Ip(it) if it.ip().is_loopback());
    !ticket.addresses.iter().all(is_loopback)
}

/// Describes a rendezvous directory that cannot be used.
pub fn no_rendezvous(error: &impl std::error::Error) -> Failure {
    Failure::new(
        Code::Failed,
        format!("cannot discover local peers: {}", with_causes(error)),
        "fix the directory, or set XDG_RUNTIME_DIR to a private directory that is writable",
    )
}
