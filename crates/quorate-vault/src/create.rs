//! Creates a checkpoint.
//!
//! The caller supplies the parts in order, each with a key that it knows without encoding the part.
//! A part whose key is in a listed checkpoint is reused at no cost. A new part is encoded, and is
//! written while the next ones are encoded. Once all parts are durable, the manifest is written,
//! and then the catalog.
//!
//! With sharing, one damaged object could spoil every later checkpoint. So a part is reused only if
//! its object exists with the right length, and no reader has found it or its checkpoint damaged.
//! Otherwise it is encoded and written again, which also repairs the older checkpoints. Each
//! checkpoint also reads a sample of the parts that it reuses, to detect bit rot. Keys are compared
//! only within one fingerprint, because another kind of state may encode the same content
//! differently.
//!
//! Parts can be *prepared*: written before their checkpoint is created. They are unlisted objects
//! until then, so a crash or a garbage collection removes them.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::ControlFlow,
};

use bytes::Bytes;
use object_store::PutMode;

use crate::{
    checkpoint::{About, CheckpointId, ListedCheckpoint, check_identifier},
    checkpointer::Checkpointer,
    error::{CreateError, VaultError},
    flight::Landed,
    hash::Digest,
    limits,
    manifest::{Entry, Manifest},
    objects::{CHUNK, Name, Objects},
};

/// One part of a state.
pub struct Part<'a> {
    key: Digest,
    encode: Box<dyn FnOnce() -> Bytes + Send + 'a>,
}

impl<'a> Part<'a> {
    /// Creates a part from a key that identifies its content. `encode` is called only if the vault
    /// does not have the part yet.
    ///
    /// Equal keys must mean equal content, within states of one fingerprint.
    pub fn new(key: [u8; 32], encode: impl FnOnce() -> Bytes + Send + 'a) -> Self {
        Self {
            key: Digest(key),
            encode: Box::new(encode),
        }
    }

    /// Creates a part from encoded bytes. Its key is their hash.
    pub fn of(bytes: Bytes) -> Self {
        Self::new(Digest::of(&bytes).0, move || bytes)
    }

    /// Returns the key that identifies the part's content.
    pub fn key(&self) -> [u8; 32] {
        self.key.0
    }

    /// Encodes the part.
    pub fn encode(self) -> Bytes {
        (self.encode)()
    }
}

impl fmt::Debug for Part<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Part({})", self.key)
    }
}

/// The progress of a checkpoint that is being written.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct Progress {
    /// Parts that have been encoded or reused.
    pub parts_done: u64,
    /// All parts, if the caller's iterator knows their number.
    pub parts_known: Option<u64>,
    /// Bytes of the parts that were not yet in the store.
    pub bytes_written: u64,
    /// Parts that were reused from an earlier checkpoint.
    pub reused: u64,
}

/// The parts of the listed checkpoints.
#[derive(Debug, Default)]
struct Known {
    /// The reusable parts by key: present, not suspect, and of the same fingerprint.
    by_key: BTreeMap<Digest, Entry>,
    /// The objects that are present and not suspect.
    sound: BTreeSet<Digest>,
    /// The objects that some checkpoint needs, intact or not.
    needed: BTreeSet<Digest>,
    /// Whether a manifest could not be read, so that `needed` is incomplete.
    partial: bool,
}

impl Known {
    async fn read(
        objects: &Objects,
        listed: &[ListedCheckpoint],
        fingerprint: &str,
    ) -> Result<Self, VaultError> {
        let mut known = Self::default();
        if listed.is_empty() {
            return Ok(known);
        }
        let stored = objects.list(CHUNK).await?;
        for checkpoint in listed {
            let Ok(parts) = Manifest::parts_of(objects, checkpoint).await else {
                known.partial = true;
                continue;
            };
            let is_sound = !objects.is_suspect(checkpoint.manifest);
            for part in parts {
                known.needed.insert(part.object);
                let is_there = stored.get(&Name::Chunk(part.object)) == Some(&part.length);
                if is_sound && is_there && !objects.is_suspect(part.object) {
                    known.sound.insert(part.object);
                    if checkpoint.about.fingerprint == fingerprint {
                        known.by_key.insert(part.key, part);
                    }
                }
            }
        }
        Ok(known)
    }
}

/// A checkpoint that is being written.
#[derive(Debug, Default)]
struct Draft {
    known: Known,
    parts: Vec<Entry>,
    /// The written objects that no other checkpoint needs.
    written: Vec<Name>,
    /// The parts written for this checkpoint, some of which may still be in flight.
    fresh: BTreeSet<Digest>,
    progress: Progress,
}

/// The parts that were written ahead of their checkpoint.
#[derive(Debug)]
pub(crate) struct Prepared {
    fingerprint: String,
    draft: Draft,
}

impl Draft {
    /// Makes the parts that `earlier` has written reusable.
    fn adopt(&mut self, earlier: Self) {
        let entries = earlier.known.by_key.into_values();
        for entry in entries.filter(|it| earlier.fresh.contains(&it.object)) {
            self.known.by_key.insert(entry.key, entry);
            self.known.sound.insert(entry.object);
        }
        (self.fresh, self.written) = (earlier.fresh, earlier.written);
        self.progress.bytes_written = earlier.progress.bytes_written;
    }
}

impl Checkpointer {
    /// Writes parts ahead of a checkpoint with this fingerprint, and returns when they are written.
    /// The next [`Self::create`] reuses them, unless a garbage collection has removed them.
    ///
    /// # Errors
    /// See [`CreateError`]. All prepared parts are then discarded.
    pub async fn prepare<'a>(
        &mut self,
        fingerprint: &str,
        parts: impl Iterator<Item = Part<'a>> + Send,
    ) -> Result<(), CreateError> {
        self.settle().await?;
        let mut draft = match self.take_prepared(fingerprint) {
            Some(draft) => draft,
            None => self.new_draft(fingerprint).await?,
        };
        let always = &mut |_| ControlFlow::Continue(());
        if let Err(error) = self.write_parts(&mut draft, parts, always).await {
            self.abandon(draft).await;
            return Err(error);
        }
        draft.parts.clear();
        let fingerprint = fingerprint.to_owned();
        self.prepared = Some(Prepared { fingerprint, draft });
        Ok(())
    }

    /// Returns the object that holds the prepared part with this key, relative to the vault.
    pub(crate) fn prepared_object(&self, key: [u8; 32]) -> Option<String> {
        let entry = self
            .prepared
            .as_ref()?
            .draft
            .known
            .by_key
            .get(&Digest(key))?;
        Some(Name::Chunk(entry.object).to_string())
    }

    fn take_prepared(&mut self, fingerprint: &str) -> Option<Draft> {
        let prepared = self.prepared.take()?;
        (prepared.fingerprint == fingerprint).then_some(prepared.draft)
    }

    async fn new_draft(&self, fingerprint: &str) -> Result<Draft, VaultError> {
        Ok(Draft {
            known: Known::read(&self.vault.objects, self.list(), fingerprint).await?,
            ..Draft::default()
        })
    }

    /// Writes a checkpoint that consists of `parts`, and returns when it is durable.
    ///
    /// `progress` is called before each part and once after the last. Returning `Break` or dropping
    /// the future cancels the checkpoint, and the next open or garbage collection removes any
    /// objects that remain.
    ///
    /// Memory use is [`limits::WRITES_AT_ONCE`] parts in flight, plus about 300 bytes per distinct
    /// part in the vault.
    ///
    /// # Errors
    /// See [`CreateError`].
    pub async fn create<'a>(
        &mut self,
        about: About,
        parts: impl Iterator<Item = Part<'a>> + Send,
        progress: impl FnMut(Progress) -> ControlFlow<()> + Send,
    ) -> Result<ListedCheckpoint, CreateError> {
        let digest = about.digest;
        self.create_then_digest(about, parts, progress, |_| digest)
            .await
    }

    /// As [`Self::create`], but `digest` replaces that of `about` after the last part. The method
    /// has no stable API.
    #[doc(hidden)]
    pub async fn create_then_digest<'a, P: Iterator<Item = Part<'a>> + Send>(
        &mut self,
        mut about: About,
        mut parts: P,
        mut progress: impl FnMut(Progress) -> ControlFlow<()> + Send,
        digest: impl FnOnce(P) -> [u8; 32] + Send,
    ) -> Result<ListedCheckpoint, CreateError> {
        if let Some(identifier) = &about.identifier {
            check_identifier(identifier)?;
        }
        if let Some(flaw) = about.flaw() {
            return Err(CreateError::About(flaw));
        }
        self.settle().await?;
        if self.list().len() >= limits::CHECKPOINTS {
            return Err(CreateError::TooMany);
        }
        let mut draft = self.new_draft(&about.fingerprint).await?;
        if let Some(prepared) = self.take_prepared(&about.fingerprint) {
            draft.adopt(prepared);
        }
        let (least, most) = parts.size_hint();
        draft.progress.parts_known = most.filter(|most| *most == least).map(|parts| parts as u64);
        let written = self
            .write_parts(&mut draft, &mut parts, &mut progress)
            .await;
        let manifest = match written {
            Ok(()) => {
                about.digest = digest(parts);
                self.write_manifest(&mut draft, about).await
            }
            Err(error) => Err(error),
        };
        let checkpoint = match manifest {
            Ok(checkpoint) => checkpoint,
            Err(error) => {
                self.abandon(draft).await;
                return Err(error);
            }
        };
        // No cleanup from here on: the store may report an error and still have written the
        // catalog.
        let mut next = self.catalog.clone();
        next.next_id = CheckpointId(checkpoint.id.0 + 1);
        next.checkpoints.push(checkpoint.clone());
        self.commit(next).await?;
        Ok(checkpoint)
    }

    async fn write_parts<'a>(
        &mut self,
        draft: &mut Draft,
        parts: impl Iterator<Item = Part<'a>> + Send,
        progress: &mut (impl FnMut(Progress) -> ControlFlow<()> + Send),
    ) -> Result<(), CreateError> {
        for part in parts {
            if progress(draft.progress).is_break() {
                return Err(CreateError::Abandoned);
            }
            if draft.parts.len() == limits::PARTS {
                return Err(CreateError::TooManyParts);
            }
            let entry = match draft.known.by_key.get(&part.key).copied() {
                Some(entry) if self.still_reads(draft, entry).await => {
                    draft.progress.reused += 1;
                    entry
                }
                _ => self.write_part(draft, part).await?,
            };
            draft.parts.push(entry);
            draft.progress.parts_done += 1;
            if let Some(landed) = self.flight.advance().await {
                self.note_written(landed)?;
            }
        }
        while let Some(landed) = self.flight.land().await {
            self.note_written(landed)?;
        }
        if progress(draft.progress).is_break() {
            return Err(CreateError::Abandoned);
        }
        Ok(())
    }

    /// Verifies a reused part if it is in this checkpoint's sample. Returns false if the part must
    /// be written again.
    async fn still_reads(&self, draft: &mut Draft, entry: Entry) -> bool {
        let turn = self.catalog.next_id.0 % limits::READ_EACH;
        let is_new = draft.fresh.contains(&entry.object);
        if is_new || u64::from(entry.object.0[0]) % limits::READ_EACH != turn {
            return true;
        }
        let reads = self.vault.objects.read_chunk(entry.object).await.is_ok();
        if !reads {
            draft.known.sound.remove(&entry.object);
        }
        reads
    }

    /// Encodes a part, and begins to write it unless another part has the same bytes.
    async fn write_part(
        &mut self,
        draft: &mut Draft,
        part: Part<'_>,
    ) -> Result<Entry, CreateError> {
        let key = part.key;
        let bytes = part.encode();
        if bytes.len() > limits::PART_BYTES {
            return Err(CreateError::PartTooLarge {
                part: draft.parts.len(),
                bytes: bytes.len(),
            });
        }
        let entry = Entry {
            key,
            object: Digest::of(&bytes),
            length: bytes.len() as u64,
        };
        draft.known.by_key.insert(entry.key, entry);
        if draft.known.sound.insert(entry.object) {
            while self.flight.len() >= limits::WRITES_AT_ONCE
                && let Some(landed) = self.flight.land().await
            {
                self.note_written(landed)?;
            }
            let name = Name::Chunk(entry.object);
            if !draft.known.needed.contains(&entry.object) {
                draft.written.push(name);
            }
            draft.fresh.insert(entry.object);
            let put = self.vault.objects.put(name, bytes, PutMode::Overwrite);
            self.flight.start(name, put);
            draft.progress.bytes_written += entry.length;
        }
        Ok(entry)
    }

    fn note_written(&self, landed: Landed) -> Result<(), CreateError> {
        if let Err(source) = landed.result {
            let object = self.vault.objects.label(landed.name);
            return Err(CreateError::Unwritten { object, source });
        }
        if let Name::Chunk(hash) = landed.name {
            self.vault.objects.trust(hash);
        }
        Ok(())
    }

    async fn write_manifest(
        &mut self,
        draft: &mut Draft,
        about: About,
    ) -> Result<ListedCheckpoint, CreateError> {
        let parts = std::mem::take(&mut draft.parts);
        let (bytes, checkpoint) = Manifest::new(self.catalog.next_id, about, parts).encode();
        let name = Name::Manifest(checkpoint.manifest);
        draft.written.push(name);
        let put = self.vault.objects.put(name, bytes, PutMode::Overwrite);
        let result = self.flight.alone(name, put).await;
        self.note_written(Landed { name, result })?;
        Ok(checkpoint)
    }

    /// Deletes the objects of a failed checkpoint, unless another checkpoint may need them.
    async fn abandon(&mut self, draft: Draft) {
        self.flight.settle().await;
        if !draft.known.partial {
            self.delete(draft.written).await;
        }
    }
}
