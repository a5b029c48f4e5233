//! Parsers for the durations, sizes, addresses and cursors that users type.
//!
//! Every parser ignores white space around the value and fits clap's `value_parser`. An error says
//! what was expected and does not repeat the value: the caller shows the value, with secrets
//! removed.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _},
    time::Duration,
};

use bytesize::ByteSize;
use quorate::{
    Cursor, GenesisId, Index, LeaseId, Position, Term,
    limits::{MAX_TTL, NAME_BYTES},
};

/// Parses a duration with a unit: `500ms`, `60s`, `5m`, `1.5h`, `1h 30min`, `2 days`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    const EXPECTED: &str = "expected a duration with a unit, such as 500ms, 60s, 5m, 1.5h or 1d";
    // humantime reads `5M` as five months and `1 5s` as 15 s, and neither is what the user meant.
    let mut units = text.split(|c: char| !c.is_alphabetic());
    if units.any(|unit| unit == "M") {
        return Err("the unit M is ambiguous: write m for minutes".to_owned());
    }
    let words: Vec<&str> = text.split_whitespace().collect();
    let is_digit = |c: char| c.is_ascii_digit();
    let splits_a_number =
        |pair: &[&str]| pair[0].ends_with(is_digit) && pair[1].starts_with(is_digit);
    if words.windows(2).any(splits_a_number) {
        return Err(EXPECTED.to_owned());
    }
    humantime::parse_duration(&text.trim().to_ascii_lowercase()).map_err(|error| match error {
        humantime::DurationError::NumberOverflow => {
            "the duration is too long, or its fraction too fine: use whole units".to_owned()
        }
        _ => EXPECTED.to_owned(),
    })
}

/// Parses a [`duration`] for a flag whose name gives the unit of a bare number.
///
/// `unit` is a suffix that [`duration`] accepts, such as `ms` for `--timeout-ms`.
pub(crate) fn duration_in(text: &str, unit: &str) -> Result<Duration, String> {
    let text = text.trim();
    let number = text.strip_prefix('+').unwrap_or(text);
    if number.chars().all(|c| c.is_ascii_digit() || c == '.') {
        duration(&format!("{number}{unit}"))
    } else {
        duration(text)
    }
}

/// Parses a [`duration`] for which a bare number means seconds.
pub(crate) fn seconds(text: &str) -> Result<Duration, String> {
    duration_in(text, "s")
}

/// Parses a time to live, rounded up to milliseconds. A bare number means seconds.
pub(crate) fn ttl(text: &str) -> Result<Duration, String> {
    match seconds(text)? {
        Duration::ZERO => Err("a TTL cannot be zero: use a time such as 30s".to_owned()),
        ttl if ttl > MAX_TTL => Err(format!(
            "a TTL can be at most {} days",
            MAX_TTL.as_secs() / 86_400
        )),
        ttl => Ok(Duration::from_millis(
            ttl.as_nanos().div_ceil(1_000_000) as u64
        )),
    }
}

/// Parses the id of a lease.
pub(crate) fn lease(text: &str) -> Result<LeaseId, String> {
    let text = text.trim_matches(|c: char| c.is_whitespace() || c == '"');
    let parsed = text.to_ascii_lowercase().parse();
    parsed.map_err(|_| "expected the 16 hex digits that `quorate lease grant` prints".to_owned())
}

/// Checks the name of a lock or an election. White space is part of the name, as it is of a key.
pub(crate) fn lock_name(text: &str) -> Result<String, String> {
    match text.len() {
        1..=NAME_BYTES => Ok(text.to_owned()),
        _ => Err(format!("expected a name of 1 to {NAME_BYTES} bytes")),
    }
}

/// Parses a number of bytes: `4096`, `32MiB`, `32 MB`, `32M`, `1.5GiB`.
///
/// `K`, `M` and `G` are powers of 1000, and `Ki`, `Mi` and `Gi` are powers of 1024. Case does not
/// matter.
pub(crate) fn size(text: &str) -> Result<u64, String> {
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
pub(crate) fn listen_address(text: &str) -> Result<SocketAddr, String> {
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
            let found = resolve(host, port)
                .map_err(|error| format!("the host name cannot be resolved ({error}): {hint}"))?;
            let first = found.into_iter().min_by_key(SocketAddr::is_ipv6);
            first.ok_or_else(|| format!("the host name has no address: {hint}"))
        }
        _ => Err(EXPECTED.to_owned()),
    }
}

/// Parses a cursor in any form that the command prints, and returns its genesis if it has one.
///
/// The full form is `GENESIS/TERM/INDEX`. The short form, `(TERM, INDEX)`, has no genesis and
/// refers to the group's current history. `TERM,INDEX` and `TERM/INDEX` mean the same and need no
/// quotes in a shell.
pub(crate) fn cursor(text: &str) -> Result<(Option<GenesisId>, Cursor), String> {
    let text = text.trim_matches(|c: char| c.is_whitespace() || c == '"' || c == '\'');
    if text.matches('/').count() == 2 {
        let position = text.to_ascii_lowercase().parse::<Position>();
        let position = position.map_err(|error| error.to_string())?;
        return Ok((Some(position.genesis), position.cursor));
    }
    let inner = text.strip_prefix('(').and_then(|it| it.strip_suffix(')'));
    let short = inner.unwrap_or(text).split_once([',', '/']);
    match short.map(|(term, index)| (term.trim().parse(), index.trim().parse())) {
        Some((Ok(term), Ok(index))) => Ok((None, Cursor::new(Term(term), Index(index)))),
        _ => Err("expected GENESIS/TERM/INDEX, \"(TERM, INDEX)\" or TERM/INDEX".to_owned()),
    }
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
    fn durations_take_the_usual_units() {
        for (text, millis) in [
            ("500ms", 500),
            ("60s", 60_000),
            (" 60 S\r\n", 60_000),
            ("5m", 300_000),
            ("5MIN", 300_000),
            ("1.5h", 5_400_000),
            ("1h30m", 5_400_000),
            ("1 hour 30 minutes", 5_400_000),
            ("1d", 86_400_000),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in [
            "",
            "5",
            "s",
            "-1s",
            "5M",
            "1 5s",
            "1,5s",
            "99999999999999999999s",
        ] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_bare_number_has_the_unit_of_its_flag() {
        for (text, unit, millis) in [
            ("5000", "ms", 5_000),
            ("+5", "s", 5_000),
            ("0.5", "h", 1_800_000),
            ("5s", "ms", 5_000),
        ] {
            assert_eq!(duration_in(text, unit), Ok(Duration::from_millis(millis)));
        }
        for text in ["", ".", "-1", "1e3"] {
            assert!(duration_in(text, "s").is_err(), "{text}");
        }
    }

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

    #[test]
    fn every_printed_form_of_a_cursor_is_accepted() {
        let short = Cursor::new(Term(2), Index(17));
        for text in [&short.to_string(), "(2,17)", "2,17", "2/17", " '(2, 17)'\n"] {
            assert_eq!(cursor(text), Ok((None, short)), "{text}");
        }
        let genesis = GenesisId([0xab; 16]);
        let full = Position::new(genesis, short).to_string();
        for text in [format!("\"{full}\"\r\n"), full.to_uppercase(), full] {
            assert_eq!(cursor(&text), Ok((Some(genesis), short)), "{text}");
        }
        for text in ["", "17", "(2, 17", "2,17,3", "2/-1", "abab/2/17", "a/b/c/d"] {
            assert!(cursor(text).is_err(), "{text}");
        }
    }
}
