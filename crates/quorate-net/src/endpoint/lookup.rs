//! [`Lookup`], a service that maps a peer's id to its current addresses.
//!
//! Anybody who knows a peer's id can read its record. A peer with a relay therefore publishes only
//! the relay, and a peer without one publishes its IP addresses.

use std::{borrow::Cow, fmt, str::FromStr};

use iroh::{
    address_lookup::{AddrFilter, DnsAddressLookup, N0_DNS_PKARR_RELAY_PROD},
    endpoint::Builder,
};

use super::{EndpointOptions, OptionError, http_url, missing_feature, pkarr::PkarrOptions};
use crate::{address::is_like_bridge, limits::PUBLISHED_ADDRESSES, presets::BindError};

/// A service that publishes this peer's addresses under its id, and resolves the ids of others.
///
/// Records are signed by their peer, so a service can withhold an address but cannot forge one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum Lookup {
    /// `dns`: the public DNS and pkarr server of n0, the maker of iroh.
    Dns,
    /// `dns=URL`: a pkarr server such as `iroh-dns-server`, which publishes and resolves over HTTP.
    PkarrServer(String),
    /// `dns=DOMAIN`: resolves through DNS under this domain, and publishes nothing. DNS answers
    /// carry no signature, but a wrong address only fails the TLS handshake.
    DnsDomain(String),
    /// `dht`: the public BitTorrent Mainline DHT.
    Dht,
    /// `dht=HOST:PORT`: a bootstrap node of a private Mainline DHT.
    DhtNode(String),
}

impl fmt::Display for Lookup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dns => f.write_str("dns"),
            Self::PkarrServer(server) | Self::DnsDomain(server) => write!(f, "dns={server}"),
            Self::Dht => f.write_str("dht"),
            Self::DhtNode(node) => write!(f, "dht={node}"),
        }
    }
}

impl FromStr for Lookup {
    type Err = OptionError;

    fn from_str(text: &str) -> Result<Self, OptionError> {
        let (kind, server) = match text.split_once('=') {
            Some((kind, server)) => (kind, Some(server.trim())),
            None => (text, None),
        };
        let lookup = match (kind.trim().to_ascii_lowercase().as_str(), server) {
            ("dns", None) => Some(Self::Dns),
            ("dns", Some(domain)) if is_host(domain) => Some(Self::DnsDomain(domain.to_owned())),
            ("dns", Some(url)) => server_url(url).map(Self::PkarrServer),
            ("dht", None) => Some(Self::Dht),
            ("dht", Some(node)) if is_host_and_port(node) => Some(Self::DhtNode(node.to_owned())),
            _ => None,
        };
        lookup.ok_or_else(|| invalid(text))
    }
}

/// Normalizes a pkarr server's URL, without the slash that iroh adds to the path of a relay.
fn server_url(text: &str) -> Option<String> {
    let parsed = http_url(text)?;
    let mut url = (*parsed).clone();
    if !text.ends_with('/') {
        url.set_path(parsed.path().trim_end_matches('/'));
    }
    Some(url.into())
}

fn invalid(text: &str) -> OptionError {
    OptionError {
        kind: "lookup",
        text: text.to_owned(),
        expected: "dns, dns=URL, dns=DOMAIN, dht or dht=HOST:PORT",
    }
}

fn is_host(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
    !text.is_empty() && text.bytes().all(allowed)
}

fn is_host_and_port(text: &str) -> bool {
    text.split_once(':')
        .is_some_and(|(host, port)| is_host(host) && port.parse().is_ok_and(|port: u16| port != 0))
}

pub(super) fn configure(
    mut builder: Builder,
    options: &EndpointOptions,
) -> Result<Builder, BindError> {
    let filter = published(options);
    let pkarr = |url: &str| match http_url(url) {
        Some(server) => Ok(PkarrOptions {
            server,
            filter: filter.clone(),
        }),
        None => Err(BindError::new(invalid(url))),
    };
    for lookup in &options.lookups {
        builder = match lookup {
            Lookup::Dht | Lookup::DhtNode(_) => builder,
            _ if !cfg!(feature = "dns-lookup") => return Err(missing_feature("dns-lookup")),
            Lookup::Dns => builder
                .address_lookup(pkarr(N0_DNS_PKARR_RELAY_PROD)?)
                .address_lookup(DnsAddressLookup::n0_dns()),
            Lookup::PkarrServer(url) => builder.address_lookup(pkarr(url)?),
            Lookup::DnsDomain(domain) => {
                builder.address_lookup(DnsAddressLookup::builder(domain.clone()))
            }
        };
    }
    let nodes = options.lookups.iter().filter_map(|lookup| match lookup {
        Lookup::DhtNode(node) => Some(node.clone()),
        _ => None,
    });
    let nodes: Vec<String> = nodes.collect();
    if !nodes.is_empty() {
        builder = add_dht(builder, Some(nodes), filter.clone())?;
    }
    if options.lookups.contains(&Lookup::Dht) {
        builder = add_dht(builder, None, filter)?;
    }
    Ok(builder)
}

/// Selects the addresses to publish. A record that is too large would not be published at all.
fn published(options: &EndpointOptions) -> AddrFilter {
    if !options.relays.is_empty() {
        return AddrFilter::relay_only();
    }
    let advertised = options.advertise.clone();
    AddrFilter::new(move |addresses| {
        let mut addresses = addresses.clone();
        addresses.sort_by_key(|address| match address {
            iroh::TransportAddr::Ip(ip) => (!advertised.contains(ip), is_like_bridge(ip)),
            _ => (true, false),
        });
        addresses.truncate(PUBLISHED_ADDRESSES);
        Cow::Owned(addresses)
    })
}

/// Adds the DHT with these bootstrap nodes, or the public one.
#[cfg(feature = "dht-lookup")]
fn add_dht(
    builder: Builder,
    nodes: Option<Vec<String>>,
    filter: AddrFilter,
) -> Result<Builder, BindError> {
    Ok(builder.address_lookup(super::dht::DhtOptions { nodes, filter }))
}

#[cfg(not(feature = "dht-lookup"))]
fn add_dht(_: Builder, _: Option<Vec<String>>, _: AddrFilter) -> Result<Builder, BindError> {
    Err(missing_feature("dht-lookup"))
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv6Addr, SocketAddr};

    use iroh::{SecretKey, address_lookup::EndpointInfo, endpoint_info::EndpointData};

    use super::*;
    use crate::Tuning;

    #[test]
    fn lookups_survive_their_text_form() {
        let url = "https://dns.example.org/pkarr";
        for (text, lookup) in [
            (" DNS ", Lookup::Dns),
            ("dht", Lookup::Dht),
            (&format!("dns={url}"), Lookup::PkarrServer(url.into())),
            ("dns = a.example", Lookup::DnsDomain("a.example".into())),
            ("dht=node:6881", Lookup::DhtNode("node:6881".into())),
        ] {
            assert_eq!(text.parse(), Ok(lookup.clone()));
            assert_eq!(lookup.to_string().parse(), Ok(lookup));
        }
        for text in ["", "mdns", "dns=", "dns=a:53", "dht=node", "dht=node:0"] {
            assert_eq!(text.parse::<Lookup>(), Err(invalid(text)));
        }
    }

    #[test]
    fn bridges_do_not_displace_the_address_of_the_host() {
        let real = SocketAddr::from(([192, 168, 50, 7], 7000));
        let bridges = (16..32).map(|net| SocketAddr::from(([172, net, 0, 1], 7000)));
        let all = EndpointData::new(bridges.chain([real]).map(iroh::TransportAddr::Ip).collect());
        let filter = published(&EndpointOptions::new(real, Tuning::lan()));
        assert!(all.apply_filter(&filter).ip_addrs().any(|ip| *ip == real));
    }

    #[test]
    fn the_record_of_a_host_with_many_addresses_fits_and_has_the_advertised_one() {
        let address = |last| SocketAddr::from((Ipv6Addr::from(u128::MAX - last), 65_535));
        let mut options = EndpointOptions::new(address(0), Tuning::lan());
        options.advertise.push(address(99));
        let all = (0..100).map(|last| iroh::TransportAddr::Ip(address(last)));
        let all = EndpointData::new(all.collect());
        let data = all.apply_filter(&published(&options)).into_owned();
        assert!(data.ip_addrs().any(|ip| *ip == address(99)));
        let key = SecretKey::from_bytes(&[1; 32]);
        let record = EndpointInfo::from_parts(key.public(), data);
        record.to_pkarr_signed_packet(&key, 30).unwrap();
    }
}
