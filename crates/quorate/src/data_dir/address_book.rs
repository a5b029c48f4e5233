//! The address book: the addresses of peers on other machines, saved for the next start.
//!
//! Peers on one machine find each other in the rendezvous directory. The address of a remote peer
//! comes from a ticket or from that peer's announcements. A restarted peer must find its group even
//! if the ticket's peer is gone for good, so a data directory stores the addresses in the file
//! `peers`. Like the identity, the file is text and ends in a checksum of all preceding lines:
//!
//! ```text
//! quorate-peers 1
//! 9a41... (64 digits) 192.0.2.8:7000 https://relay.example./
//! check 1f2e... (32 digits)
//! ```
//!
//! The addresses are only hints: they grant no access, and a live peer's announcement overrides
//! them. A file that is missing, damaged or of a newer version counts as empty. After a change, a
//! task rewrites the whole file, and skips all pending versions but the latest. The book keeps the
//! file of the [`Roster`] in the same way.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs::File,
    io::{ErrorKind, Read as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use quorate_core::{PeerId, limits::PEERS};
use quorate_net::Address;
use tokio::{sync::watch, task::JoinHandle};

use super::{
    DirLock, Roster,
    identity::{check, unhex},
    io::write_whole,
};
use crate::limits::{BOOK_LINE, KNOWN_ADDRESSES};

/// A file of hints: its name, and its first line.
#[derive(Clone, Copy, Debug)]
struct HintFile {
    name: &'static str,
    first: &'static str,
}

const ADDRESSES: HintFile = HintFile {
    name: "peers",
    first: "quorate-peers 1",
};

const ROSTER: HintFile = HintFile {
    name: "roster",
    first: "quorate-roster 1",
};

const DAMAGED: &str = "the file is damaged";

type Contacts = BTreeMap<PeerId, Vec<Address>>;

/// The addresses that peers on other machines last announced.
#[derive(Debug, Default)]
pub(crate) struct AddressBook {
    contacts: Contacts,
    has_changed: bool,
    pub(crate) roster: Roster,
    /// The writers of the addresses and of the roster. None if this peer has no data directory.
    writers: Option<[Writer; 2]>,
}

#[derive(Debug)]
struct Writer {
    text: watch::Sender<String>,
    task: JoinHandle<()>,
}

impl AddressBook {
    /// Opens the address book of a data directory, which stays locked until the last write has
    /// finished. Must be called in a tokio runtime.
    pub(crate) fn open(directory: &Path, lock: Arc<DirLock>) -> Self {
        let start = |file: HintFile| {
            let (text, texts) = watch::channel(String::new());
            let task = tokio::spawn(file.write(directory.to_owned(), Arc::clone(&lock), texts));
            Writer { text, task }
        };
        Self {
            contacts: ADDRESSES.load(directory, parse),
            has_changed: false,
            roster: ROSTER.load(directory, |lines| Ok(Roster::parse(lines))),
            writers: Some([ADDRESSES, ROSTER].map(start)),
        }
    }

    /// Returns the saved peers and their addresses.
    pub(crate) fn contacts(&self) -> &BTreeMap<PeerId, Vec<Address>> {
        &self.contacts
    }

    /// Records the addresses that a peer has announced. A new peer is ignored if the book is full.
    pub(crate) fn note(&mut self, peer: PeerId, addresses: &[Address]) {
        let known = self.contacts.get(&peer);
        let has_room = known.is_some() || self.contacts.len() < PEERS;
        let is_news = known.is_none_or(|known| known != addresses);
        if has_room && is_news && !addresses.is_empty() {
            self.contacts.insert(peer, addresses.to_owned());
            self.has_changed = true;
        }
    }

    /// Removes a peer.
    pub(crate) fn forget(&mut self, peer: PeerId) {
        self.has_changed |= self.contacts.remove(&peer).is_some();
    }

    /// Schedules a write if the book has changed. Call this infrequently, because each write
    /// replaces the whole file.
    pub(crate) fn keep(&mut self) {
        let Some([addresses, roster]) = &self.writers else {
            return;
        };
        if std::mem::take(&mut self.has_changed) {
            addresses.text.send_replace(text(&self.contacts));
        }
        if let Some(lines) = self.roster.take_changed() {
            roster.text.send_replace(ROSTER.seal(&lines));
        }
    }

    /// Writes the pending changes, and waits until the write has succeeded or failed.
    pub(crate) async fn close(mut self) {
        self.keep();
        for Writer { text, task } in self.writers.into_iter().flatten() {
            drop(text);
            // A task that panicked has ended too.
            task.await.unwrap_or_default();
        }
    }
}

impl HintFile {
    /// Writes each new version of the file, until the sender is dropped.
    async fn write(
        self,
        directory: PathBuf,
        _lock: Arc<DirLock>,
        mut texts: watch::Receiver<String>,
    ) {
        while texts.changed().await.is_ok() {
            let text = texts.borrow_and_update().clone();
            let path = directory.clone();
            let write = move || write_whole(&path, self.name, text.as_bytes());
            if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
                // The next change retries, and a peer can start without the file.
                tracing::warn!(
                    target: "quorate::disk",
                    path = %directory.join(self.name).display(),
                    %error,
                    "cannot save the addresses or names of other peers for the next start"
                );
            }
        }
    }

    /// Parses the file's lines. A file that cannot be used counts as empty.
    fn load<T: Default>(self, directory: &Path, parse: fn(&str) -> Result<T, &'static str>) -> T {
        const MOST: u64 = (PEERS as u64 + 2) * BOOK_LINE as u64;
        let path = directory.join(self.name);
        let mut text = String::new();
        let read = File::open(&path).and_then(|file| file.take(MOST).read_to_string(&mut text));
        let parsed = match read {
            Ok(_) => self.unseal(&text).and_then(parse),
            Err(error) if error.kind() == ErrorKind::NotFound => return T::default(),
            Err(_) => Err("the file cannot be read"),
        };
        parsed.unwrap_or_else(|why| {
            tracing::warn!(
                target: "quorate::disk",
                path = %path.display(),
                why,
                "cannot load the saved addresses or names of other peers"
            );
            T::default()
        })
    }

    /// Puts `lines` between the first line and the checksum.
    fn seal(self, lines: &str) -> String {
        let text = format!("{}\n{lines}", self.first);
        format!("{text}check {}\n", check(&text))
    }

    /// Returns the lines that [`Self::seal`] was given.
    fn unseal(self, text: &str) -> Result<&str, &'static str> {
        let (before, stated) = text.rsplit_once("check ").ok_or(DAMAGED)?;
        if stated.strip_suffix('\n') != Some(&check(before)) {
            return Err(DAMAGED);
        }
        match before.split_once('\n') {
            Some((first, lines)) if first == self.first => Ok(lines),
            _ => Err("a newer version wrote the file"),
        }
    }
}

fn text(contacts: &Contacts) -> String {
    let mut text = String::new();
    for (peer, addresses) in contacts {
        let begin = text.len();
        // Writing to a string never fails.
        write!(text, "{peer}").unwrap_or_default();
        for address in addresses {
            let address = address.to_string();
            // A relay's URL can have any length.
            if text.len() - begin + address.len() < BOOK_LINE {
                write!(text, " {address}").unwrap_or_default();
            }
        }
        text.push('\n');
    }
    ADDRESSES.seal(&text)
}

fn parse(lines: &str) -> Result<Contacts, &'static str> {
    let contact = |line: &str| {
        let mut words = line.split(' ');
        let peer = PeerId(unhex(words.next()?)?);
        // An address of an unknown kind is skipped, and the others are kept.
        let addresses = words.filter_map(|word| word.parse().ok());
        Some((peer, addresses.take(KNOWN_ADDRESSES).collect()))
    };
    let contacts = lines.lines().take(PEERS).map(contact);
    contacts.collect::<Option<_>>().ok_or(DAMAGED)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use proptest::prelude::*;

    use super::*;

    fn parse(text: &str) -> Result<Contacts, &'static str> {
        ADDRESSES.unseal(text).and_then(super::parse)
    }

    fn books() -> impl Strategy<Value = Contacts> {
        let address = any::<([u8; 4], u16)>().prop_map(|at| Address::Ip(at.into()));
        let addresses = prop::collection::vec(address, 0..4);
        prop::collection::btree_map(any::<[u8; 32]>().prop_map(PeerId), addresses, 0..5)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn a_book_survives_its_file_and_any_change_shows(book in books(), bit in 0..7) {
            let text = text(&book);
            prop_assert_eq!(parse(&text), Ok(book));
            for at in 0..text.len() {
                prop_assert!(parse(&text[..at]).is_err());
                let mut bytes = text.clone().into_bytes();
                bytes[at] ^= 1u8 << bit;
                let changed = String::from_utf8(bytes).unwrap();
                prop_assert!(parse(&changed).is_err(), "{changed:?}");
            }
        }
    }

    fn peer(n: u8) -> PeerId {
        PeerId([n; 32])
    }

    fn at(n: u8) -> Vec<Address> {
        vec![Address::Ip(([192, 0, 2, n], 7).into())]
    }

    fn open(directory: &Path) -> AddressBook {
        let lock = super::super::try_lock(directory, "").unwrap();
        AddressBook::open(directory, Arc::new(lock))
    }

    #[tokio::test]
    async fn addresses_survive_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let mut book = open(directory.path());
        for n in [1, 2, 3] {
            book.note(peer(n), &at(n));
        }
        book.keep();
        book.note(peer(1), &at(9));
        book.forget(peer(3));
        book.close().await;
        let book = open(directory.path());
        assert_eq!(
            *book.contacts(),
            [(peer(1), at(9)), (peer(2), at(2))].into()
        );
    }

    #[tokio::test]
    async fn the_roster_has_the_documented_lines_and_survives_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let mut book = open(directory.path());
        book.roster.note_name(peer(1), &"check in".parse().unwrap());
        book.close().await;
        let lines = format!("quorate-roster 1\n{} 0 check in\n", "01".repeat(32));
        let stored = fs::read_to_string(directory.path().join("roster")).unwrap();
        assert_eq!(stored, format!("{lines}check {}\n", check(&lines)));
        let book = open(directory.path());
        assert_eq!(book.roster.name(peer(1)).unwrap().as_str(), "check in");
    }

    #[tokio::test]
    async fn an_unreadable_book_counts_as_empty_and_is_rewritten() {
        let directory = tempfile::tempdir().unwrap();
        let newer = "quorate-peers 2\nwho knows\n";
        let newer = format!("{newer}check {}\n", check(newer));
        for bad in ["", "nonsense", &newer] {
            fs::write(directory.path().join(ADDRESSES.name), bad).unwrap();
            let mut book = open(directory.path());
            assert!(book.contacts().is_empty(), "{bad:?}");
            book.note(peer(1), &at(1));
            book.close().await;
            let book = open(directory.path());
            assert_eq!(*book.contacts(), [(peer(1), at(1))].into());
            book.close().await;
        }
    }

    #[test]
    fn the_book_is_bounded() {
        let mut book = AddressBook::default();
        let relay = format!("https://{}.example./", "r".repeat(60));
        let long = vec![relay.parse().unwrap(); KNOWN_ADDRESSES * 4];
        for n in 0..PEERS as u64 + 10 {
            let mut id = [7; 32];
            id[..8].copy_from_slice(&n.to_le_bytes());
            book.note(PeerId(id), &long);
        }
        assert_eq!(book.contacts().len(), PEERS);
        let text = text(&book.contacts);
        assert!(text.lines().all(|line| line.len() < BOOK_LINE));
        assert_eq!(parse(&text).unwrap().len(), PEERS);
    }
}
