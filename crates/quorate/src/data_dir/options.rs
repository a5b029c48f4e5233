//! The discovery options of the last start, in the file `discovery` of a data directory.
//!
//! ```text
//! quorate-discovery 1
//! listen 0.0.0.0:0            as given; absent if none was given
//! port 41641                  the port that was bound
//! lan
//! relay https://relay.example./
//! lookup dht
//! advertise gateway.example:7000
//! host quorate:7000
//! ticket 9a41... (64 digits) 192.0.2.8:7000
//! check 1f2e... (32 digits)
//! ```
//!
//! The file holds no secret of the network. A file that is damaged or has a newer version counts
//! as missing, because the options can be given again. Unknown lines are skipped.

use std::{
    fs::File,
    io::{self, ErrorKind, Read as _},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    path::Path,
};

use quorate_core::PeerId;
use quorate_net::{Address, Lookup, Relay};

use super::{
    identity::{check, unhex},
    io::write_whole,
};
use crate::{base::host_port::HostPort, limits::OPTIONS_FILE};

const NAME: &str = "discovery";
const HEADER: &str = "quorate-discovery 1";

/// Where a peer listens, and how it finds other peers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct DiscoveryOptions {
    pub(crate) listen: Option<SocketAddr>,
    /// The port of the last start, which is tried first if `listen` has none.
    pub(crate) port: Option<u16>,
    pub(crate) lan: bool,
    pub(crate) relays: Vec<Relay>,
    pub(crate) lookups: Vec<Lookup>,
    pub(crate) advertise: Vec<HostPort>,
    pub(crate) hosts: Vec<HostPort>,
    /// The peers that tickets name.
    pub(crate) tickets: Vec<(PeerId, Vec<Address>)>,
}

impl DiscoveryOptions {
    /// Returns the listen address, with port 0 for any port.
    pub(crate) fn listen_address(&self) -> SocketAddr {
        self.listen.unwrap_or(if self.implies_all_interfaces() {
            (Ipv6Addr::UNSPECIFIED, 0).into()
        } else {
            (Ipv4Addr::LOCALHOST, 0).into()
        })
    }

    fn implies_all_interfaces(&self) -> bool {
        self.lan
            || !(self.relays.is_empty() && self.lookups.is_empty() && self.advertise.is_empty())
    }

    /// Returns true if the options name a host or a ticket to join through.
    pub(crate) fn names_peers(&self) -> bool {
        !(self.hosts.is_empty() && self.tickets.is_empty())
    }

    /// Takes each option that is not set from `saved`, and returns those as command-line flags.
    pub(crate) fn restore(&mut self, saved: Self) -> Vec<String> {
        fn fill<T: ToString>(given: &mut Vec<T>, saved: Vec<T>, flag: &str) -> Vec<String> {
            if !given.is_empty() {
                return Vec::new();
            }
            *given = saved;
            let flag = |value: &T| format!("--{flag} {}", value.to_string());
            given.iter().map(flag).collect()
        }
        let mut flags = Vec::new();
        // A saved loopback address would defeat an option that is given to reach other machines.
        let defeats = |it: &SocketAddr| it.ip().is_loopback() && self.implies_all_interfaces();
        if let (None, Some(listen)) = (self.listen, saved.listen.filter(|it| !defeats(it))) {
            self.listen = Some(listen);
            flags.push(format!("--listen {listen}"));
        }
        if saved.lan && !self.lan {
            self.lan = true;
            flags.push("--lan".to_owned());
        }
        flags.extend(fill(&mut self.relays, saved.relays, "relay"));
        flags.extend(fill(&mut self.lookups, saved.lookups, "lookup"));
        flags.extend(fill(&mut self.advertise, saved.advertise, "advertise"));
        if !self.names_peers() {
            flags.extend(fill(&mut self.hosts, saved.hosts, "peer"));
            flags.extend(saved.tickets.iter().map(|_| "--peer TICKET".to_owned()));
            self.tickets = saved.tickets;
        }
        flags
    }

    /// Reads the options of a data directory. A file that cannot be used is logged and ignored.
    pub(crate) fn load(directory: &Path) -> Self {
        Self::read(directory).unwrap_or_else(|why| {
            let path = directory.join(NAME);
            let path = path.display();
            tracing::warn!(target: "quorate::disk", %path, why, "ignoring the saved options");
            Self::default()
        })
    }

    /// Reads the options of a data directory, or returns why its file cannot be used.
    pub(super) fn read(directory: &Path) -> Result<Self, &'static str> {
        let mut text = String::new();
        let file = File::open(directory.join(NAME));
        match file.and_then(|it| it.take(OPTIONS_FILE).read_to_string(&mut text)) {
            Ok(_) => Self::parse(&text),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Self::default()),
            Err(_) => Err("the file cannot be read"),
        }
    }

    /// Replaces the file atomically. Blocks for two fsyncs.
    pub(crate) fn save(&self, directory: &Path) -> io::Result<()> {
        write_whole(directory, NAME, self.text().as_bytes())
    }

    fn text(&self) -> String {
        let mut lines = vec![HEADER.to_owned()];
        lines.extend(self.listen.map(|it| format!("listen {it}")));
        lines.extend(self.port.map(|it| format!("port {it}")));
        lines.extend(self.lan.then(|| "lan".to_owned()));
        lines.extend(self.relays.iter().map(|it| format!("relay {it}")));
        lines.extend(self.lookups.iter().map(|it| format!("lookup {it}")));
        lines.extend(self.advertise.iter().map(|it| format!("advertise {it}")));
        lines.extend(self.hosts.iter().map(|it| format!("host {it}")));
        for (peer, addresses) in &self.tickets {
            let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
            lines.push(format!("ticket {peer} {}", addresses.join(" ")));
        }
        let text = lines.join("\n") + "\n";
        format!("{text}check {}\n", check(&text))
    }

    fn parse(text: &str) -> Result<Self, &'static str> {
        let damaged = "the file is damaged";
        let (body, stated) = text.rsplit_once("check ").ok_or(damaged)?;
        if stated.strip_suffix('\n') != Some(&check(body)) {
            return Err(damaged);
        }
        let mut lines = body.lines();
        if lines.next() != Some(HEADER) {
            return Err("a newer version wrote the file");
        }
        let mut options = Self::default();
        for line in lines {
            let (name, value) = line.split_once(' ').unwrap_or((line, ""));
            match name {
                "listen" => options.listen = value.parse().ok(),
                "port" => options.port = value.parse().ok(),
                "lan" => options.lan = true,
                "relay" => options.relays.extend(value.parse::<Relay>()),
                "lookup" => options.lookups.extend(value.parse::<Lookup>()),
                "advertise" => options.advertise.extend(value.parse::<HostPort>()),
                "host" => options.hosts.extend(value.parse::<HostPort>()),
                "ticket" => {
                    let mut words = value.split(' ');
                    let peer = words.next().and_then(unhex).map(PeerId).ok_or(damaged)?;
                    let addresses = words.filter_map(|word| word.parse().ok());
                    options.tickets.push((peer, addresses.collect()));
                }
                _ => {}
            }
        }
        Ok(options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIXTURE: &str = include_str!("fixtures/discovery-1.txt");

    fn all() -> DiscoveryOptions {
        DiscoveryOptions {
            listen: "0.0.0.0:0".parse().ok(),
            port: Some(41641),
            lan: true,
            relays: vec!["https://relay.example./".parse().unwrap()],
            lookups: vec!["dht".parse().unwrap()],
            advertise: vec!["gateway.example:7000".parse().unwrap()],
            hosts: vec!["quorate:7000".parse().unwrap()],
            tickets: vec![(PeerId([0x9a; 32]), vec!["192.0.2.8:7000".parse().unwrap()])],
        }
    }

    #[test]
    fn version_1_is_read_and_written_as_the_fixture_has_it() {
        assert_eq!(all().text(), FIXTURE);
        assert_eq!(DiscoveryOptions::parse(FIXTURE), Ok(all()));
    }

    #[test]
    fn a_damaged_or_newer_file_counts_as_missing() {
        let directory = tempfile::tempdir().unwrap();
        let newer = "quorate-discovery 2\nlan\n";
        let newer = format!("{newer}check {}\n", check(newer));
        for text in [
            "",
            &FIXTURE[..40],
            &FIXTURE.replace("41641", "41642"),
            &newer,
        ] {
            std::fs::write(directory.path().join(NAME), text).unwrap();
            let loaded = DiscoveryOptions::load(directory.path());
            assert_eq!(loaded, DiscoveryOptions::default());
        }
        all().save(directory.path()).unwrap();
        assert_eq!(DiscoveryOptions::load(directory.path()), all());
    }

    #[test]
    fn a_given_option_overrides_the_saved_one_and_keeps_the_others() {
        let mut given = DiscoveryOptions {
            relays: vec![Relay::Default],
            hosts: vec!["other:1".parse().unwrap()],
            ..DiscoveryOptions::default()
        };
        let flags = given.restore(all()).join(" ");
        let expected = "--listen 0.0.0.0:0 --lan --lookup dht --advertise gateway.example:7000";
        assert_eq!(flags, expected);
        assert_eq!(given.relays, [Relay::Default]);
        assert_eq!((given.hosts.len(), given.tickets.len()), (1, 0));
    }

    #[test]
    fn a_saved_loopback_address_does_not_defeat_lan_discovery() {
        let mut given = DiscoveryOptions {
            lan: true,
            ..DiscoveryOptions::default()
        };
        given.restore(DiscoveryOptions {
            listen: "127.0.0.1:7000".parse().ok(),
            ..DiscoveryOptions::default()
        });
        assert!(given.listen_address().ip().is_unspecified());
    }
}
