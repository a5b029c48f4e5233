//! [`Files`], one build of a site in memory.
//!
//! All responses share the bytes, so a slow reader holds no open file and no compressor.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, Read as _},
    sync::Arc,
};

use bytes::Bytes;
use flate2::{
    Compression,
    bufread::{GzDecoder, GzEncoder},
};

use super::{
    Refusal,
    listing::{Entry, Listing},
    names, references,
};
use crate::base::limits::{RETIRED_SITE_BYTES, SITE_ENTRIES};

pub(super) const INDEX: &str = "index.html";

/// The first segments of the server's own paths.
pub(crate) const RESERVED: [&str; 5] = ["v1", "ui", "metrics", "healthz", "readyz"];

/// The files by their paths, which have no leading slash.
#[derive(Clone, Default)]
pub(super) struct Files {
    by_name: BTreeMap<String, File>,
    /// The assets that only earlier builds had, each with the number of builds since.
    retired: BTreeMap<String, (u32, File)>,
    /// What the files were read from. It is empty for the files of a program.
    pub(super) listing: Listing,
    /// The scripts and styles that the page names, and that the build lacks.
    pub(super) missing: BTreeSet<String>,
}

#[derive(Clone)]
pub(super) struct File {
    pub(super) plain: Content,
    pub(super) gzip: Option<Content>,
    pub(super) brotli: Option<Content>,
}

#[derive(Clone)]
pub(super) struct Content {
    /// A download has only a weak reference, so that it cannot keep a replaced file in memory.
    pub(super) bytes: Arc<Bytes>,
    pub(super) hash: u64,
}

impl Files {
    /// Takes the files of a program. Blocks.
    pub(super) fn of(given: Vec<(String, Bytes)>) -> Result<Self, Refusal> {
        let mut files = Self::default();
        for (path, bytes) in given {
            let name = path.trim_start_matches('/');
            let is_invalid = |segment: &str| segment.is_empty() || names::is_hidden(segment);
            if name.split('/').any(is_invalid) {
                return Err(Refusal::new(
                    format!("the path {path:?} is invalid"),
                    "use one like assets/main.js, and no dotfile",
                ));
            }
            files
                .by_name
                .insert(name.to_owned(), File::new(name, bytes));
        }
        files.finish()
    }

    /// Takes the result of [`Self::by_age`]. Blocks.
    pub(super) fn with_ages(given: Vec<(String, u32, File)>) -> Result<Self, Refusal> {
        let mut files = Self::default();
        for (name, age, file) in given {
            match age {
                0 => drop(files.by_name.insert(name, file)),
                _ => drop(files.retired.insert(name, (age, file))),
            }
        }
        files.missing = references::missing(&files);
        files.finish()
    }

    /// Returns all files, each with the number of builds since its last one.
    pub(super) fn by_age(&self) -> impl Iterator<Item = (&String, u32, &File)> {
        let own = self.by_name.iter().map(|(name, file)| (name, 0, file));
        let retired = self.retired.iter();
        own.chain(retired.map(|(name, (age, file))| (name, *age, file)))
    }

    /// Returns this build with the assets that only `old` has.
    pub(super) fn after(&self, old: &Self) -> Self {
        let mut files = self.clone();
        files.retire(old);
        files
    }

    /// Reads the listed files, apart from those that `old` has unchanged. Blocks.
    pub(super) fn read(listing: &Listing, old: &Self) -> Result<Self, Refusal> {
        let mut files = Self {
            listing: listing.clone(),
            ..Self::default()
        };
        for (name, entry) in &listing.entries {
            let file = match old.get(name) {
                Some(file) if old.listing.entries.get(name) == Some(entry) => file.clone(),
                known => {
                    let bytes = read(entry);
                    let bytes = bytes.map_err(|error| Refusal::unreadable(&entry.path, &error))?;
                    let same = known.filter(|file| *file.plain.bytes == bytes).cloned();
                    same.unwrap_or_else(|| File::new(name, bytes.into()))
                }
            };
            files.by_name.insert(name.clone(), file);
        }
        files.retire(old);
        files.missing = references::missing(&files);
        files.finish()
    }

    fn finish(mut self) -> Result<Self, Refusal> {
        if self.own(INDEX).is_none() {
            return Err(Refusal::new(
                format!("it has no {INDEX}"),
                "name the output of the page's build, such as dist",
            ));
        }
        let is_reserved =
            |name: &&String| RESERVED.contains(&name.split('/').next().unwrap_or(name));
        if let Some(name) = self.by_name.keys().find(is_reserved) {
            let cause = format!("it has {name:?}, but the server itself uses that path");
            return Err(Refusal::new(cause, "rename that file"));
        }
        let encoded = |(name, file): (&String, &File)| (name.clone(), self.encoded(name, file));
        self.by_name = self.by_name.iter().map(encoded).collect();
        Ok(self)
    }

    /// Returns `file` with the build's own compressed copies, unless those are stale.
    fn encoded(&self, name: &str, file: &File) -> File {
        let (gzip_name, brotli_name) = (format!("{name}.gz"), format!("{name}.br"));
        let gzip = self.own(&gzip_name).map(|copy| copy.plain.clone());
        let is_stale = |gzip: &Content| !decompresses_to(&gzip.bytes, &file.plain.bytes);
        let has_stale_gzip = gzip.as_ref().is_some_and(is_stale);
        // There is no decoder for Brotli here, so the times have to tell.
        let modified = |name: &str| self.listing.entries.get(name).map(|entry| entry.modified);
        let is_current = !has_stale_gzip && modified(&brotli_name) >= modified(name);
        let brotli = self.own(&brotli_name).filter(|_| is_current);
        File {
            plain: file.plain.clone(),
            gzip: gzip.filter(|_| !has_stale_gzip).or(file.gzip.clone()),
            brotli: brotli.map(|copy| copy.plain.clone()),
        }
    }

    /// Keeps the assets that only `old` has: the newest first, and code before pictures.
    fn retire(&mut self, old: &Self) {
        let aged = old.by_age();
        let aged = aged.map(|(name, age, file)| (age.saturating_add(1), name, file));
        let mut gone = Vec::from_iter(aged);
        gone.retain(|(_, name, _)| names::is_asset(name) && !self.by_name.contains_key(*name));
        gone.sort_by_key(|(age, name, _)| (*age, !names::is_code(name)));
        let mut room = RETIRED_SITE_BYTES;
        for (age, name, file) in gone.into_iter().take(SITE_ENTRIES) {
            if let Some(rest) = room.checked_sub(file.plain.bytes.len()) {
                room = rest;
                self.retired.insert(name.clone(), (age, file.clone()));
            }
        }
    }

    /// Returns a file of this build.
    pub(super) fn own(&self, name: &str) -> Option<&File> {
        self.by_name.get(name)
    }

    /// Returns a file of this build, or else of an earlier one.
    pub(super) fn get(&self, name: &str) -> Option<&File> {
        let retired = || self.retired.get(name).map(|(_, file)| file);
        self.own(name).or_else(retired)
    }

    /// Returns the bytes that `new` does not share.
    pub(super) fn replaced_by(&self, new: &Self) -> Vec<Arc<Bytes>> {
        let mut known = BTreeSet::from_iter(new.contents().map(Arc::as_ptr));
        let replaced = self
            .contents()
            .filter(|bytes| known.insert(Arc::as_ptr(bytes)));
        replaced.cloned().collect()
    }

    fn contents(&self) -> impl Iterator<Item = &Arc<Bytes>> {
        let files = self.by_age().map(|(_, _, file)| file);
        let contents =
            files.flat_map(|file| file.gzip.iter().chain(&file.brotli).chain([&file.plain]));
        contents.map(|content| &content.bytes)
    }
}

fn read(entry: &Entry) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(entry.length as usize);
    let file = fs::File::open(&entry.path)?;
    file.take(entry.length).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn decompresses_to(gzip: &[u8], plain: &[u8]) -> bool {
    let mut found = Vec::new();
    let mut decoder = GzDecoder::new(gzip).take(plain.len() as u64 + 1);
    decoder.read_to_end(&mut found).is_ok() && found == plain
}

impl File {
    pub(super) fn new(name: &str, bytes: Bytes) -> Self {
        let mut gzip = Vec::new();
        let is_smaller = names::is_compressible(name)
            && GzEncoder::new(&bytes[..], Compression::default())
                .read_to_end(&mut gzip)
                .is_ok_and(|length| length < bytes.len());
        Self {
            plain: Content::new(bytes),
            gzip: is_smaller.then(|| Content::new(gzip.into())),
            brotli: None,
        }
    }
}

impl Content {
    fn new(bytes: Bytes) -> Self {
        let mut hash = [0; 8];
        blake3::Hasher::new()
            .update(&bytes)
            .finalize_xof()
            .fill(&mut hash);
        Self {
            bytes: Arc::new(bytes),
            hash: u64::from_le_bytes(hash),
        }
    }
}
