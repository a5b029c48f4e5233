//! The outbox's file: a redb database with three tables, whose values are in postcard.
//!
//! ```text
//! outbox             0    the format version, then the `Header`
//! outbox-writes      id   position, label, payload, optional `Receipt`
//! outbox-withdrawn   id   nothing
//! ```
//!
//! Versions 1 and 2 have the same layout. Release 0.1.2 ignores the last table, and would send a
//! withdrawn write. A file therefore has version 2, which that release refuses, for as long as a
//! withdrawn write is pending. Release 0.1.3 knows the table but only version 1: see [`Formats`].
//!
//! Every commit is atomic and ends with an fsync, which is redb's default. After a crash, redb
//! takes a damaged last commit for an interrupted one and drops it. No other file has a pending
//! write, so such a commit has two phases and two fsyncs, and its damage is an error.

use std::{
    error::Error,
    fmt::Display,
    fs,
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use quorate_env::unstable as env;
use redb::{
    Database, DatabaseError, ReadableTable as _, StorageError, TableDefinition, WriteTransaction,
};
use serde::{Deserialize, Serialize};

use crate::{
    Entry, OutboxError, Position, Receipt, Stop, limits, platform, simulated::SimulatedFile,
};

const VERSION: u32 = 1;
/// The version of a file with a pending withdrawal.
const WITHDRAWAL_VERSION: u32 = 2;
const HEADER: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("outbox");
const WRITES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("outbox-writes");
const WITHDRAWN: TableDefinition<'_, u64, ()> = TableDefinition::new("outbox-withdrawn");

type Record<'a> = (Position, &'a str, &'a [u8], Option<Receipt>);

/// The format versions that a queue may write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Formats {
    /// All versions of this release.
    All,
    /// Only version 1, because release 0.1.3 must be able to open the file.
    Release013,
}

/// The durable state of a queue, apart from its writes.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Header {
    /// The random id that gives access to the group's record of this device.
    pub(crate) device: [u8; 16],
    pub(crate) history: Option<String>,
    /// The last write with a stored receipt.
    pub(crate) decided: Position,
    /// The last write that was pushed.
    pub(crate) last: Position,
    pub(crate) last_id: u64,
    pub(crate) stopped: Option<Stop>,
}

/// One atomic change of a queue.
#[derive(Default)]
pub(crate) struct Change {
    pub(crate) header: Header,
    pub(crate) put: Vec<Entry>,
    pub(crate) remove: Vec<u64>,
}

pub(crate) struct Disk {
    database: Database,
    path: PathBuf,
    formats: Formats,
}

/// Opens a database that only its owner can read, and creates it and its directories durably if
/// they are missing. Blocks, and verifies the checksums of the whole file.
///
/// # Errors
///
/// [`OutboxError::InUse`] or [`OutboxError::Storage`].
pub fn open_database(path: &Path) -> Result<Database, OutboxError> {
    let hint = |error: io::Error| storage(path, format!("{error}; check the disk"));
    create(path).map_err(hint)?;
    open_existing(path).map_err(|error| match error {
        DatabaseError::DatabaseAlreadyOpen => OutboxError::InUse(path.to_owned()),
        DatabaseError::Storage(StorageError::Io(error))
            if error.kind() != ErrorKind::InvalidData =>
        {
            hint(error)
        }
        error => {
            let hint = "move the file away to start without its content";
            storage(path, format!("{error}; {hint}"))
        }
    })
}

fn open_existing(path: &Path) -> Result<Database, DatabaseError> {
    let mut builder = Database::builder();
    builder.set_cache_size(limits::CACHE_BYTES);
    // Without the check, redb may panic on a damaged file.
    builder.set_check_integrity_on_open(true);
    match env::is_simulated() {
        true => SimulatedFile::open(path).and_then(|file| builder.create_with_backend(file)),
        false => builder.create(path),
    }
}

/// redb refuses a file whose creation was interrupted, so the file gets its name only afterwards.
fn create(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing = path.ancestors().take_while(|it| !it.exists()).count();
    if missing == 0 {
        return Ok(());
    }
    let parent = path.parent().unwrap_or(&path);
    let draft = path.with_extension(format!("{:016x}.new", env::random()));
    platform::create_private(parent, &draft)?;
    let created = open_existing(&draft).map(drop).map_err(io::Error::other);
    // Unlike a rename, a link never replaces the file of another process. FAT has no links.
    let named = created.and_then(|()| match fs::hard_link(&draft, &path) {
        Err(_) if !path.exists() => fs::rename(&draft, &path),
        _ => Ok(()),
    });
    fs::remove_file(draft).unwrap_or_default();
    named?;
    let mut changed = parent.ancestors().take(missing);
    changed.try_for_each(platform::sync_directory)
}

fn storage(path: &Path, reason: impl Display) -> OutboxError {
    OutboxError::Storage {
        path: path.to_owned(),
        reason: reason.to_string(),
    }
}

impl Disk {
    /// Opens the file, and returns its content. A new file gets the id `device`.
    pub(crate) fn open(
        path: &Path,
        device: [u8; 16],
        formats: Formats,
    ) -> Result<(Self, Change), OutboxError> {
        let disk = Self {
            database: open_database(path)?,
            path: path.to_owned(),
            formats,
        };
        let content = disk.read(device).map_err(|error| storage(path, error))?;
        Ok((disk, content))
    }

    fn read(&self, device: [u8; 16]) -> Result<Change, Box<dyn Error>> {
        // Unlike a read transaction, this one finds the missing tables of a new file empty.
        let transaction = self.database.begin_write()?;
        let mut content = Change::default();
        // The first change stores a new id, and nothing is sent under it before that.
        content.header.device = device;
        let mut stored_version = VERSION;
        if let Some(stored) = transaction.open_table(HEADER)?.get(0)? {
            let (version, header) = postcard::take_from_bytes::<u32>(stored.value())?;
            if !(VERSION..=WITHDRAWAL_VERSION).contains(&version) {
                let why = format!(
                    "it has format {version}, and this release reads up to {WITHDRAWAL_VERSION}; \
                     use a newer release"
                );
                return Err(why.into());
            }
            stored_version = version;
            content.header = postcard::from_bytes(header)?;
        }
        let withdrawn = transaction.open_table(WITHDRAWN)?;
        for row in transaction.open_table(WRITES)?.iter()? {
            let (id, record) = row?;
            let (position, label, payload, receipt): Record<'_> =
                postcard::from_bytes(record.value())?;
            content.put.push(Entry {
                id: id.value(),
                position,
                label: label.to_owned(),
                payload: Bytes::copy_from_slice(payload),
                receipt,
                is_withdrawn: withdrawn.get(id.value())?.is_some(),
            });
        }
        drop(withdrawn);
        // Release 0.1.3 may have left a pending withdrawal, or the formats may have changed.
        if stored_version != self.version(&transaction)? {
            self.write_header(&transaction, &content.header)?;
            transaction.commit()?;
        }
        Ok(content)
    }

    pub(crate) fn commit(&self, change: &Change) -> Result<(), OutboxError> {
        let hint = "check the disk, after which the outbox continues by itself";
        let written = self.write(change);
        written.map_err(|error| storage(&self.path, format!("{error}; {hint}")))
    }

    fn write(&self, change: &Change) -> Result<(), Box<dyn Error>> {
        let mut transaction = self.database.begin_write()?;
        transaction.set_two_phase_commit(change.put.iter().any(|it| it.receipt.is_none()));
        let mut writes = transaction.open_table(WRITES)?;
        for it in &change.put {
            let record: Record<'_> = (it.position, &it.label, &it.payload, it.receipt.clone());
            writes.insert(it.id, &postcard::to_stdvec(&record)?[..])?;
        }
        for id in &change.remove {
            writes.remove(id)?;
        }
        drop(writes);
        let mut withdrawn = transaction.open_table(WITHDRAWN)?;
        for it in change.put.iter().filter(|it| it.is_withdrawn) {
            withdrawn.insert(it.id, ())?;
        }
        for id in &change.remove {
            withdrawn.remove(id)?;
        }
        drop(withdrawn);
        self.write_header(&transaction, &change.header)?;
        Ok(transaction.commit()?)
    }

    /// Writes the header, with the version that the other tables need by now.
    fn write_header(
        &self,
        transaction: &WriteTransaction,
        header: &Header,
    ) -> Result<(), Box<dyn Error>> {
        let row = postcard::to_stdvec(&(self.version(transaction)?, header))?;
        transaction.open_table(HEADER)?.insert(0, &row[..])?;
        Ok(())
    }

    fn version(&self, transaction: &WriteTransaction) -> Result<u32, Box<dyn Error>> {
        if self.formats == Formats::All && has_pending_withdrawal(transaction)? {
            Ok(WITHDRAWAL_VERSION)
        } else {
            Ok(VERSION)
        }
    }
}

/// Writes are decided in the order of their ids, so only the last withdrawn one need be looked at.
fn has_pending_withdrawal(transaction: &WriteTransaction) -> Result<bool, Box<dyn Error>> {
    let withdrawn = transaction.open_table(WITHDRAWN)?;
    let Some((id, _)) = withdrawn.last()? else {
        return Ok(false);
    };
    let writes = transaction.open_table(WRITES)?;
    // Release 0.1.2 dismisses a write without removing its id from the other table.
    let Some(record) = writes.get(id.value())? else {
        return Ok(false);
    };
    let (.., receipt): Record<'_> = postcard::from_bytes(record.value())?;
    Ok(receipt.is_none())
}
