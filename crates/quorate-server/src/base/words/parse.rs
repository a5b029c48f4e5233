//! Parsers for the durations, sizes, addresses and cursors that users type.
//!
//! Every parser ignores white space around the value and fits clap's `value_parser`. An error says
//! what was expected and does not repeat the value: the caller shows the value, with secrets
//! removed.

use std::{
    error::Error as _,
    io,
    net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _},
};

use bytesize::ByteSize;
use quorate_api::failure::{Code, Failure};

pub use quorate_api::parse::{duration, duration_in, seconds, ttl};
pub use quorate_http::unstable::parse::{cursor, lease, lock_name};

/// The start of the error for a name that may resolve later.
const NO_NAME_SERVER: &str = "the host name cannot be resolved at the moment";

/// Parses a number of bytes: `4096`, `32MiB`, `32 MB`, `32M`, `1.5GiB`.
///
/// `K`, `M` and `G` are powers of 1000, and `Ki`, `Mi` and `Gi` are powers of 1024. Case does not
/// matter.
pub fn size(text: &str) -> Result<u64, String> {
    match text.trim().parse::<ByteSize>() {
        // bytesize saturates instead of reporting an overflow.
        Ok(ByteSize(u64::MAX)) => Err("the size is too large: it must be below 16 EiB".to_owned()),
        Ok(ByteSize(bytes)) => Ok(bytes),
        Err(_) => Err("expected a size, such as 4096, 32MiB, 32MB or 1.5GiB".to_owned()),
    }
}

/// Parses an address to listen on.
///
/// | Text | Address |
/// |---|---|
/// | `10.0.0.2:7000`, `[::1]:7000` | as written; `http://` and a final `/` are ignored |
/// | `7000`, `localhost:7000` | `127.0.0.1:7000` |
/// | `:7000`, `*:7000` | `0.0.0.0:7000` |
/// | `name:7000` | the first IPv4 address of the name, or else its first IPv6 address |
///
/// Blocks while the system resolves a name other than `localhost`.
pub fn listen_address(text: &str) -> Result<SocketAddr, String> {
    listen_address_with(text, |host, port| {
        Ok((host, port).to_socket_addrs()?.collect())
    })
}

fn listen_address_with(
    text: &str,
    resolve: impl Fn(&str, u16) -> io::Result<Vec<SocketAddr>>,
) -> Result<SocketAddr, String> {
    const EXPECTED: &str =
        "expected an address and a port, such as 127.0.0.1:0, localhost:8080 or [::1]:8080";
    let text = text.trim().to_ascii_lowercase();
    let text = text.strip_prefix("http://").unwrap_or(&text);
    let text = text.strip_suffix('/').unwrap_or(text);
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    let (host, port) = text.rsplit_once(':').unwrap_or(("localhost", text));
    if port.is_empty() || !port.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(EXPECTED.to_owned());
    }
    let Ok(port) = port.parse::<u16>() else {
        return Err(format!("a port is at most {}", u16::MAX));
    };
    // The resolver would read `127.1` and `010.0.0.1` as numbers, the latter in octal.
    let is_name = host.contains(|c: char| c.is_ascii_alphabetic())
        && host
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    match host {
        "localhost" => Ok((Ipv4Addr::LOCALHOST, port).into()),
        "" | "*" => Ok((Ipv4Addr::UNSPECIFIED, port).into()),
        _ if is_name => {
            let hint = "use an IP address of this machine";
            let found = resolve(host, port).map_err(|error| match is_temporary(&error) {
                true => format!("{NO_NAME_SERVER} ({error})"),
                false => format!("the host name cannot be resolved ({error}): {hint}"),
            })?;
            let first = found.into_iter().min_by_key(SocketAddr::is_ipv6);
            first.ok_or_else(|| format!("the host name has no address: {hint}"))
        }
        _ => Err(EXPECTED.to_owned()),
    }
}

/// Returns true for `EAI_AGAIN`, of which the standard library keeps only the text, and for a name
/// server that cannot be reached.
fn is_temporary(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionRefused, NetworkUnreachable, TimedOut};
    let text = error.to_string().to_ascii_lowercase();
    [ConnectionRefused, NetworkUnreachable, TimedOut].contains(&error.kind())
        || text.contains("temporary")
        || text.contains("try again")
}

/// Returns the failure for an option that was refused only because no name server answers. That is
/// no usage error, which a service manager would take as a reason not to restart the peer.
pub(crate) fn name_server_outage(error: &clap::Error) -> Option<Failure> {
    let why = error.source()?.to_string();
    let flag = error.get(clap::error::ContextKind::InvalidArg)?.to_string();
    let flag = flag.split(' ').next()?;
    let hint = "try again once the name server answers, or use an IP address of this machine";
    why.starts_with(NO_NAME_SERVER)
        .then(|| Failure::new(Code::Failed, format!("{flag}: {why}"), hint))
}

/// Parses an epoch. The limit leaves room for later epochs, and JSON numbers stay exact.
pub(crate) fn epoch(text: &str) -> Result<u64, String> {
    const LIMIT: u64 = 1 << 52;
    let epoch = text.trim().replace(['_', ','], "").parse().ok();
    let epoch = epoch.filter(|epoch| *epoch <= LIMIT);
    epoch.ok_or_else(|| format!("expected an epoch, which is a number up to {LIMIT}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_take_decimal_and_binary_units() {
        for (text, bytes) in [
            ("4096", 4_096),
            ("1KiB", 1 << 10),
            (" 32 MiB ", 32 << 20),
            ("32Mi", 32 << 20),
            ("32mb", 32_000_000),
            ("32M", 32_000_000),
            ("1.5GiB", 3 << 29),
        ] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
        for text in [
            "",
            "MiB",
            "-1MB",
            "1,5GB",
            "1 000",
            "5s",
            "99999999999999999GiB",
        ] {
            assert!(size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_an_outage_of_the_name_server_is_no_usage_error() {
        for (reason, is_outage) in [
            ("Temporary failure in name resolution", true),
            ("Try again", true),
            ("Name or service not known", false),
            ("Name does not resolve", false),
        ] {
            let resolve = move |_: &str, _| Err(io::Error::other(reason));
            let option = clap::Arg::new("listen").long("listen");
            let option = option.value_parser(move |it: &str| listen_address_with(it, resolve));
            let command = clap::Command::new("up").arg(option);
            let parsed = command.try_get_matches_from(["up", "--listen=db1:7000"]);
            let failure = name_server_outage(&parsed.unwrap_err());
            let found = failure.map(|it| (it.code, it.message.starts_with("--listen: ")));
            assert_eq!(found, is_outage.then_some((Code::Failed, true)), "{reason}");
        }
    }

    #[test]
    fn listen_addresses_take_names_ports_and_urls() {
        let parse = |text| {
            listen_address_with(text, |host, port| match host {
                "both" => Ok(vec![
                    (std::net::Ipv6Addr::LOCALHOST, port).into(),
                    ([127, 0, 0, 2], port).into(),
                ]),
                "unknown" => Err(io::Error::other("no such host")),
                _ => panic!("{host} must not be looked up"),
            })
        };
        for (text, address) in [
            ("127.0.0.1:0", "127.0.0.1:0"),
            (" [::1]:80\n", "[::1]:80"),
            ("http://127.0.0.1:80/", "127.0.0.1:80"),
            ("LocalHost:80", "127.0.0.1:80"),
            ("80", "127.0.0.1:80"),
            (":80", "0.0.0.0:80"),
            ("both:80", "127.0.0.2:80"),
        ] {
            assert_eq!(parse(text), Ok(address.parse().unwrap()), "{text}");
        }
        for (text, says) in [
            ("", "expected an address"),
            ("localhost", "expected an address"),
            ("127.0.0.1", "expected an address"),
            ("010.0.0.1:80", "expected an address"),
            ("::1:80", "[::1]:8080"),
            ("https://localhost:80", "expected an address"),
            ("localhost:65536", "at most 65535"),
            ("unknown:80", "no such host"),
        ] {
            assert!(parse(text).unwrap_err().contains(says), "{text}");
        }
    }
}
