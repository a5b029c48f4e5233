//! The file of one mirror, in redb.
//!
//! | Table | Contents |
//! |---|---|
//! | `header` | JSON: the `format` 1, the `cursor`, the `representation`, and when last `current` |
//! | `items` | A key's bytes, or a number that orders a list, and the item's JSON |
//! | `staged` | The same, for a reload in progress. It replaces `items` in one transaction. |

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, PoisonError, RwLock},
    time::SystemTime,
};

use quorate_api::{entry, wire::CollectionItem};
use quorate_env::unstable as env;
use quorate_outbox::OutboxError;
use redb::{
    Database, Durability, ReadOnlyTable, ReadableDatabase as _, ReadableTable as _, TableDefinition,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, value::RawValue};

use crate::{
    error::{Error, ErrorKind},
    limits::MIRROR_ROOM,
};

type Definition = TableDefinition<'static, &'static [u8], &'static [u8]>;
pub(super) type Items = ReadOnlyTable<&'static [u8], &'static [u8]>;
type Outcome<T> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

const HEADER: TableDefinition<'static, (), &[u8]> = TableDefinition::new("header");
const ITEMS: Definition = TableDefinition::new("items");
const STAGED: Definition = TableDefinition::new("staged");
const FORMAT: u32 = 1;

/// The position of the stored items.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Header {
    format: u32,
    pub(super) cursor: String,
    /// The peer's tag for the items' types. Release 0.1.5 and earlier ignore it, and store none.
    pub(super) representation: Option<String>,
    /// The items include every write that was acknowledged before this time.
    pub(super) current: SystemTime,
}

impl Header {
    pub(super) fn new(cursor: String, representation: String, current: SystemTime) -> Self {
        Self {
            format: FORMAT,
            cursor,
            representation: Some(representation),
            current,
        }
    }
}

/// One change of the items.
#[derive(Debug)]
pub(super) enum Edit {
    Put(Vec<u8>, Box<CollectionItem>),
    Remove(Vec<u8>),
    /// Appends to a list. The item has its index.
    Push(Box<CollectionItem>),
    PopFront,
    Clear,
}

/// The table that a commit changes.
#[derive(Debug)]
pub(super) enum Target {
    Items(Header),
    Staged,
    /// The staged items, which then replace the items.
    Swap(Header),
}

/// An open file. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Store(Arc<(PathBuf, RwLock<File>)>);

#[derive(Debug, Default)]
struct File {
    database: Option<Database>,
    /// The cause of a failed commit, after which redb takes no other until it is opened again.
    failure: Option<String>,
}

impl Store {
    pub(super) async fn open(path: PathBuf) -> Result<Self, Error> {
        let opening = tokio::task::spawn_blocking(move || {
            let database = quorate_outbox::open_database(&path).map_err(|it| failed(&path, &it))?;
            let (database, failure) = (Some(database), None);
            let store = Self(Arc::new((path, RwLock::new(File { database, failure }))));
            store.read().map(|_| store)
        });
        opening.await.map_err(|_| closed())?
    }

    /// Returns the header and the items, or `None` before the first load. Blocks for the disk.
    pub(super) fn read(&self) -> Result<Option<(Header, Items)>, Error> {
        self.with(|database| {
            let transaction = database.begin_read()?;
            let table = match transaction.open_table(HEADER) {
                Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
                table => table?,
            };
            let header = table.get(())?.ok_or("it has no header")?;
            let header: Value = serde_json::from_slice(header.value())?;
            if header["format"] != FORMAT {
                return Err("a newer release has written it".into());
            }
            let header = serde_json::from_value(header)?;
            Ok(Some((header, transaction.open_table(ITEMS)?)))
        })
    }

    /// Applies edits atomically. Only a commit with a header waits for an fsync.
    pub(super) async fn commit(&self, edits: Vec<Edit>, target: Target) -> Result<(), Error> {
        let store = self.clone();
        let committing = tokio::task::spawn_blocking(move || {
            let written = store.with(|it| Ok(write(it, &edits, &target)))?;
            written.map_err(|cause| {
                let mut file = store.0.1.write().unwrap_or_else(PoisonError::into_inner);
                // A closed store stays closed.
                file.failure = file.database.is_some().then(|| cause.to_string());
                store.unwritable(&cause)
            })
        });
        committing.await.map_err(|_| closed())?
    }

    /// Opens the file again if a commit has failed.
    pub(super) async fn recover(&self) -> Result<(), Error> {
        if self.0.1.read().is_ok_and(|it| it.failure.is_none()) {
            return Ok(());
        }
        let store = self.clone();
        let recovering = tokio::task::spawn_blocking(move || {
            let (path, file) = &*store.0;
            // Opening writes too. While the disk is full, the old handle still serves its cache.
            check_space(path).map_err(|it| store.unwritable(&it))?;
            let mut file = file.write().map_err(|_| closed())?;
            if file.failure.is_some() {
                file.database = None;
                let opened = quorate_outbox::open_database(path).map_err(|error| match error {
                    OutboxError::InUse(_) => {
                        let message = "cannot reopen the mirror after a failure of the disk: \
                            drop its old `Contents`";
                        Error::new(ErrorKind::Other, message)
                    }
                    error => store.unwritable(&error),
                });
                (file.database, file.failure) = (Some(opened?), None);
            }
            Ok(())
        });
        recovering.await.map_err(|_| closed())?
    }

    /// Fails if the store has been closed.
    pub(super) fn check_open(&self) -> Result<(), Error> {
        let file = self.0.1.read().map_err(|_| closed())?;
        let is_open = file.database.is_some() || file.failure.is_some();
        is_open.then_some(()).ok_or_else(closed)
    }

    /// Releases the file once a commit in progress has ended.
    pub(super) async fn close(&self) {
        let store = self.clone();
        let closing = move || drop(store.0.1.write().map(|mut it| std::mem::take(&mut *it)));
        tokio::task::spawn_blocking(closing)
            .await
            .unwrap_or_default();
    }

    /// Deletes the file of a closed store.
    pub(super) async fn remove(&self) -> Result<(), Error> {
        let path = self.0.0.clone();
        let removing = tokio::task::spawn_blocking(move || {
            fs::remove_file(&path).map_err(|it| failed(&path, &it))
        });
        removing.await.map_err(|_| closed())?
    }

    pub(super) fn failure(&self, cause: impl std::fmt::Display) -> Error {
        match self.0.1.try_read().ok().and_then(|it| it.failure.clone()) {
            Some(first) => self.unwritable(&first),
            None => failed(&self.0.0, &cause),
        }
    }

    fn with<T>(&self, work: impl FnOnce(&Database) -> Outcome<T>) -> Result<T, Error> {
        let file = self.0.1.read().map_err(|_| closed())?;
        let result = file.database.as_ref().map(work);
        match (result, &file.failure) {
            (Some(Ok(value)), _) => Ok(value),
            (_, Some(cause)) => Err(self.unwritable(cause)),
            (Some(Err(cause)), None) => Err(failed(&self.0.0, &cause)),
            (None, None) => Err(closed()),
        }
    }

    fn unwritable(&self, cause: &dyn std::fmt::Display) -> Error {
        let path = self.0.0.display();
        let hint = "check the disk, after which the mirror continues by itself";
        Error::new(
            ErrorKind::Other,
            format!("cannot write the mirror {path}: {cause}; {hint}"),
        )
    }
}

/// Fails unless the directory of `path` takes a small file.
fn check_space(path: &Path) -> io::Result<()> {
    env::check_disk()?;
    let probe = path.with_extension("space");
    let written = fs::write(&probe, vec![0xff; MIRROR_ROOM]);
    written.and(fs::remove_file(probe))
}

fn write(database: &Database, edits: &[Edit], target: &Target) -> Outcome<()> {
    let mut transaction = database.begin_write()?;
    let (name, header) = match target {
        Target::Items(header) => (ITEMS, Some(header)),
        Target::Staged => (STAGED, None),
        Target::Swap(header) => (STAGED, Some(header)),
    };
    let mut table = transaction.open_table(name)?;
    for edit in edits {
        match edit {
            Edit::Put(key, item) => drop(table.insert(&key[..], &serde_json::to_vec(item)?[..])?),
            Edit::Remove(key) => drop(table.remove(&key[..])?),
            Edit::Push(item) => {
                let last = table.last()?.map(|it| it.0.value().try_into());
                let key = last.transpose()?.map_or(0, |it| u64::from_be_bytes(it) + 1);
                table.insert(&key.to_be_bytes()[..], &serde_json::to_vec(item)?[..])?;
            }
            Edit::PopFront => drop(table.pop_first()?),
            Edit::Clear => {
                transaction.delete_table(table)?;
                table = transaction.open_table(name)?;
            }
        }
    }
    drop(table);
    if let Target::Swap(_) = target {
        transaction.delete_table(ITEMS)?;
        transaction.rename_table(STAGED, ITEMS)?;
    }
    match header.map(serde_json::to_vec).transpose()? {
        Some(header) => drop(transaction.open_table(HEADER)?.insert((), &header[..])?),
        None => transaction.set_durability(Durability::None)?,
    }
    Ok(transaction.commit()?)
}

/// Returns the stored form of a key: its bytes, or the JSON of a key that is no string. A counter
/// and a cell have the empty key.
pub(super) fn key_bytes(json: Option<&RawValue>, base64: Option<&str>) -> Vec<u8> {
    let text =
        |json: &RawValue| serde_json::from_str(json.get()).unwrap_or_else(|_| json.to_string());
    let bytes = base64.and_then(|it| entry::decode("key", it).ok());
    bytes.unwrap_or_else(|| json.map(text).unwrap_or_default().into_bytes())
}

pub(super) fn key_of(item: &CollectionItem) -> Vec<u8> {
    key_bytes(item.key.as_deref(), item.key_base64.as_deref())
}

fn failed(path: &Path, cause: &dyn std::fmt::Display) -> Error {
    let path = path.display();
    let message =
        format!("cannot use the mirror {path}: {cause}; removing the file loses no write");
    Error::new(ErrorKind::Other, message)
}

pub(super) fn closed() -> Error {
    Error::new(ErrorKind::Other, "the mirror is closed; open it again")
}
