//! What the user wants a peer to be, checked.

use std::{net::SocketAddr, path::PathBuf};

use clap::{Args, ValueEnum};
use quorate::{Bootstrap, GroupProfile, Ticket, TicketError, Tuning};

use crate::{
    names::{self, GROUP, NETWORK, name},
    outcome::Failure,
    words::parse::listen_address,
};

use super::policy::{Policy, policy};

/// Options of `quorate up`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct UpArgs {
    /// The network to be a peer of.
    ///
    /// [default: that of the ticket, else default]
    #[arg(long, value_name = "NAME", value_parser = name)]
    pub(crate) network: Option<String>,
    /// The group to take part in.
    #[arg(long, value_name = "NAME", default_value = GROUP, value_parser = name)]
    pub(crate) group: String,
    /// Where to listen for other peers; port 0 is any free one.
    ///
    /// An address is IP:PORT, HOST:PORT, PORT for 127.0.0.1, or :PORT for every IPv4 interface.
    #[arg(long, value_name = "ADDRESS", default_value = ANY_PORT, value_parser = listen_address)]
    pub(crate) listen: SocketAddr,
    /// Where to serve HTTP, in the same forms as --listen; port 0 is any free one.
    #[arg(long, value_name = "ADDRESS", default_value = ANY_PORT, value_parser = listen_address)]
    pub(crate) http: SocketAddr,
    /// A ticket of a peer elsewhere, as its `quorate up` printed it; may be given several times.
    ///
    /// Without --expect and --bootstrap, a peer with a ticket joins and never founds a group.
    #[arg(long, value_name = "TICKET", value_parser = ticket)]
    pub(crate) peer: Vec<Ticket>,
    /// The timeouts and transport settings to start with; use the same on every peer of a group.
    #[arg(
        long,
        value_name = "PROFILE",
        default_value = "lan",
        ignore_case = true
    )]
    pub(crate) profile: Profile,
    /// The file that holds the network's secret, such as DIR/key of another peer's data directory.
    ///
    /// A missing file is created, with the secret of the ticket or else with a new secret.
    ///
    /// [default: key in the user's data directory, under quorate/NETWORK]
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// Where to keep the peer's log, its state and its key, so that it survives its process and
    /// comes back as itself; made where there is none.
    ///
    /// [default: the first of quorate/NETWORK/GROUP/1, 2, ... in the user's data directory that no
    /// peer uses]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Keep all of that in memory only: once the process ends, the peer is forgotten.
    #[arg(long, conflicts_with_all = ["data_dir", "checkpoint"])]
    pub(crate) memory: bool,
    /// When to keep the state, so that the log before it can go: each time that so much was written
    /// (32MiB), so many entries (100000) or after so long (60s), several of these separated by
    /// commas; `manual` for only when asked, `never` for the whole log to stay.
    ///
    /// Sizes may be written as 32MB, 32M or 1.5GiB, and durations as 5m, 1.5h or 1d. A lower-case m
    /// means minutes.
    ///
    /// [default: 32MiB]
    #[arg(long, value_name = "POLICY", value_parser = policy)]
    pub(crate) checkpoint: Option<Policy>,
    /// Start although the latest checkpoint holds a state of another kind, as another release wrote
    /// it: from an older one of the right kind, else from the log or the other peers.
    #[arg(long, conflicts_with = "memory")]
    pub(crate) accept_older: bool,
    /// Found the group with so many peers: waits until they have found each other.
    #[arg(
        long,
        value_name = "N",
        allow_negative_numbers = true,
        value_parser = founders,
        conflicts_with = "bootstrap"
    )]
    pub(crate) expect: Option<usize>,
    /// Found the group alone, or only join one.
    #[arg(long, alias = "form", value_name = "MODE")]
    pub(crate) bootstrap: Option<BootstrapMode>,
    /// The file that holds the token which HTTP clients must show.
    #[arg(long, value_name = "FILE")]
    pub(crate) http_token_file: Option<PathBuf>,
    /// Print whole ids instead of their first ten digits.
    #[arg(long)]
    pub(crate) full_ids: bool,
    /// Print where the peer is as one JSON object on one line, the only one on stdout.
    #[arg(long)]
    pub(crate) json: bool,
}

/// How a group comes to be, other than by itself.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum BootstrapMode {
    /// Found it at once; others join.
    Alone,
    /// Never found one: wait for one to join.
    Join,
}

/// The kind of network between the peers.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Profile {
    /// Start with short timeouts, and adapt them to slow links.
    Lan,
    /// Start with long timeouts: fewer heartbeats, slower failover.
    Wan,
}

impl Profile {
    /// Returns the timeouts of the group.
    pub(super) fn group(self) -> GroupProfile {
        match self {
            Self::Lan => GroupProfile::lan(),
            Self::Wan => GroupProfile::wan(),
        }
    }

    /// Returns the QUIC settings.
    pub(super) fn tuning(self) -> Tuning {
        match self {
            Self::Lan => Tuning::lan(),
            Self::Wan => Tuning::wan(),
        }
    }
}

const ANY_PORT: &str = "127.0.0.1:0";

const EXAMPLES: &str = "\
Examples:
  quorate up                     one peer; run it in three terminals for a group of three
  quorate up --expect 3          found the group only once three peers have found each other
  quorate up --http 127.0.0.1:8080
  quorate up --memory            keep nothing on the disk
  quorate up --data-dir ~/shop-1              another directory for each peer
  quorate up --listen 0.0.0.0:7000            let peers of other machines in ...
  quorate up --listen 0.0.0.0:0 --peer TICKET ... which join with the ticket it printed
";

impl UpArgs {
    /// Returns how the group is to come to be; nothing if nothing was said.
    pub(crate) fn bootstrap(&self) -> Option<Bootstrap> {
        match (self.expect, self.bootstrap) {
            (Some(n), _) => Some(Bootstrap::Expect(n)),
            (None, Some(BootstrapMode::Alone)) => Some(Bootstrap::Alone),
            (None, Some(BootstrapMode::Join)) => Some(Bootstrap::Join),
            (None, None) => None,
        }
    }

    /// Returns the name of the network: the one that was given, else the tickets', else the usual.
    ///
    /// # Errors
    /// They do not agree.
    pub(crate) fn network(&self) -> Result<String, Failure> {
        let mut names = self.peer.iter().map(|ticket| &ticket.network);
        let Some(first) = self.network.as_ref().or_else(|| names.next()) else {
            return Ok(NETWORK.to_owned());
        };
        match self.peer.iter().find(|ticket| ticket.network != *first) {
            Some(other) => Err(Failure::usage(
                format!(
                    "the ticket is of network {:?}, not {first:?}",
                    other.network
                ),
                "leave --network out, or get a ticket of that network",
            )),
            None => Ok(name(first).unwrap_or_else(|_| first.clone())),
        }
    }

    /// Returns the command that starts another peer of the same group.
    pub(crate) fn another(&self) -> String {
        let network = self.network.as_deref().unwrap_or(NETWORK);
        let mut command = names::up(network, &self.group);
        if !self.peer.is_empty() {
            command += " --peer TICKET";
        }
        if self.profile == Profile::Wan {
            command += " --profile wan";
        }
        if let Some(file) = &self.key_file {
            command += &format!(" --key-file {}", file.display());
        }
        command
    }

    /// Checks what the options mean together.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        if !self.http.ip().is_loopback() && self.http_token_file.is_none() {
            return Err(Failure::usage(
                format!("--http {} can be reached from other machines", self.http),
                "add --http-token-file FILE with a secret that clients must show, or listen on \
                 127.0.0.1",
            ));
        }
        Ok(())
    }
}

fn ticket(text: &str) -> Result<Ticket, String> {
    text.parse().map_err(|error: TicketError| error.to_string())
}

fn founders(text: &str) -> Result<usize, String> {
    let most = quorate::limits::FOUNDERS;
    match text.parse() {
        Ok(0) => Err("a group is founded by at least one peer: use --expect 1 or more".to_owned()),
        Ok(n) if n > most => Err(format!("at most {most} peers found a group: the rest join")),
        Ok(n) => Ok(n),
        Err(_) => Err(format!("expected a number of peers from 1 to {most}")),
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser};

    use super::*;

    #[derive(Parser)]
    struct Up {
        #[command(flatten)]
        args: UpArgs,
    }

    #[test]
    fn form_is_a_hidden_alias_of_bootstrap() {
        for flag in ["--bootstrap", "--form"] {
            for (mode, expected) in [("alone", Bootstrap::Alone), ("join", Bootstrap::Join)] {
                let args = Up::parse_from(["up", flag, mode]).args;
                assert_eq!(args.bootstrap(), Some(expected));
            }
            assert!(Up::try_parse_from(["up", flag, "join", "--expect", "3"]).is_err());
        }
        let help = Up::command().render_long_help().to_string();
        assert!(
            help.contains("--bootstrap") && !help.contains("--form"),
            "{help}"
        );
    }

    #[test]
    fn a_profile_selects_both_the_timeouts_and_the_transport() {
        let selected = |arguments: &[&str]| {
            let profile = Up::parse_from(arguments).args.profile;
            (profile.group(), profile.tuning().idle)
        };
        let lan = (GroupProfile::lan(), Tuning::lan().idle);
        assert_eq!(selected(&["up"]), lan);
        assert_eq!(selected(&["up", "--profile", "lan"]), lan);
        let wan = (GroupProfile::wan(), Tuning::wan().idle);
        assert_eq!(selected(&["up", "--profile", "WAN"]), wan);
    }
}
