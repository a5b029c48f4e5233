//! [`Relay`], a relay server that an endpoint may use.

use std::{fmt, str::FromStr};

use iroh::{
    RelayMap, RelayMode, RelayUrl,
    endpoint::{Builder, NetReportConfig},
};

use super::{EndpointOptions, OptionError, http_url, missing_feature};
use crate::{address::Address, presets::BindError};

/// A relay server. It introduces peers behind NAT to each other, and forwards their encrypted
/// packets while they have no direct path.
///
/// The text form is `default` or a URL.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[non_exhaustive]
pub enum Relay {
    /// The public relays of n0, the maker of iroh.
    Default,
    /// An `iroh-relay` server.
    Url(RelayUrl),
}

impl Relay {
    /// Returns the relay's address, or `None` for [`Self::Default`], which is several servers.
    pub fn address(&self) -> Option<Address> {
        match self {
            Self::Default => None,
            Self::Url(url) => Some(Address::Relay(url.clone())),
        }
    }
}

impl fmt::Display for Relay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::Url(url) => url.fmt(f),
        }
    }
}

impl FromStr for Relay {
    type Err = OptionError;

    fn from_str(text: &str) -> Result<Self, OptionError> {
        if text.trim().eq_ignore_ascii_case("default") {
            return Ok(Self::Default);
        }
        http_url(text).map(Self::Url).ok_or_else(|| OptionError {
            kind: "relay",
            text: text.to_owned(),
            expected: "`default` or a URL such as https://relay.example.org",
        })
    }
}

pub(super) fn configure(builder: Builder, options: &EndpointOptions) -> Result<Builder, BindError> {
    if options.relays.is_empty() {
        return Ok(builder);
    }
    if !cfg!(feature = "relay") {
        return Err(missing_feature("relay"));
    }
    // Without HTTPS probes, an endpoint finds no relay on a network that blocks UDP.
    let mut report = NetReportConfig::minimal();
    report.https_probes = true;
    Ok(builder
        .relay_mode(RelayMode::Custom(relay_map(options)))
        .net_report_config(report))
}

fn relay_map(options: &EndpointOptions) -> RelayMap {
    let map = RelayMap::empty();
    for relay in &options.relays {
        map.extend(&match (relay, &options.relay_token) {
            (Relay::Default, _) => RelayMode::Default.relay_map(),
            (Relay::Url(url), None) => RelayMap::from_iter([url.clone()]),
            (Relay::Url(url), Some(token)) => {
                RelayMap::from_iter([url.clone()]).with_auth_token(token)
            }
        });
    }
    map
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_public_relays_never_get_the_token() {
        let own: RelayUrl = "https://relay.example.org".parse().unwrap();
        let mut options = EndpointOptions::new(([0; 4], 0).into(), crate::Tuning::lan());
        options.relays = vec![Relay::Default, Relay::Url(own.clone())];
        options.relay_token = Some("token".to_owned());
        for relay in relay_map(&options).relays::<Vec<_>>() {
            assert_eq!(relay.auth_token.is_some(), relay.url == own);
        }
    }

    #[test]
    fn relays_are_parsed_as_people_type_them() {
        for (text, shown) in [
            (" Default ", "default"),
            ("HTTPS://Relay.Example.org", "https://relay.example.org/"),
            (" http://10.0.0.1:3340\r\n", "http://10.0.0.1:3340/"),
        ] {
            let relay: Relay = text.parse().unwrap();
            assert_eq!(relay.to_string(), shown);
            assert_eq!(shown.parse(), Ok(relay));
        }
        for text in ["", "relay.example.org", "relay.example.org:443", "ftp://a"] {
            let error = text.parse::<Relay>().unwrap_err().to_string();
            assert!(error.contains("https://relay.example.org"), "{error}");
        }
    }
}
