//! Uploading a snapshot incrementally.
//!
//! A part is reused from the history's newest snapshot, which pruning always keeps. New parts are
//! written in the generation of the catalog's open upload, which garbage collection spares. An
//! upload stays open until a snapshot is committed, so a retry, a restart or the next writer finds
//! the parts that were already written.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use quorate_vault::{About, Part};

use super::{Uploaded, Writer};
use crate::{
    catalog::{
        Change,
        history::{History, PartRef, Snapshot},
    },
    error::{Result, StoreError},
    hash::Hash,
    limits,
    name::{Kind, Name, ObjectRef},
    objects::{Objects, json},
    task,
};

/// The parts that need no upload.
struct Stored {
    /// The intact parts of the newest snapshot, by key.
    by_key: BTreeMap<Hash, ObjectRef>,
    /// The parts that earlier attempts of this upload wrote, with their sizes.
    written: Arc<BTreeMap<Name, u64>>,
}

impl Writer {
    /// Returns a writer that uploads fewer parts at once. The method has no stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn with_uploads(&self, uploads: usize) -> Self {
        Self {
            uploads: uploads.clamp(1, limits::UPLOADS),
            ..self.clone()
        }
    }

    /// Stores a snapshot, unless a snapshot at the same or a later index is stored.
    ///
    /// A part is encoded, on the caller's task, only if the newest snapshot lacks its key. Memory
    /// use is [`limits::UPLOADS`] parts, plus about 400 bytes per stored part.
    ///
    /// # Errors
    /// The writer is fenced, no configuration record is stored yet, a part exceeds
    /// [`limits::PART_BYTES`], or the store fails.
    pub async fn add_snapshot<'a>(
        &self,
        about: About,
        machine_version: u32,
        parts: impl Iterator<Item = Part<'a>> + Send,
    ) -> Result<Uploaded> {
        let is_stored = || self.position().snapshot >= Some(about.cursor.index);
        self.require_store().await?;
        self.writable(&self.reader.catalog())?;
        if !is_stored() {
            self.reader.commit(Change::BeginSnapshot).await?;
        }
        if is_stored() {
            return Ok(Uploaded::default());
        }
        let catalog = self.reader.catalog();
        let upload = catalog.upload.ok_or(StoreError::Conflict)?;
        let history = self.writable(&catalog)?;
        let stored = Box::pin(self.stored_parts(history, &about, upload.generation)).await?;
        let (parts, mut uploaded) = self.write_parts(parts, &stored, upload.generation).await?;
        let objects = &self.reader.objects;
        let manifest = objects
            .write(Kind::Manifest, upload.generation, json(&parts)?)
            .await?;
        uploaded.bytes += manifest.bytes;
        uploaded.objects += 1;
        let new = parts
            .iter()
            .filter(|it| !stored.by_key.contains_key(&it.key));
        let snapshot = Box::new(Snapshot {
            about: about.clone(),
            machine_version,
            parts: parts.len() as u64,
            bytes: parts.iter().map(|part| part.object.bytes).sum(),
            new_bytes: new.map(|part| part.object.bytes).sum(),
            manifest,
        });
        match self
            .reader
            .commit(Change::Snapshot { upload, snapshot })
            .await
        {
            Err(StoreError::Conflict) if is_stored() => {}
            result => result?,
        }
        self.tidy().await;
        self.reader.save_cache().await;
        Ok(uploaded)
    }

    async fn stored_parts(&self, history: &History, about: &About, since: u64) -> Result<Stored> {
        let mut listed = self.reader.objects.client.list(Kind::Part, None).await?;
        let newest = history.snapshots.last();
        let mut parts = Vec::new();
        if let Some(newest) = newest.filter(|it| it.about.fingerprint == about.fingerprint) {
            match self.reader.part_list(newest).await {
                Ok(listed) => parts = listed,
                Err(error) => tolerate_damage(error)?,
            }
        }
        let turn = history.snapshots_taken % limits::RECHECK_EVERY;
        let mut by_key = BTreeMap::new();
        for part in parts {
            let name = part.object.name(Kind::Part);
            let is_due = u64::from(part.object.hash.0[0]) % limits::RECHECK_EVERY == turn;
            if (is_due || listed.get(&name) != Some(&part.object.bytes))
                && let Err(error) = self.reader.read_part(&part).await
            {
                tolerate_damage(error)?;
                listed.remove(&name);
                continue;
            }
            by_key.insert(part.key, part.object);
        }
        listed.retain(|name, _| name.number == since);
        let written = Arc::new(listed);
        Ok(Stored { by_key, written })
    }

    async fn write_parts<'a>(
        &self,
        parts: impl Iterator<Item = Part<'a>> + Send,
        stored: &Stored,
        generation: u64,
    ) -> Result<(Vec<PartRef>, Uploaded)> {
        let mut uploads = FuturesUnordered::<BoxFuture<'static, _>>::new();
        let (mut keys, mut objects) = (Vec::new(), stored.by_key.clone());
        let mut uploaded = Uploaded::default();
        let mut finish = |(key, result): (Hash, Result<(ObjectRef, bool)>)| {
            let (object, is_new) = result?;
            objects.insert(key, object);
            uploaded.objects += u64::from(is_new);
            uploaded.bytes += u64::from(is_new) * object.bytes;
            Ok::<_, StoreError>(())
        };
        for part in parts {
            if keys.len() == limits::PARTS {
                let limit = limits::PARTS;
                return Err(StoreError::Invalid(format!(
                    "a snapshot has over {limit} parts"
                )));
            }
            let key = Hash(part.key());
            keys.push(key);
            if stored.by_key.contains_key(&key) {
                continue;
            }
            while uploads.len() >= self.uploads
                && let Some(done) = uploads.next().await
            {
                finish(done)?;
                self.writable(&self.reader.catalog())?;
            }
            let (store, written) = (self.reader.objects.clone(), Arc::clone(&stored.written));
            let upload = write_part(store, written, generation, part.encode());
            uploads.push(task::spawn(upload.map(move |result| (key, result))).boxed());
        }
        while let Some(done) = uploads.next().await {
            finish(done)?;
        }
        uploaded.reused = keys.len() as u64 - uploaded.objects;
        let part = |key| {
            Some(PartRef {
                key,
                object: *objects.get(&key)?,
            })
        };
        Ok((keys.into_iter().filter_map(part).collect(), uploaded))
    }
}

/// Uploads a part unless an earlier attempt did. Returns true with the part if it was uploaded.
async fn write_part(
    objects: Objects,
    written: Arc<BTreeMap<Name, u64>>,
    generation: u64,
    content: Bytes,
) -> Result<(ObjectRef, bool)> {
    let (object, sealed) = objects.prepare(Kind::Part, generation, content).await?;
    let name = object.name(Kind::Part);
    let is_new = written.get(&name) != Some(&object.bytes);
    if is_new {
        objects.client.put(&name.to_string(), sealed).await?;
    }
    Ok((object, is_new))
}

/// Damage in the previous snapshot only means that more parts are uploaded.
fn tolerate_damage(error: StoreError) -> Result<()> {
    if !error.is_damage() {
        return Err(error);
    }
    tracing::warn!(target: "quorate::backup", %error, "the next snapshot will not reuse an object");
    Ok(())
}
