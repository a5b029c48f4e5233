//! [`HostPort`], a host name or an IP address with a UDP port.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    str::FromStr,
    time::Duration,
};

use tokio::{net::lookup_host, time::timeout};

use crate::limits::HOST_RECORDS;

/// The limits of a DNS name and of one of its labels, in bytes.
const NAME: usize = 253;
const LABEL: usize = 63;

/// A host name or an IP address, with a UDP port.
///
/// ```
/// use quorate::discovery::HostPort;
///
/// let host: HostPort = "Quorate.internal:7000".parse()?;
/// assert_eq!(host.to_string(), "quorate.internal:7000");
/// assert!("[2001:db8::1]:7000".parse::<HostPort>().is_ok());
/// # Ok::<(), quorate::discovery::HostPortError>(())
/// ```
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct HostPort(Kind);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Kind {
    Ip(SocketAddr),
    Name(String, u16),
}

/// A string is not a [`HostPort`]. The error never repeats the string, which may be a secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HostPortError {
    /// The string does not end in a port.
    #[error("the port is missing: expected HOST:PORT, such as db1:7000 or [2001:db8::1]:7000")]
    NoPort,
    /// The port is 0 or too large.
    #[error("the port must be a number from 1 to 65535")]
    Port,
    /// The host is neither a DNS name nor an IP address.
    #[error("invalid host: expected HOST:PORT, such as db1:7000 or [2001:db8::1]:7000")]
    Host,
    /// The address is `0.0.0.0` or `[::]`.
    #[error("0.0.0.0 and [::] are only for listening: use the machine's own address or name")]
    Unspecified,
}

impl HostPort {
    /// Returns the host's addresses, sorted and at most [`HOST_RECORDS`], or the resolver's error.
    pub(crate) async fn resolve(&self, limit: Duration) -> Result<Vec<SocketAddr>, String> {
        let (name, port) = match &self.0 {
            Kind::Ip(address) => return Ok(vec![*address]),
            Kind::Name(name, port) => (name.as_str(), *port),
        };
        let found = timeout(limit, lookup_host((name, port))).await;
        let found = found.map_err(|_| "the resolver does not answer".to_owned())?;
        let found = found.map_err(|error| {
            let text = error.to_string();
            let cause = text.strip_prefix("failed to lookup address information: ");
            cause.unwrap_or(&text).to_owned()
        })?;
        let mut records: Vec<_> = found.filter(|it| !it.ip().is_unspecified()).collect();
        records.sort_unstable();
        records.dedup();
        records.truncate(HOST_RECORDS);
        if records.is_empty() {
            return Err("the name has no address".to_owned());
        }
        Ok(records)
    }
}

impl From<SocketAddr> for HostPort {
    fn from(address: SocketAddr) -> Self {
        Self(Kind::Ip(address))
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Kind::Ip(address) => address.fmt(f),
            Kind::Name(name, port) => write!(f, "{name}:{port}"),
        }
    }
}

impl FromStr for HostPort {
    type Err = HostPortError;

    /// Ignores case, and white space and quotes around the text.
    fn from_str(text: &str) -> Result<Self, HostPortError> {
        let text = text.trim_matches(|c: char| c.is_whitespace() || c == '"' || c == '\'');
        let is_bare_ip = text.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
        let split = text.rsplit_once(':').filter(|_| !is_bare_ip);
        let (host, port) = split.ok_or(HostPortError::NoPort)?;
        if port.is_empty() || !port.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(HostPortError::NoPort);
        }
        let port = port.parse().ok().filter(|port| *port != 0);
        let port = port.ok_or(HostPortError::Port)?;
        match text.parse::<SocketAddr>() {
            Ok(address) if address.ip().is_unspecified() => Err(HostPortError::Unspecified),
            Ok(address) => Ok(address.into()),
            Err(_) if is_name(host) => Ok(Self(Kind::Name(host.to_ascii_lowercase(), port))),
            Err(_) => Err(HostPortError::Host),
        }
    }
}

fn is_name(host: &str) -> bool {
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        (1..=LABEL).contains(&label.len()) && label.bytes().all(is_allowed)
    };
    let host = host.strip_suffix('.').unwrap_or(host);
    // The resolver would read `127.1` and `010.0.0.1` as numbers, the latter in octal.
    let has_letter = host.contains(|c: char| c.is_ascii_alphabetic());
    has_letter && host.len() <= NAME && host.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_addresses_are_read_as_people_type_them() {
        for (text, read) in [
            (" \"DB-1.Example.:7000\"\r\n", "db-1.example.:7000"),
            ("web_1:1", "web_1:1"),
            ("10.0.0.2:7000", "10.0.0.2:7000"),
            ("[2001:DB8::1]:7000", "[2001:db8::1]:7000"),
        ] {
            assert_eq!(text.parse::<HostPort>().unwrap().to_string(), read);
        }
    }

    #[test]
    fn each_mistake_has_its_own_error() {
        let long = format!("{}:7000", "a".repeat(LABEL + 1));
        for (text, error) in [
            ("db1", HostPortError::NoPort),
            ("db1:", HostPortError::NoPort),
            ("10.0.0.2", HostPortError::NoPort),
            ("2001:db8::1", HostPortError::NoPort),
            ("db1:0", HostPortError::Port),
            ("db1:65536", HostPortError::Port),
            (":7000", HostPortError::Host),
            ("010.0.0.1:7000", HostPortError::Host),
            ("http://db1:7000", HostPortError::Host),
            ("a..b:7000", HostPortError::Host),
            (&long, HostPortError::Host),
            ("0.0.0.0:7000", HostPortError::Unspecified),
        ] {
            assert_eq!(text.parse::<HostPort>(), Err(error), "{text}");
        }
    }
}
