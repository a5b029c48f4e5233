//! An in-memory directory of files, with simulated power loss.
//!
//! [`MemoryFiles`] executes requests immediately. A simulated peer keeps its log here, so it runs
//! the same store code as a peer with a disk. [`MemoryFiles::crash`] asks the caller whether each
//! unsynced write and name change survives. The caller thus supplies all randomness, and a run is
//! reproducible.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use bytes::Bytes;

use crate::file::{FileDone, FileError, FileId, FileOp, FileOpId, FileRequest, FileResult, Listed};

/// Files in memory.
#[derive(Clone, Debug, Default)]
pub struct MemoryFiles {
    /// Whether unsynced changes are tracked, so that a crash can lose them.
    crashes: bool,
    capacity: Option<u64>,
    names: BTreeMap<String, u64>,
    synced_names: BTreeMap<String, u64>,
    unsynced_names: Vec<NameChange>,
    contents: BTreeMap<u64, Content>,
    open: BTreeMap<FileId, u64>,
    next: u64,
}

#[derive(Clone, Debug, Default)]
struct Content {
    synced: Stored,
    unsynced: Vec<Change>,
    /// How many of the first `unsynced` changes had a failed sync. No later sync covers them.
    adrift: usize,
    length: u64,
    /// The preallocated length. It survives every crash, because losing it would only give the same
    /// file as without preallocation.
    reserved: u64,
}

/// The bytes of a file. Appends stay separate buffers until a write changes the middle, because a
/// log is mostly appended to and rarely read.
#[derive(Clone, Debug, Default)]
struct Stored {
    flat: Vec<u8>,
    /// The buffers appended after `flat`.
    tail: Vec<Bytes>,
    length: usize,
}

#[derive(Clone, Debug)]
enum Change {
    Write { offset: u64, bytes: Bytes },
    Truncate { length: u64 },
}

#[derive(Clone, Debug)]
enum NameChange {
    Created { name: String, content: u64 },
    Renamed { from: String, to: String },
    Removed { name: String },
}

/// A change that is not synced at the time of a crash.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Unsynced<'a> {
    /// A write.
    Write {
        /// The file's name.
        name: &'a str,
        /// The offset of the first byte.
        offset: u64,
        /// The number of bytes.
        length: usize,
    },
    /// A truncation.
    Truncate {
        /// The file's name.
        name: &'a str,
        /// The new length.
        length: u64,
    },
    /// The creation of a file.
    Created {
        /// The file's name.
        name: &'a str,
    },
    /// A rename.
    Renamed {
        /// The old name.
        from: &'a str,
        /// The new name.
        to: &'a str,
    },
    /// The removal of a file.
    Removed {
        /// The file's name.
        name: &'a str,
    },
}

/// The effect of a crash on an unsynced change.
#[derive(Clone, PartialEq, Eq, Debug)]
#[allow(clippy::exhaustive_enums, reason = "released")]
pub enum Fate {
    /// The change reached the disk.
    Kept,
    /// The change did not reach the disk.
    Lost,
    /// Only this range of a write's bytes reached the disk. Other changes treat this as `Lost`.
    Torn(Range<usize>),
}

impl MemoryFiles {
    /// Creates an empty directory in which every change is durable at once.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty directory that tracks unsynced changes, so that a crash can lose them.
    pub fn crashing() -> Self {
        Self {
            crashes: true,
            ..Self::default()
        }
    }

    /// Sets the capacity. A write that would exceed it fails with [`FileError::NoSpace`].
    pub fn set_capacity(&mut self, bytes: Option<u64>) {
        self.capacity = bytes;
    }

    /// Executes one request and returns its id and result.
    pub fn execute(&mut self, request: FileRequest) -> (FileOpId, FileResult) {
        (request.id, self.carry_out(request.op))
    }

    /// Returns how many bytes the files with a name hold. Unlike [`Self::bytes`], this leaves out a
    /// removed file that a crash could bring back.
    pub fn named_bytes(&self) -> u64 {
        let named = self.names.values().filter_map(|id| self.contents.get(id));
        named.map(|content| content.length).sum()
    }

    /// Returns the total size of the files, including removed files that are still open.
    pub fn bytes(&self) -> u64 {
        self.contents.values().map(|content| content.length).sum()
    }

    /// Returns the names of the files, in order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.names.keys().map(String::as_str)
    }

    /// Returns what a file holds, synced or not.
    pub fn content(&self, name: &str) -> Option<Vec<u8>> {
        let content = self.contents.get(self.names.get(name)?)?;
        Some(content.current())
    }

    /// Replaces a file's content durably, to simulate bit rot or a file copied from elsewhere.
    pub fn replace(&mut self, name: &str, bytes: Vec<u8>) {
        let number = self.create(name);
        let length = bytes.len() as u64;
        let content = Content {
            synced: bytes.into(),
            length,
            ..Content::default()
        };
        self.contents.insert(number, content);
        self.synced_names.insert(name.to_owned(), number);
    }

    /// Removes a file durably, to simulate a deletion from outside the store.
    pub fn remove(&mut self, name: &str) {
        self.names.remove(name);
        self.synced_names.remove(name);
        self.collect();
    }

    /// Simulates a failed fsync as on Linux: the dirty data stays readable but is marked clean, so
    /// no later sync writes it.
    pub fn fail_sync(&mut self, file: FileId) {
        if let Ok(content) = self.opened(file) {
            content.adrift = content.unsynced.len();
        }
    }

    /// Returns how many writes and name changes a crash may lose or keep.
    pub fn unsynced(&self) -> usize {
        let contents = self.contents.values();
        let writes = contents.map(|content| content.unsynced.len() - content.adrift);
        self.unsynced_names.len() + writes.sum::<usize>()
    }

    /// Simulates a power loss. `fate` decides which unsynced changes survive.
    ///
    /// `fate` is called first for the name changes and then for each file's writes, in their
    /// original order. Surviving changes are applied in that order, so a lost append followed by a
    /// kept one leaves zeros in the file. All files are closed.
    pub fn crash(&mut self, mut fate: impl FnMut(Unsynced<'_>) -> Fate) {
        for change in std::mem::take(&mut self.unsynced_names) {
            if fate(change.as_unsynced()) == Fate::Kept {
                change.apply(&mut self.synced_names);
            }
        }
        let names: BTreeMap<u64, String> = self
            .names
            .iter()
            .map(|(name, number)| (*number, name.clone()))
            .collect();
        for (number, content) in &mut self.contents {
            let name = names.get(number).map_or("", String::as_str);
            content.crash(name, &mut fate);
        }
        self.names = self.synced_names.clone();
        self.open.clear();
        self.collect();
    }

    fn carry_out(&mut self, op: FileOp) -> FileResult {
        match op {
            FileOp::Open { file, name, create } => {
                let number = match self.names.get(&name) {
                    Some(number) => *number,
                    None if create => self.create(&name),
                    None => return Err(FileError::NotFound),
                };
                self.open.insert(file, number);
            }
            FileOp::Close { file } => {
                self.open.remove(&file);
                self.collect();
            }
            FileOp::Read {
                file,
                offset,
                length,
            } => {
                return Ok(FileDone::Read(self.opened(file)?.read(offset, length)));
            }
            FileOp::Write {
                file,
                offset,
                bytes,
            } => self.write(file, offset, bytes)?,
            FileOp::Sync { file } => self.opened(file)?.sync(),
            FileOp::Reserve { file, length } => {
                let content = self.opened(file)?;
                content.reserved = length.max(content.reserved);
            }
            FileOp::Truncate { file, length } => {
                let crashes = self.crashes;
                let content = self.opened(file)?;
                content.length = content.length.min(length);
                content.reserved = 0;
                content.note(Change::Truncate { length }, crashes);
            }
            FileOp::Rename { from, to } => {
                if !self.names.contains_key(&from) {
                    return Err(FileError::NotFound);
                }
                self.rename(NameChange::Renamed { from, to });
            }
            FileOp::Remove { name } => {
                if !self.names.contains_key(&name) {
                    return Err(FileError::NotFound);
                }
                self.rename(NameChange::Removed { name });
            }
            FileOp::SyncDirectory => self.sync_names(),
            FileOp::List => {
                let listed = self.names.iter().map(|(name, number)| Listed {
                    name: name.clone(),
                    length: self
                        .contents
                        .get(number)
                        .map_or(0, |content| content.length.max(content.reserved)),
                });
                return Ok(FileDone::Listed(listed.collect()));
            }
        }
        Ok(FileDone::Done)
    }

    fn write(&mut self, file: FileId, offset: u64, bytes: Bytes) -> Result<(), FileError> {
        let end = offset.saturating_add(bytes.len() as u64);
        let crashes = self.crashes;
        let room = self
            .capacity
            .map(|capacity| capacity.saturating_sub(self.bytes()));
        let content = self.opened(file)?;
        if offset > content.length {
            return Err(FileError::Device);
        }
        if room.is_some_and(|room| end.saturating_sub(content.length) > room) {
            return Err(FileError::NoSpace);
        }
        content.length = content.length.max(end);
        content.note(Change::Write { offset, bytes }, crashes);
        Ok(())
    }

    fn opened(&mut self, file: FileId) -> Result<&mut Content, FileError> {
        let number = self.open.get(&file).ok_or(FileError::NotFound)?;
        self.contents.get_mut(number).ok_or(FileError::NotFound)
    }

    fn create(&mut self, name: &str) -> u64 {
        if let Some(number) = self.names.get(name) {
            return *number;
        }
        let content = self.next;
        self.next += 1;
        self.contents.insert(content, Content::default());
        let name = name.to_owned();
        self.rename(NameChange::Created { name, content });
        content
    }

    fn rename(&mut self, change: NameChange) {
        change.apply(&mut self.names);
        if self.crashes {
            self.unsynced_names.push(change);
        } else {
            change.apply(&mut self.synced_names);
            self.collect();
        }
    }

    /// Makes the current names durable.
    fn sync_names(&mut self) {
        let changes = std::mem::take(&mut self.unsynced_names);
        if changes.is_empty() {
            return;
        }
        for change in changes {
            change.apply(&mut self.synced_names);
        }
        if self.synced_names.len() != self.names.len() {
            // The replayed changes restored a name that `remove` has deleted since.
            self.synced_names.clone_from(&self.names);
        }
        debug_assert_eq!(self.synced_names, self.names);
        self.collect();
    }

    /// Frees contents that have no name and are not open.
    fn collect(&mut self) {
        if self.contents.len() == self.names.len() {
            // No two names share a content, so equal counts mean that every content has a name.
            return;
        }
        let unsynced = self
            .unsynced_names
            .iter()
            .filter_map(|change| match change {
                NameChange::Created { content, .. } => Some(content),
                _ => None,
            });
        let used: BTreeSet<u64> = self
            .names
            .values()
            .chain(self.synced_names.values())
            .chain(self.open.values())
            .chain(unsynced)
            .copied()
            .collect();
        self.contents.retain(|number, _| used.contains(number));
    }
}

impl Content {
    fn note(&mut self, change: Change, crashes: bool) {
        if crashes {
            self.unsynced.push(change);
        } else {
            self.synced.apply(change);
        }
    }

    fn sync(&mut self) {
        if self.adrift == 0 {
            for change in self.unsynced.drain(..) {
                self.synced.apply(change);
            }
        } else {
            let later = self.unsynced.split_off(self.adrift);
            for change in &later {
                self.synced.apply(change.clone());
            }
            let adrift = std::mem::take(&mut self.unsynced);
            self.unsynced = later.iter().fold(adrift, |adrift, change| {
                let left = adrift.iter().flat_map(|one| one.outside(change));
                left.collect()
            });
            self.adrift = self.unsynced.len();
        }
    }

    fn current(&self) -> Vec<u8> {
        let mut stored = self.synced.clone();
        for change in &self.unsynced {
            stored.apply(change.clone());
        }
        stored.flatten();
        stored.flat
    }

    fn read(&self, offset: u64, length: u64) -> Bytes {
        let last = offset.saturating_add(length);
        let end = last.min(self.length);
        let range = offset.min(end) as usize..end as usize;
        let read = if self.unsynced.is_empty() {
            self.synced.read(range)
        } else {
            Bytes::from(self.current()).slice(range)
        };
        let room = last.min(self.reserved).saturating_sub(end.max(offset));
        if room == 0 {
            return read;
        }
        let mut padded = vec![0; read.len() + room as usize];
        padded[..read.len()].copy_from_slice(&read);
        padded.into()
    }

    fn crash(&mut self, name: &str, fate: &mut impl FnMut(Unsynced<'_>) -> Fate) {
        let lost = std::mem::take(&mut self.adrift);
        for change in std::mem::take(&mut self.unsynced).into_iter().skip(lost) {
            match (fate(change.as_unsynced(name)), &change) {
                (Fate::Kept, _) => self.synced.apply(change),
                (Fate::Torn(range), Change::Write { offset, bytes }) => {
                    let from = range.start.min(bytes.len());
                    let to = range.end.clamp(from, bytes.len());
                    let torn = Change::Write {
                        offset: offset.saturating_add(from as u64),
                        bytes: bytes.slice(from..to),
                    };
                    self.synced.apply(torn);
                }
                _ => {}
            }
        }
        self.length = self.synced.length as u64;
    }
}

impl Stored {
    fn apply(&mut self, change: Change) {
        match change {
            Change::Write { offset, bytes } if offset == self.length as u64 => {
                self.length += bytes.len();
                self.tail.push(bytes);
            }
            Change::Write { offset, bytes } => {
                self.flatten();
                let from = offset as usize;
                let to = from + bytes.len();
                if self.length < to {
                    self.flat.resize(to, 0);
                }
                self.flat[from..to].copy_from_slice(&bytes);
                self.length = self.flat.len();
            }
            Change::Truncate { length } => {
                self.flatten();
                self.flat.truncate(length as usize);
                self.length = self.flat.len();
            }
        }
    }

    /// Merges `tail` into `flat`.
    fn flatten(&mut self) {
        self.flat.reserve(self.length - self.flat.len());
        for piece in self.tail.drain(..) {
            self.flat.extend_from_slice(&piece);
        }
    }

    /// Copies a range. Returns no bytes if the range extends past the end.
    fn read(&self, range: Range<usize>) -> Bytes {
        if range.end > self.length {
            return Bytes::new();
        }
        let mut read = Vec::with_capacity(range.len());
        let mut at = 0;
        for piece in std::iter::once(&self.flat[..]).chain(self.tail.iter().map(|one| &one[..])) {
            let place = |end: usize| end.clamp(at, at + piece.len()) - at;
            read.extend_from_slice(&piece[place(range.start)..place(range.end)]);
            at += piece.len();
        }
        read.into()
    }
}

impl From<Vec<u8>> for Stored {
    fn from(flat: Vec<u8>) -> Self {
        Self {
            length: flat.len(),
            flat,
            tail: Vec::new(),
        }
    }
}

impl Change {
    /// Returns the parts of this write that `later` does not overwrite or truncate.
    fn outside(&self, later: &Self) -> Vec<Self> {
        let Self::Write { offset, bytes } = self else {
            return Vec::new();
        };
        let (from, over) = match later {
            Self::Write { offset, bytes } => (offset, bytes.len() as u64),
            Self::Truncate { length } => (length, u64::MAX - length),
        };
        let end = offset + bytes.len() as u64;
        let before = (*from).clamp(*offset, end) - offset;
        let after = (from + over).clamp(*offset, end) - offset;
        let piece = |range: Range<u64>| Self::Write {
            offset: offset + range.start,
            bytes: bytes.slice(range.start as usize..range.end as usize),
        };
        [0..before, after.max(before)..end - offset]
            .into_iter()
            .filter(|range| !range.is_empty())
            .map(piece)
            .collect()
    }

    fn as_unsynced<'a>(&self, name: &'a str) -> Unsynced<'a> {
        match self {
            Self::Write { offset, bytes } => Unsynced::Write {
                name,
                offset: *offset,
                length: bytes.len(),
            },
            Self::Truncate { length } => Unsynced::Truncate {
                name,
                length: *length,
            },
        }
    }
}

impl NameChange {
    fn apply(&self, names: &mut BTreeMap<String, u64>) {
        match self {
            Self::Created { name, content } => {
                names.insert(name.clone(), *content);
            }
            Self::Renamed { from, to } => {
                if let Some(content) = names.remove(from) {
                    names.insert(to.clone(), content);
                }
            }
            Self::Removed { name } => {
                names.remove(name);
            }
        }
    }

    fn as_unsynced(&self) -> Unsynced<'_> {
        match self {
            Self::Created { name, .. } => Unsynced::Created { name },
            Self::Renamed { from, to } => Unsynced::Renamed { from, to },
            Self::Removed { name } => Unsynced::Removed { name },
        }
    }
}
