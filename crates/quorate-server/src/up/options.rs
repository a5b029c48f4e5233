//! The options of `quorate up`.

use std::{net::SocketAddr, path::PathBuf};

use clap::{Args, ValueEnum};
use quorate::{Bootstrap, GroupId, Network, Ticket};
use quorate_http::unstable::{TrustedProxy, parse};

use crate::{
    base::{
        names::{self, GROUP, name},
        outcome::Failure,
        output::log::LogOptions,
        words::parse::listen_address,
    },
    peer::{
        discovery::{self, DiscoveryArgs},
        network_name,
        profile::{Controller, Profile},
        tags::TagArgs,
    },
};

use super::{
    crash_port::CrashPort,
    invitation,
    pages::PageOptions,
    policy::{Policy, policy},
    private_paths::OptionPaths,
    tls::TlsOptions,
};

/// Options of `quorate up`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct UpArgs {
    #[arg(skip)]
    pub(crate) program: Program,
    #[arg(skip)]
    pub(crate) paths: OptionPaths,
    /// The network to join.
    ///
    /// [default: the ticket's network, or else the application's name or default]
    #[arg(long, value_name = "NAME", value_parser = name)]
    pub(crate) network: Option<String>,
    /// The group to join.
    #[arg(long, value_name = "NAME", default_value = GROUP, value_parser = name)]
    pub(crate) group: String,
    /// The UDP address on which to listen for other peers. Port 0 picks a free port.
    ///
    /// An address is IP:PORT, HOST:PORT, PORT for 127.0.0.1, or :PORT for every IPv4 interface.
    /// `[::]:PORT` is every IPv4 and IPv6 interface. A data directory remembers this option.
    ///
    /// [default: 127.0.0.1:0, or `[::]:0` with --lan, --relay, --lookup or --advertise]
    #[arg(long, value_name = "ADDRESS", value_parser = listen_address)]
    pub(crate) listen: Option<SocketAddr>,
    /// The address of the HTTP API, in the same forms as --listen.
    #[arg(long, value_name = "ADDRESS", default_value = ANY_PORT, value_parser = listen_address)]
    pub(crate) http: SocketAddr,
    /// The tickets from --peer, once its files are read.
    #[arg(skip)]
    pub(crate) peer: Vec<Ticket>,
    /// Join a group whose admission is closed, with the output of `quorate invite` or a file that
    /// holds it. The invitation names the network and the group, and is ignored at a restart.
    ///
    /// With an invitation from another machine, --listen defaults to `[::]:0`.
    #[arg(
        long,
        value_name = "INVITATION|@FILE",
        value_parser = invitation::parse,
        conflicts_with = "expect"
    )]
    pub(crate) invite: Option<invitation::Source>,
    /// The timeouts and transport settings to start with; use the same on every peer of a group.
    #[arg(
        long,
        value_name = "PROFILE",
        default_value = "lan",
        ignore_case = true
    )]
    pub(crate) profile: Profile,
    /// The congestion controller of the data that this peer sends.
    #[arg(
        long,
        value_name = "NAME",
        default_value = "loss-tolerant",
        ignore_case = true
    )]
    pub(crate) congestion_control: Controller,
    /// Never compress the snapshots that this peer sends or receives.
    ///
    /// Slow links compress them by default. The size of a compressed message reveals something
    /// about the values in it.
    #[arg(long)]
    pub(crate) no_compression: bool,
    /// The TCP port on which other voters notice at once that this process has ended, or `off`.
    ///
    /// The peer listens on the IP address of --listen, and announces the port to its members. Fix
    /// the port for a firewall. Without the connection, a failover waits for an election timeout.
    #[arg(long, value_name = "PORT|off", default_value = "auto", value_parser = CrashPort::parse)]
    pub(crate) crash_port: CrashPort,
    /// The file that holds the network's secret, such as DIR/key of another peer's data directory.
    ///
    /// A missing file is created, with the ticket's secret or else with a new secret. The
    /// variable QUORATE_SECRET can hold the secret instead, as 64 hexadecimal digits.
    ///
    /// [default: quorate/NETWORK/key in the user's data directory]
    #[arg(long, value_name = "FILE")]
    pub(crate) key_file: Option<PathBuf>,
    /// The directory for the peer's log, checkpoints and identity. It is created if missing.
    ///
    /// [default: the first unused one of quorate/NETWORK/GROUP/1, 2, ... in the user's data
    /// directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Keep everything in memory. The peer's data and identity are lost when the process exits.
    #[arg(long, conflicts_with_all = ["data_dir", "checkpoint"])]
    pub(crate) memory: bool,
    /// When to write a checkpoint, which allows the log before it to be compacted.
    ///
    /// Give a size written (32MiB), a number of entries (100000) or a duration (60s), or several
    /// separated by commas: the first one reached triggers a checkpoint. `manual` writes
    /// checkpoints only on request. `never` keeps the whole log.
    ///
    /// K, M and G are powers of 1000, and KiB, MiB and GiB are powers of 1024. 5m is five minutes,
    /// 5M is five million bytes, and 5 is five entries. Fractions work too: 1.5GiB, 1.5h.
    ///
    /// [default: 32MiB, or 3/4 of what the last checkpoint has written if that is more]
    #[arg(long, value_name = "POLICY", value_parser = policy)]
    pub(crate) checkpoint: Option<Policy>,
    /// Start even if the newest checkpoint has an incompatible state format, as from another
    /// release. The peer uses an older compatible checkpoint, or else the log or the other peers.
    #[arg(long, conflicts_with = "memory")]
    pub(crate) accept_older: bool,
    /// Serve data that a migration of a later version of the application has changed.
    ///
    /// Without this option, such a peer only replicates the data and votes.
    #[arg(long)]
    pub(crate) accept_unknown_migrations: bool,
    /// Bootstrap the group once N peers, including this one, are connected.
    #[arg(
        long,
        value_name = "N",
        allow_negative_numbers = true,
        value_parser = expected_peers,
        conflicts_with = "bootstrap"
    )]
    pub(crate) expect: Option<usize>,
    /// How to bootstrap the group.
    ///
    /// [default: join a discovered group, or bootstrap one if there is none]
    #[arg(long, alias = "form", value_name = "MODE")]
    pub(crate) bootstrap: Option<BootstrapMode>,
    /// A file that contains the bearer token that HTTP clients must send. Required unless --http is
    /// a loopback address.
    #[arg(long, value_name = "FILE")]
    pub(crate) http_token_file: Option<PathBuf>,
    /// Append one line of JSON to this file for each HTTP request, with its principal, action, key
    /// and result. No line holds a value or a token. The file may be a FIFO or /dev/stdout.
    #[arg(long, value_name = "FILE")]
    pub(crate) audit_log: Option<PathBuf>,
    /// Let the web pages of this origin call the HTTP API, such as `http://localhost:5173`. Can be
    /// repeated. Those pages are administrators while the peer requires no token.
    #[arg(long, value_name = "ORIGIN", value_parser = parse::origin)]
    pub(crate) http_allow_origin: Vec<String>,
    /// Take the client's address from X-Forwarded-For in requests from this reverse proxy: an IP
    /// address, or a network such as 10.0.0.0/8. Can be repeated. The audit log and the rate limit
    /// on wrong tokens use that address.
    #[arg(long, value_name = "ADDRESS", value_parser = parse::trusted_proxy)]
    pub(crate) http_trusted_proxy: Vec<TrustedProxy>,
    /// Refuse HTTP connections beyond this number.
    ///
    /// [default: 16000, or fewer with less than 4 GiB of memory or a low `ulimit -Hn`]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) http_max_connections: Option<u32>,
    /// Refuse watches beyond this number, apart from a reserve for other tokens.
    ///
    /// [default: five eighths of the connections, which is 10000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) http_max_watches: Option<u32>,
    #[command(flatten)]
    pub(crate) tls: TlsOptions,
    #[command(flatten)]
    pub(crate) pages: PageOptions,
    /// Read options from a TOML file. Its keys are the flags without their leading dashes.
    ///
    /// Each option also has a variable, such as QUORATE_UP_DATA_DIR for --data-dir. A flag
    /// overrides a variable, and a variable overrides the file. Relative paths in the file start at
    /// the file's directory.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) log: LogOptions,
    /// Do not print the ticket, which holds the network's secret. `quorate ticket` prints it later.
    #[arg(long)]
    pub(crate) no_ticket: bool,
    /// Print full ids instead of their first ten digits.
    #[arg(long)]
    pub(crate) full_ids: bool,
    /// Print the peer's id, addresses and ticket as one line of JSON, the only output on stdout.
    #[arg(long)]
    pub(crate) json: bool,
    #[command(flatten)]
    pub(crate) tags: TagArgs,
    #[command(flatten)]
    pub(crate) discovery: DiscoveryArgs,
    /// Forget the --listen, discovery and membership options that the data directory remembers from
    /// earlier starts, and use only those given now.
    #[arg(long, help_heading = discovery::HEADING)]
    pub(crate) reset_discovery: bool,
    #[command(flatten)]
    pub(crate) role: super::role::RoleArgs,
    #[command(flatten)]
    pub(crate) safeguards: super::safeguards::SafeguardArgs,
    #[command(flatten)]
    pub(super) backup: super::backup::BackupFlags,
}

/// The program that runs the server.
#[derive(Clone, Debug, Default)]
pub(crate) struct Program {
    /// The application's version, which may be empty. `quorate up` is no application.
    pub(crate) version: Option<String>,
    /// The words that start the server.
    pub(crate) command: String,
    /// The network, unless anything else names one.
    pub(crate) network: String,
    /// The name of the state machine.
    pub(crate) machine: String,
    pub(crate) has_banner: bool,
}

/// The values of `--bootstrap`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum BootstrapMode {
    /// Bootstrap a new group immediately, with this peer as its only voter.
    Alone,
    /// Never bootstrap: wait for an existing group and join it.
    Join,
}

const ANY_PORT: &str = "127.0.0.1:0";

pub(crate) const EXAMPLES: &str = "\
The peer logs to stderr. While stderr is blocked, the peer keeps running, buffers the newest 256 KiB
of its log, and later reports how many lines it dropped. At exit it waits at most 1 s for stderr.

Examples:
  quorate up                                   run this in three terminals for a group of three
  quorate up --expect 3                        bootstrap the group once 3 peers are connected
  quorate up --http 127.0.0.1:8080             serve HTTP on a fixed port
  quorate up --memory                          store no data on disk
  quorate up --data-dir ~/shop-1               each peer needs its own directory
  quorate up --listen 0.0.0.0:7000             accept peers from other machines
  quorate up --listen 0.0.0.0:0 --peer TICKET  join a peer on another machine
  quorate up --invite INVITATION               join a group whose admission is closed
  quorate up --lan --key-file KEY --expect 3   run this on three machines of a LAN
  quorate up --relay default                   print a ticket that works from behind NAT
";

impl UpArgs {
    /// Returns the bootstrap mode, if the user chose one.
    pub(crate) fn bootstrap(&self) -> Option<Bootstrap> {
        match (self.expect, self.bootstrap) {
            (Some(n), _) => Some(Bootstrap::Expect(n)),
            (None, Some(BootstrapMode::Alone)) => Some(Bootstrap::Alone),
            (None, Some(BootstrapMode::Join)) => Some(Bootstrap::Join),
            (None, None) => None,
        }
    }

    /// Returns the name of the network: that of `--network`, else the tickets', else the default.
    ///
    /// # Errors
    /// A ticket is for another network than `--network` or the other tickets.
    pub(crate) fn network(&self) -> Result<String, Failure> {
        let default = self.peer.is_empty().then_some(&self.program.network);
        network_name(self.network.as_ref().or(default), &self.peer)
    }

    /// Returns the id that the group has with this secret.
    pub(crate) fn group_id(&self, network: &Network, secret: &[u8; 32]) -> GroupId {
        let key = network.ticket(*secret).group_key(&self.group);
        key.group_id(&self.program.machine)
    }

    /// Returns the command that starts another peer of the same group.
    pub(crate) fn another(&self) -> String {
        let network = self.network.as_deref().unwrap_or(&self.program.network);
        let mut command = self.program.command.clone();
        command += &names::selection(&self.program.network, network, &self.group);
        if !self.peer.is_empty() {
            command += " --peer TICKET";
        }
        if let Some(address) = self.listen.filter(|address| address.ip().is_unspecified()) {
            command += &format!(" --listen {address}");
        }
        command += &self.discovery.shared_flags();
        if self.profile == Profile::Wan {
            command += " --profile wan";
        }
        if let Some(file) = &self.key_file {
            command += &format!(" --key-file {}", file.display());
        }
        command
    }

    /// Checks the combination of options.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        self.role.check(self.bootstrap())?;
        if self.invite.is_some() && self.bootstrap == Some(BootstrapMode::Alone) {
            return Err(Failure::usage(
                "--invite conflicts with --bootstrap alone: an invited peer only joins",
                "omit --bootstrap",
            ));
        }
        if !self.http.ip().is_loopback() && self.http_token_file.is_none() {
            return Err(Failure::usage(
                format!("--http {} can be reached from other machines", self.http),
                "add --http-token-file FILE to require a bearer token, or listen on 127.0.0.1",
            ));
        }
        Ok(())
    }
}

fn expected_peers(text: &str) -> Result<usize, String> {
    let most = quorate::limits::VOTERS;
    match text.parse() {
        Ok(0) => Err("a group needs at least one peer: use --expect 1 or more".to_owned()),
        Ok(n) if n > most => Err(format!(
            "at most {most} peers can bootstrap a group: more can join later"
        )),
        Ok(n) => Ok(n),
        Err(_) => Err(format!("expected a number of peers from 1 to {most}")),
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser};
    use quorate::{GroupProfile, Tuning};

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
