//! A peer's record in the rendezvous directory: a few lines of text.
//!
//! ```text
//! quorate-peer 1
//! pid 4711
//! started 1763650000
//! address 127.0.0.1:41234
//! http 127.0.0.1:8080
//! ```
//!
//! The first line is the format version, and readers refuse any other. Readers keep unknown lines
//! as notes, so a newer peer can add fields.

use std::{collections::BTreeMap, fmt, str::FromStr, time::UNIX_EPOCH};

use quorate_env::unstable as env;

use crate::address::Address;

const VERSION: &str = "quorate-peer 1";

/// The record that a running peer publishes in the rendezvous directory.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[allow(clippy::exhaustive_structs, reason = "released")]
pub struct PeerRecord {
    /// The peer's process id, for information only.
    pub pid: u32,
    /// The peer's start time in seconds since the Unix epoch, for information only.
    pub started: u64,
    /// The peer's addresses.
    pub addresses: Vec<Address>,
    /// Application-defined notes, such as an HTTP address. A name is one word, and a text is one
    /// line.
    pub notes: BTreeMap<String, String>,
}

/// A string is not a peer record of a supported version.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the peer record does not begin with {VERSION:?}")]
pub struct CardError;

impl PeerRecord {
    /// The note that marks a peer which opens no group.
    pub const MESH_ONLY_NOTE: &str = "mesh-only";

    /// Returns true if the peer has stated that it opens no group.
    pub fn is_mesh_only(&self) -> bool {
        self.notes.contains_key(Self::MESH_ONLY_NOTE)
    }

    /// Creates a record for this process, with the current time.
    pub fn here(addresses: Vec<Address>) -> Self {
        let now = env::wall_time().duration_since(UNIX_EPOCH);
        Self {
            pid: std::process::id(),
            started: now.map_or(0, |now| now.as_secs()),
            addresses,
            notes: BTreeMap::new(),
        }
    }

    /// Returns true if `name` is a valid note name: one word other than `pid`, `started` and
    /// `address`.
    pub fn is_note(name: &str) -> bool {
        let own = ["pid", "started", "address"];
        !name.is_empty() && !name.contains(char::is_whitespace) && !own.contains(&name)
    }

    /// Adds a note, with line breaks replaced by spaces. A note with a reserved or empty name is
    /// not read back.
    #[must_use]
    pub fn note(mut self, name: &str, text: &str) -> Self {
        let name = name.split_whitespace().collect::<Vec<_>>().join("-");
        self.notes
            .insert(name, text.lines().collect::<Vec<_>>().join(" "));
        self
    }
}

impl fmt::Display for PeerRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{VERSION}")?;
        writeln!(f, "pid {}", self.pid)?;
        writeln!(f, "started {}", self.started)?;
        for address in &self.addresses {
            writeln!(f, "address {address}")?;
        }
        for (name, text) in &self.notes {
            writeln!(f, "{name} {text}")?;
        }
        Ok(())
    }
}

impl FromStr for PeerRecord {
    type Err = CardError;

    /// Skips unreadable lines, so that an address of a newer kind does not hide the others.
    fn from_str(text: &str) -> Result<Self, CardError> {
        let mut lines = text.lines();
        if lines.next() != Some(VERSION) {
            return Err(CardError);
        }
        let mut record = Self::default();
        for line in lines {
            let Some((name, value)) = line.split_once(' ') else {
                continue;
            };
            match name {
                "pid" => record.pid = value.parse().unwrap_or_default(),
                "started" => record.started = value.parse().unwrap_or_default(),
                "address" => record.addresses.extend(value.parse::<Address>()),
                _ => {
                    record.notes.insert(name.to_owned(), value.to_owned());
                }
            }
        }
        Ok(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_record_survives_its_text_form(
            pid in any::<u32>(),
            started in any::<u64>(),
            ports in prop::collection::vec(any::<u16>(), 0..5),
            notes in prop::collection::btree_map("x-[a-z]{1,8}", "[!-~][ -~]{0,20}", 0..4),
        ) {
            let addresses =
                ports.iter().map(|port| Address::Ip(([127, 0, 0, 1], *port).into())).collect();
            let record = PeerRecord { pid, started, addresses, notes };
            prop_assert_eq!(record.to_string().parse(), Ok(record));
        }

        #[test]
        fn any_text_is_a_card_or_an_error(text in "\\PC{0,200}") {
            let whole = format!("{VERSION}\n{text}");
            prop_assert!(whole.parse::<PeerRecord>().is_ok());
            let parses = text.parse::<PeerRecord>().is_ok();
            prop_assert_eq!(parses, text.lines().next() == Some(VERSION));
        }
    }

    #[test]
    fn an_address_of_a_newer_kind_hides_nothing() {
        let record: PeerRecord = format!("{VERSION}\naddress tor:abc\naddress 127.0.0.1:5\n")
            .parse()
            .unwrap();
        assert_eq!(record.addresses, [Address::Ip(([127, 0, 0, 1], 5).into())]);
    }

    #[test]
    fn a_note_stays_one_line() {
        let record = PeerRecord::default().note("motto of\nday", "one\npid 7");
        assert_eq!(record.to_string().parse::<PeerRecord>().unwrap(), record);
        assert_eq!(record.pid, 0);
    }
}
