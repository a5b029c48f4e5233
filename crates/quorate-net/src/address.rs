//! [`Address`], a network address of a peer.

use std::{fmt, net::SocketAddr, str::FromStr};

use iroh::{EndpointAddr, RelayUrl, TransportAddr};

use crate::limits::PUBLISHED_ADDRESSES;

/// A network address of a peer. Tickets and the rendezvous directory store its text form.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum Address {
    /// A direct UDP address.
    Ip(SocketAddr),
    /// The URL of an iroh relay.
    Relay(RelayUrl),
}

/// A string is neither a socket address nor a relay URL.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("invalid address {text:?}: expected IP:PORT or a relay's https URL")]
pub struct AddressError {
    text: String,
}

impl Address {
    /// Returns every address that this crate can name. A list that is long enough to be cut
    /// somewhere ends with the addresses of bridges.
    pub(crate) fn of(addr: &EndpointAddr) -> Vec<Self> {
        let mut all: Vec<_> = addr.addrs.iter().filter_map(Self::from_transport).collect();
        if all.len() > PUBLISHED_ADDRESSES {
            all.sort_by_key(|it| matches!(it, Self::Ip(ip) if is_like_bridge(ip)));
        }
        all
    }

    /// Returns `None` for a custom transport.
    pub(crate) fn from_transport(addr: &TransportAddr) -> Option<Self> {
        match addr {
            TransportAddr::Ip(ip) => Some(Self::Ip(*ip)),
            TransportAddr::Relay(url) => Some(Self::Relay(url.clone())),
            _ => None,
        }
    }
}

/// Returns true for a private address that ends in 1, as container engines give to their bridges.
/// Other machines can seldom reach it, so it is the first to go where only some addresses fit.
pub(crate) fn is_like_bridge(address: &SocketAddr) -> bool {
    matches!(address, SocketAddr::V4(at) if at.ip().is_private() && at.ip().octets()[3] == 1)
}

impl From<Address> for TransportAddr {
    fn from(address: Address) -> Self {
        match address {
            Address::Ip(ip) => Self::Ip(ip),
            Address::Relay(url) => Self::Relay(url),
        }
    }
}

impl From<SocketAddr> for Address {
    fn from(ip: SocketAddr) -> Self {
        Self::Ip(ip)
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ip(ip) => ip.fmt(f),
            Self::Relay(url) => url.fmt(f),
        }
    }
}

impl FromStr for Address {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        if let Ok(ip) = text.parse() {
            return Ok(Self::Ip(ip));
        }
        match text.parse() {
            Ok(url) if text.starts_with("https://") || text.starts_with("http://") => {
                Ok(Self::Relay(url))
            }
            _ => Err(AddressError {
                text: text.to_owned(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_survives_its_text_form() {
        for text in ["127.0.0.1:4433", "[::1]:9", "https://relay.example./"] {
            let address: Address = text.parse().unwrap();
            assert_eq!(address.to_string().parse(), Ok(address));
        }
    }

    #[test]
    fn bridges_come_last_in_a_long_list() {
        let real = SocketAddr::from(([192, 168, 50, 7], 7000));
        let bridges = (16..32).map(|net| SocketAddr::from(([172, net, 0, 1], 7000)));
        let id = iroh::SecretKey::from_bytes(&[1; 32]).public();
        let all = EndpointAddr::from_parts(id, bridges.chain([real]).map(TransportAddr::Ip));
        assert_eq!(Address::of(&all)[0], real.into());
    }

    #[test]
    fn other_texts_are_refused_by_name() {
        for text in [
            "",
            "127.0.0.1",
            "relay.example",
            "ftp://relay.example",
            "4433",
        ] {
            let error = text.parse::<Address>().unwrap_err();
            assert!(error.to_string().contains(text), "{error}");
        }
    }
}
