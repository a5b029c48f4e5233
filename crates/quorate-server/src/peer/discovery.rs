//! The discovery options of `quorate up` and of the mesh commands: how a peer finds the peers on
//! other machines.

mod peer_source;

use std::path::{Path, PathBuf};

use clap::Args;
use quorate::{
    NetworkBuilder, Ticket,
    discovery::{HostPort, Lookup, Relay},
    limits::HOSTS,
};

use crate::base::{outcome::Failure, secret_file};

use peer_source::PeerSource;
pub use peer_source::read_file;

pub const HEADING: &str = "Discovery";

/// The options that select discovery sources.
#[derive(Debug, Args)]
pub struct DiscoveryArgs {
    /// A peer to join: the ticket that it has printed, its HOST:PORT, or @FILE with one
    /// of those on each line. May be repeated.
    ///
    /// A ticket contains the network's secret. HOST:PORT needs the same --key-file on all peers.
    /// The name is resolved again every few seconds, all its records are tried, and they may
    /// include this peer.
    ///
    /// Without --expect or --bootstrap, a server with this option only joins and never
    /// bootstraps a group.
    #[arg(
        long,
        value_name = "TICKET|HOST:PORT|@FILE",
        value_parser = peer_source::parse,
        help_heading = HEADING
    )]
    peer: Vec<PeerSource>,
    /// Find the peers on the local network that have the same secret, through mDNS.
    #[arg(long, help_heading = HEADING)]
    lan: bool,
    /// Connect through this relay server where no direct connection is possible, as behind NAT.
    /// `default` selects the public relays of iroh's makers. May be repeated.
    #[arg(long, value_name = "URL|default", help_heading = HEADING)]
    relay: Vec<Relay>,
    /// Send the token in this file to the relays that --relay gives by URL. The data directory
    /// does not remember this option.
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    relay_token_file: Option<PathBuf>,
    /// Publish this peer's addresses and look up those of other members, so that the group finds
    /// itself after all its addresses have changed. May be repeated.
    ///
    /// `dns` uses the public servers of iroh's makers, and `dht` the public Mainline DHT. For your
    /// own servers, use `dns=URL` (a pkarr server), `dns=DOMAIN` (look up under that domain) or
    /// `dht=HOST:PORT` (a bootstrap node).
    #[arg(long, value_name = "dns|dht", help_heading = HEADING)]
    lookup: Vec<Lookup>,
    /// Another address at which this peer can be reached, such as a forwarded port. May be
    /// repeated.
    #[arg(long, value_name = "HOST:PORT", help_heading = HEADING)]
    advertise: Vec<HostPort>,
    /// The hosts from --peer, once [`Self::load`] has read its files.
    #[arg(skip)]
    hosts: Vec<HostPort>,
    /// The content of --relay-token-file, once [`Self::load`] has read it.
    #[arg(skip)]
    relay_token: Option<String>,
}

impl DiscoveryArgs {
    /// Checks the options and reads the files that they name. Returns the tickets.
    pub fn load(&mut self) -> Result<Vec<Ticket>, Failure> {
        self.check_features()?;
        self.relay_token = self
            .relay_token_file
            .as_deref()
            .map(relay_token)
            .transpose()?;
        let mut tickets = Vec::new();
        for source in std::mem::take(&mut self.peer) {
            source.load(&mut tickets, &mut self.hosts)?;
        }
        self.hosts.sort_unstable();
        self.hosts.dedup();
        if self.hosts.len() > HOSTS {
            return Err(Failure::usage(
                format!("--peer names {} hosts (limit: {HOSTS})", self.hosts.len()),
                "name fewer: a peer learns of the other members from any one of them",
            ));
        }
        Ok(tickets)
    }

    fn check_features(&self) -> Result<(), Failure> {
        let is_dht = |lookup: &Lookup| matches!(lookup, Lookup::Dht | Lookup::DhtNode(_));
        let (dht, dns): (Vec<_>, Vec<_>) = self.lookup.iter().partition(|it| is_dht(it));
        let (dht, dns, relay) = (!dht.is_empty(), !dns.is_empty(), !self.relay.is_empty());
        let needs = [
            (self.lan, "--lan", "mdns", cfg!(feature = "mdns")),
            (relay, "--relay", "relay", cfg!(feature = "relay")),
            (
                dns,
                "--lookup dns",
                "dns-lookup",
                cfg!(feature = "dns-lookup"),
            ),
            (
                dht,
                "--lookup dht",
                "dht-lookup",
                cfg!(feature = "dht-lookup"),
            ),
        ];
        match needs.iter().find(|(used, _, _, built)| *used && !built) {
            Some((_, flag, feature, _)) => Err(Failure::usage(
                format!("this program was built without support for {flag}"),
                format!("build it with `--features {feature}`"),
            )),
            None => Ok(()),
        }
    }

    /// Applies all options except the tickets, which [`Self::load`] has returned.
    pub fn apply(&self, mut builder: NetworkBuilder) -> NetworkBuilder {
        if self.lan {
            builder = builder.lan();
        }
        builder = fold(builder, &self.hosts, NetworkBuilder::add_host);
        builder = fold(builder, &self.relay, NetworkBuilder::relay);
        builder = fold(
            builder,
            self.relay_token.as_slice(),
            NetworkBuilder::relay_token,
        );
        builder = fold(builder, &self.lookup, NetworkBuilder::lookup);
        fold(builder, &self.advertise, NetworkBuilder::advertise)
    }

    /// Returns true if any option names a peer or a source. Call it before [`Self::load`].
    pub fn has_sources(&self) -> bool {
        !self.peer.is_empty() || self.is_remote()
    }

    /// Returns true if an option other than a ticket reaches beyond this machine.
    pub fn is_remote(&self) -> bool {
        let is_local = |host: String| match host.parse::<std::net::SocketAddr>() {
            Ok(address) => address.ip().is_loopback(),
            Err(_) => host.starts_with("localhost:"),
        };
        let has_server = !self.relay.is_empty() || !self.lookup.is_empty();
        self.lan || has_server || !self.hosts.iter().map(HostPort::to_string).all(is_local)
    }

    /// Returns the flags that another peer needs to find this one, each after a space.
    pub(crate) fn shared_flags(&self) -> String {
        let lan = self.lan.then(|| " --lan".to_owned());
        let hosts = self.hosts.iter().map(|it| format!(" --peer {it}"));
        let relays = self.relay.iter().map(|it| format!(" --relay {it}"));
        let lookups = self.lookup.iter().map(|it| format!(" --lookup {it}"));
        let token = self
            .relay_token_file
            .iter()
            .map(|_| " --relay-token-file FILE".to_owned());
        let flags = lan.into_iter().chain(hosts).chain(relays).chain(token);
        flags.chain(lookups).collect()
    }
}

fn relay_token(path: &Path) -> Result<String, Failure> {
    // The value may be the token itself, so the message does not repeat it.
    path.symlink_metadata().map_err(|error| {
        Failure::usage(
            format!("cannot read the file named by --relay-token-file: {error}"),
            "give the path of a file that holds the relay's token, not the token itself",
        )
    })?;
    secret_file::token(path)
}

fn fold<T: Clone>(
    builder: NetworkBuilder,
    values: &[T],
    add: fn(NetworkBuilder, T) -> NetworkBuilder,
) -> NetworkBuilder {
    values.iter().cloned().fold(builder, add)
}
