//! [`Files`], one version of a site in memory.
//!
//! All responses share the bytes, so a slow reader holds no open file and no compressor.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, Read as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use bytes::Bytes;
use flate2::{Compression, bufread::GzEncoder};

use super::SiteGuard;
use crate::base::{
    limits::{SITE_BYTES, SITE_ENTRIES},
    platform,
};

pub(super) const INDEX: &str = "index.html";

/// The first segments of the server's own paths.
pub(crate) const RESERVED: [&str; 5] = ["v1", "ui", "metrics", "healthz", "readyz"];

/// The extensions of the formats that are not compressed already.
const COMPRESSIBLE: &str = "css csv htm html ico js json map md mjs otf svg ttf txt wasm \
    webmanifest xml";

/// The files by their paths, which have no leading slash.
#[derive(Default)]
pub(super) struct Files {
    by_name: BTreeMap<String, File>,
    /// The symbolic links that were left out.
    skipped: BTreeSet<PathBuf>,
}

#[derive(Clone)]
struct File {
    plain: Content,
    gzip: Option<Content>,
    version: Option<Version>,
}

#[derive(Clone)]
pub(super) struct Content {
    /// A download has only a weak reference, so that it cannot keep a replaced file in memory.
    pub(super) bytes: Arc<Bytes>,
    pub(super) hash: u64,
}

/// What a scan compares to tell whether it must read a file again.
#[derive(Clone, Copy, PartialEq)]
struct Version {
    length: u64,
    changed: Option<SystemTime>,
}

/// A scan in progress.
struct Scan<'a> {
    root: PathBuf,
    old: &'a Files,
    new: Files,
    entries: usize,
    bytes: u64,
}

impl Files {
    /// Takes the files of a program. Blocks.
    pub(super) fn of(given: Vec<(String, Bytes)>) -> Result<Self, String> {
        let mut files = Self::default();
        for (path, bytes) in given {
            let name = path.trim_start_matches('/');
            if name
                .split('/')
                .any(|it| it.is_empty() || it.starts_with('.'))
            {
                return Err(format!(
                    "the site's path {path:?} is invalid: use one like assets/main.js, and no \
                     dotfile"
                ));
            }
            let file = File::new(name, bytes, None);
            files.by_name.insert(name.to_owned(), file);
        }
        files.checked("the site")
    }

    /// Reads a directory, apart from the files that `old` has unchanged. Blocks.
    pub(super) fn scan(
        directory: &Path,
        guard: Option<&dyn SiteGuard>,
        old: &Self,
    ) -> Result<Self, String> {
        let place = format!("the site's directory {}", directory.display());
        let root = fs::canonicalize(directory);
        let root = root.map_err(|error| format!("cannot open {place}: {error}; build it first"))?;
        if let Some(objection) = guard.and_then(|guard| guard.objection(&root)) {
            return Err(objection);
        }
        let mut scan = Scan {
            root,
            old,
            new: Self::default(),
            entries: 0,
            bytes: 0,
        };
        scan.run()
            .map_err(|error| format!("cannot read {place}: {error}"))?;
        for link in scan.new.skipped.difference(&old.skipped) {
            tracing::warn!(
                target: "quorate::http",
                "not serving {link:?}, which is no plain file of the site: copy the file there"
            );
        }
        scan.new.checked(&place)
    }

    fn checked(self, place: &str) -> Result<Self, String> {
        if self.get(INDEX).is_none() {
            return Err(format!(
                "{place} has no {INDEX}: name the output of the page's build, such as dist"
            ));
        }
        let mut names = self.by_name.keys();
        match names.find(|name| RESERVED.contains(&name.split('/').next().unwrap_or(name))) {
            Some(name) => Err(format!(
                "{place} has {name:?}, but the server itself uses that path: rename it"
            )),
            None => Ok(self),
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&Content> {
        self.by_name.get(name).map(|file| &file.plain)
    }

    /// Returns the bytes that `new` does not share.
    pub(super) fn replaced_by<'a>(
        &'a self,
        new: &'a Self,
    ) -> impl Iterator<Item = Arc<Bytes>> + 'a {
        let is_kept = |name, old: &File| {
            new.get(name)
                .is_some_and(|new| Arc::ptr_eq(&new.bytes, &old.plain.bytes))
        };
        let replaced = self
            .by_name
            .iter()
            .filter(move |(name, old)| !is_kept(name, old));
        let contents = replaced.flat_map(|(_, old)| old.gzip.iter().chain([&old.plain]));
        contents.map(|content| Arc::clone(&content.bytes))
    }

    /// As [`Self::get`], but also finds the compressed copy of `NAME` as `NAME.gz`.
    pub(super) fn with_compressed(&self, name: &str) -> Option<&Content> {
        let original = name.strip_suffix(".gz");
        let original = original.and_then(|name| self.by_name.get(name));
        self.get(name).or(original.and_then(|it| it.gzip.as_ref()))
    }
}

impl Scan<'_> {
    fn run(&mut self) -> io::Result<()> {
        let mut directories = vec![(self.root.clone(), String::new())];
        while let Some((directory, prefix)) = directories.pop() {
            for entry in fs::read_dir(directory)? {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                if name.starts_with('.') {
                    continue;
                }
                self.entries += 1;
                if self.entries > SITE_ENTRIES {
                    return Err(io::Error::other(format!(
                        "it has over {SITE_ENTRIES} entries; name the output of the page's build"
                    )));
                }
                let name = format!("{prefix}{name}");
                match self.follow(&entry)? {
                    Some((path, found)) if found.is_dir() => directories.push((path, name + "/")),
                    Some((path, found)) if found.is_file() => self.add(name, &path, &found)?,
                    _ => drop(self.new.skipped.insert(entry.path())),
                }
            }
        }
        Ok(())
    }

    /// Returns `None` for a link to anything that the site would not serve by itself.
    fn follow(&self, entry: &fs::DirEntry) -> io::Result<Option<(PathBuf, fs::Metadata)>> {
        if !entry.file_type()?.is_symlink() {
            return Ok(Some((entry.path(), entry.metadata()?)));
        }
        let Ok(target) = fs::canonicalize(entry.path()) else {
            return Ok(None);
        };
        let is_visible = |inside: &Path| {
            let mut segments = inside.iter();
            segments.all(|segment| !segment.to_string_lossy().starts_with('.'))
        };
        let is_cycle = entry.path().starts_with(&target);
        if is_cycle || !target.strip_prefix(&self.root).is_ok_and(is_visible) {
            return Ok(None);
        }
        let found = fs::metadata(&target)?;
        Ok(Some((target, found)))
    }

    fn add(&mut self, name: String, path: &Path, found: &fs::Metadata) -> io::Result<()> {
        self.bytes += found.len();
        if self.bytes > SITE_BYTES {
            return Err(io::Error::other(format!(
                "it has over {} MiB; serve its large files from elsewhere",
                SITE_BYTES >> 20
            )));
        }
        let version = Some(Version {
            length: found.len(),
            changed: platform::changed(found),
        });
        let file = match self.old.by_name.get(&name) {
            Some(old) if old.version == version => old.clone(),
            _ => {
                let mut bytes = Vec::with_capacity(found.len() as usize);
                let file = fs::File::open(path);
                let read = file.and_then(|file| file.take(found.len()).read_to_end(&mut bytes));
                read.map_err(|error| io::Error::other(format!("{name:?}: {error}")))?;
                File::new(&name, bytes.into(), version)
            }
        };
        self.new.by_name.insert(name, file);
        Ok(())
    }
}

impl File {
    fn new(name: &str, bytes: Bytes, version: Option<Version>) -> Self {
        let extension = name.rsplit('.').next().unwrap_or_default();
        let mut compressible = COMPRESSIBLE.split(' ');
        let mut gzip = Vec::new();
        let is_smaller = compressible.any(|known| known.eq_ignore_ascii_case(extension))
            && GzEncoder::new(&bytes[..], Compression::default())
                .read_to_end(&mut gzip)
                .is_ok_and(|length| length < bytes.len());
        Self {
            plain: Content::new(bytes),
            gzip: is_smaller.then(|| Content::new(gzip.into())),
            version,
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
