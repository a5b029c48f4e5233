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
//! task rewrites the whole file, and skips all pending versions but the latest.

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
    DirLock,
    identity::{check, unhex},
    io::write_whole,
};
use crate::limits::{BOOK_LINE, KNOWN_ADDRESSES};

const NAME: &str = "peers";
const FIRST: &str = "quorate-peers 1";

type Contacts = BTreeMap<PeerId, Vec<Address>>;

/// The addresses that peers on other machines last announced.
#[derive(Debug, Default)]
pub(crate) struct AddressBook {
    contacts: Contacts,
    has_changed: bool,
    /// None if this peer has no data directory.
    writer: Option<Writer>,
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
        let contacts = read(directory).unwrap_or_else(|why| {
            tracing::warn!(
                target: "quorate::disk",
                path = %directory.join(NAME).display(),
                why,
                "cannot load the saved addresses of remote peers"
            );
            Contacts::new()
        });
        let (text, texts) = watch::channel(String::new());
        let task = tokio::spawn(write(directory.to_owned(), lock, texts));
        Self {
            contacts,
            has_changed: false,
            writer: Some(Writer { text, task }),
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
        if std::mem::take(&mut self.has_changed)
            && let Some(writer) = &self.writer
        {
            writer.text.send_replace(text(&self.contacts));
        }
    }

    /// Writes the pending changes, and waits until the write has succeeded or failed.
    pub(crate) async fn close(mut self) {
        self.keep();
        if let Some(Writer { text, task }) = self.writer {
            drop(text);
            // A task that panicked has ended too.
            task.await.unwrap_or_default();
        }
    }
}

/// Writes each new version of the file, until the sender is dropped.
async fn write(directory: PathBuf, _lock: Arc<DirLock>, mut texts: watch::Receiver<String>) {
    while texts.changed().await.is_ok() {
        let text = texts.borrow_and_update().clone();
        let path = directory.clone();
        let write = move || write_whole(&path, NAME, text.as_bytes());
        if let Ok(Err(error)) = tokio::task::spawn_blocking(write).await {
            // The next change retries, and a peer can start without the file.
            tracing::warn!(
                target: "quorate::disk",
                path = %directory.join(NAME).display(),
                %error,
                "cannot save the addresses of remote peers for the next start"
            );
        }
    }
}

fn text(contacts: &Contacts) -> String {
    let mut text = format!("{FIRST}\n");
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
    let check = check(&text);
    writeln!(text, "check {check}").unwrap_or_default();
    text
}

/// Reads a directory's address book, or returns the reason why it cannot be used.
fn read(directory: &Path) -> Result<Contacts, &'static str> {
    const MOST: u64 = (PEERS as u64 + 2) * BOOK_LINE as u64;
    let file = match File::open(directory.join(NAME)) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Contacts::new()),
        file => file,
    };
    let mut text = String::new();
    let read = file.and_then(|file| file.take(MOST).read_to_string(&mut text));
    read.map_err(|_| "the file cannot be read")?;
    parse(&text)
}

fn parse(text: &str) -> Result<Contacts, &'static str> {
    let damaged = "the file is damaged";
    let (before, stated) = text.rsplit_once("check ").ok_or(damaged)?;
    if stated.strip_suffix('\n') != Some(&check(before)) {
        return Err(damaged);
    }
    let mut lines = before.lines();
    if lines.next() != Some(FIRST) {
        return Err("a newer version wrote the file");
    }
    let contact = |line: &str| {
        let mut words = line.split(' ');
        let peer = PeerId(unhex(words.next()?)?);
        // An address of an unknown kind is skipped, and the others are kept.
        let addresses = words.filter_map(|word| word.parse().ok());
        Some((peer, addresses.take(KNOWN_ADDRESSES).collect()))
    };
    let contacts = lines.take(PEERS).map(contact);
    contacts.collect::<Option<_>>().ok_or(damaged)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use proptest::prelude::*;

    use super::*;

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
    async fn an_unreadable_book_counts_as_empty_and_is_rewritten() {
        let directory = tempfile::tempdir().unwrap();
        let newer = "quorate-peers 2\nwho knows\n";
        let newer = format!("{newer}check {}\n", check(newer));
        for bad in ["", "nonsense", &newer] {
            fs::write(directory.path().join(NAME), bad).unwrap();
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
