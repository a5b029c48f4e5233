//! The values of `--peer`: tickets, hosts, and files that list them.
//!
//! A damaged ticket is still a secret. It is never taken for a host name, which would send it to a
//! DNS server, and no error repeats it.

use std::{
    fs::File,
    io::Read as _,
    path::{Path, PathBuf},
};

use quorate::{
    Ticket, TicketError,
    discovery::{HostPort, HostPortError},
};
use quorate_api::encoding::without_bom;

use crate::base::outcome::{Code, Failure, has_invitation, looks_like_secret};

/// The size limit of a file of peers: room for dozens of the longest tickets.
const FILE_BYTES: u64 = 1 << 20;

/// The shortest run of base 32 that counts as a part of a ticket in text that is no valid host.
const TICKET_PART: usize = 24;

/// One value of `--peer`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum PeerSource {
    Ticket(Ticket),
    Host(HostPort),
    File(PathBuf),
}

/// Parses a value of `--peer`.
pub(super) fn parse(text: &str) -> Result<PeerSource, String> {
    match text.trim().strip_prefix('@') {
        Some("") => Err("expected the path of a file after @".to_owned()),
        Some(path) => Ok(PeerSource::File(path.into())),
        None => ticket_or_host(text),
    }
}

fn ticket_or_host(text: &str) -> Result<PeerSource, String> {
    let not_a_ticket = match text.parse::<Ticket>() {
        Ok(ticket) => return Ok(PeerSource::Ticket(ticket)),
        Err(error) => error,
    };
    if has_invitation(text) {
        return Err("this is an invitation, not a ticket: use a server's --invite".to_owned());
    }
    let is_base32 = |c: char| c.is_ascii_alphabetic() || matches!(c, '2'..='7');
    let has_ticket_part = text
        .split(|c| !is_base32(c))
        .any(|it| it.len() >= TICKET_PART);
    match text.parse::<HostPort>() {
        _ if looks_like_secret(text) => Err(not_a_ticket.to_string()),
        Ok(host) => Ok(PeerSource::Host(host)),
        Err(_) if has_ticket_part && !text.contains('.') => Err(not_a_ticket.to_string()),
        Err(HostPortError::NoPort) if not_a_ticket == TicketError::CutShort => {
            Err("a host needs a port, as in db1:7000; or else the ticket was cut short".to_owned())
        }
        Err(HostPortError::NoPort) => Err(
            "not a ticket, and a host needs a port: expected a ticket, HOST:PORT or @FILE"
                .to_owned(),
        ),
        Err(error) => Err(error.to_string()),
    }
}

impl PeerSource {
    /// Adds the ticket, the host or the content of the file to the lists.
    pub(super) fn load(
        self,
        tickets: &mut Vec<Ticket>,
        hosts: &mut Vec<HostPort>,
    ) -> Result<(), Failure> {
        match self {
            Self::Ticket(ticket) => tickets.push(ticket),
            Self::Host(host) => hosts.push(host),
            Self::File(path) => {
                let sources = parse_lines(&read(&path)?).map_err(|problem| {
                    Failure::usage(
                        format!("{}: {problem}", path.display()),
                        "put one ticket or HOST:PORT on each line; # starts a comment",
                    )
                })?;
                for source in sources {
                    source.load(tickets, hosts)?;
                }
            }
        }
        Ok(())
    }
}

/// Reads the text of an `@FILE` value. The error does not name the file.
pub fn read_file(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|it| it.take(FILE_BYTES + 1).read_to_end(&mut bytes));
    match read {
        Ok(length) if length as u64 > FILE_BYTES => Err("it is larger than 1 MiB".to_owned()),
        Ok(_) => Ok(String::from_utf8_lossy(&without_bom(bytes)).into_owned()),
        Err(error) => Err(error.to_string()),
    }
}

fn read(path: &Path) -> Result<String, Failure> {
    read_file(path).map_err(|problem| {
        Failure::new(
            Code::Failed,
            format!("cannot read the peers in {}: {problem}", path.display()),
            "after --peer @, name a file with one ticket or HOST:PORT on each line",
        )
    })
}

fn parse_lines(text: &str) -> Result<Vec<PeerSource>, String> {
    let mut sources = Vec::new();
    // The lines so far of a ticket that an editor or a mail program may have wrapped, and the
    // error to report if they never become one.
    let mut wrapped: Option<(String, String)> = None;
    for (index, line) in text.lines().enumerate() {
        let line = line.split('#').next().unwrap_or_default().trim();
        if line.is_empty() {
            continue;
        }
        match (ticket_or_host(line), wrapped.take()) {
            (Ok(source), None) => sources.push(source),
            (Ok(_), Some((_, error))) => return Err(error),
            (Err(error), None) => {
                wrapped = Some((line.to_owned(), format!("line {}: {error}", index + 1)));
            }
            (Err(_), Some((start, error))) => {
                let joined = start + line;
                match joined.parse() {
                    Ok(ticket) => sources.push(PeerSource::Ticket(ticket)),
                    Err(TicketError::CutShort) => wrapped = Some((joined, error)),
                    Err(_) => return Err(error),
                }
            }
        }
    }
    match wrapped {
        Some((_, error)) => Err(error),
        // Without any peer, the caller would bootstrap a group of its own.
        None if sources.is_empty() => Err("the file names no peer".to_owned()),
        None => Ok(sources),
    }
}

#[cfg(test)]
mod tests {
    use quorate::PeerId;

    use super::*;

    fn ticket() -> Ticket {
        Ticket {
            network: "shop".to_owned(),
            secret: std::array::from_fn(|at| at as u8 * 7),
            peer: PeerId([1; 32]),
            addresses: vec!["192.0.2.1:7000".parse().unwrap()],
        }
    }

    fn host(text: &str) -> PeerSource {
        PeerSource::Host(text.parse().unwrap())
    }

    #[test]
    fn a_host_may_be_called_like_the_start_of_a_ticket() {
        for text in ["quorate:7000", "quorate-0.quorate.default.svc:7000"] {
            assert_eq!(parse(text), Ok(host(text)));
        }
        for text in ["quorate", "db1", "10.0.0.2"] {
            assert!(parse(text).unwrap_err().contains("needs a port"), "{text}");
        }
    }

    #[test]
    fn a_damaged_ticket_gets_a_ticket_error_and_is_never_a_host() {
        let text = ticket().to_string();
        for damaged in [
            text[..60].to_owned(),
            format!("{}:7000", &text[..60]),
            text[20..].to_owned(),
            format!("{}:7000", &text[20..]),
            text.replacen("quorate", "qourate", 1),
        ] {
            let error = parse(&damaged).unwrap_err();
            assert!(
                error.contains("ticket") && !error.contains("host"),
                "{error}"
            );
            assert!(!error.contains(&text[30..50]));
        }
    }

    #[test]
    fn a_file_may_have_comments_blank_lines_and_wrapped_tickets() {
        let text = ticket().to_string();
        let (start, middle, end) = (&text[..50], &text[50..100], &text[100..]);
        let file =
            format!("# peers\r\n\r\n db1:7000 # first\r\n{start}\r\n{middle}\n{end}\n{text}");
        let ticket = PeerSource::Ticket(ticket());
        let expected = vec![host("db1:7000"), ticket.clone(), ticket];
        assert_eq!(parse_lines(&file), Ok(expected));
    }

    #[test]
    fn a_bad_line_is_named_by_its_number_and_an_empty_file_is_refused() {
        let cut = &ticket().to_string()[..60];
        for (file, error) in [
            (
                format!("db1:7000\n{cut}\n"),
                "line 2: the ticket was cut short",
            ),
            (
                format!("{cut}\ndb1:7000\n"),
                "line 1: the ticket was cut short",
            ),
            ("db1\ndb2\n".to_owned(), "line 1: not a ticket"),
            ("# nobody\n".to_owned(), "the file names no peer"),
        ] {
            assert!(
                parse_lines(&file).unwrap_err().starts_with(error),
                "{error}"
            );
        }
    }
}
