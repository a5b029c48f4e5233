//! The network's secret from `QUORATE_SECRET`.
//!
//! A peer with the wrong secret silently forms another network. An empty variable, and a variable
//! that contradicts a ticket or the key file, are therefore errors.

use std::path::Path;

use quorate::Ticket;
use quorate_env::unstable::is_simulated;

use crate::base::{
    outcome::{Code, Failure},
    secret_file,
};

const VARIABLE: &str = "QUORATE_SECRET";

/// Returns the secret in the variable, if the variable is set.
pub fn read() -> Result<Option<[u8; 32]>, Failure> {
    let Some(text) = std::env::var_os(VARIABLE).filter(|_| !is_simulated()) else {
        return Ok(None);
    };
    let text = text.to_string_lossy();
    if text.parse::<Ticket>().is_ok() {
        return Err(Failure::usage(
            format!("{VARIABLE} holds a ticket, not a key"),
            "put the ticket into QUORATE_UP_PEER instead",
        ));
    }
    let secret = secret_file::decode_key(&text).map_err(|problem| {
        let problem = match text.trim() {
            "" => "is empty",
            _ => &problem,
        };
        Failure::usage(
            format!("{VARIABLE} {problem}"),
            "use the same key on every peer; `openssl rand -hex 32` creates one for a new network",
        )
    })?;
    Ok(Some(secret))
}

/// Like [`read`], and checks that the tickets and the key file have the same secret.
pub(super) fn read_checked(
    of_tickets: Option<[u8; 32]>,
    key_file: Option<&Path>,
) -> Result<Option<[u8; 32]>, Failure> {
    let Some(secret) = read()? else {
        return Ok(None);
    };
    let differs = |other: &str| {
        Failure::new(
            Code::Damaged,
            format!("{VARIABLE} and {other} hold different secrets"),
            format!("keep the one that the other peers use: unset {VARIABLE}, or omit {other}"),
        )
    };
    if of_tickets.is_some_and(|other| other != secret) {
        return Err(differs("the ticket"));
    }
    if let Some(path) = key_file
        && secret_file::key(path, Some(secret))?.secret != secret
    {
        return Err(differs("--key-file"));
    }
    Ok(Some(secret))
}
