//! [`Listing`]: the names and versions of the files in a site's directory, without their content.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::{Path, PathBuf},
    time::SystemTime,
};

use super::{Refusal, SiteGuard, names};
use crate::base::{
    limits::{SITE_BYTES, SITE_ENTRIES},
    platform,
};

#[derive(Clone, PartialEq, Default)]
pub(super) struct Listing {
    /// The files by their names in the site, which have no leading slash.
    pub(super) entries: BTreeMap<String, Entry>,
    /// The symbolic links that were left out.
    pub(super) skipped: BTreeSet<PathBuf>,
}

/// One version of a file.
#[derive(Clone, PartialEq)]
pub(super) struct Entry {
    pub(super) path: PathBuf,
    pub(super) length: u64,
    /// The time of the last write here, which a copy cannot set.
    pub(super) changed: Option<SystemTime>,
    pub(super) modified: Option<SystemTime>,
}

impl Listing {
    /// Lists a directory. Blocks.
    pub(super) fn of(directory: &Path, guard: Option<&dyn SiteGuard>) -> Result<Self, Refusal> {
        let root = fs::canonicalize(directory)
            .map_err(|error| Refusal::new(format!("cannot open it: {error}"), "build it first"))?;
        if let Some((cause, next_step)) = guard.and_then(|guard| guard.objection(&root)) {
            return Err(Refusal::new(cause, next_step));
        }
        let (mut listing, mut count) = (Self::default(), 0);
        let mut directories = vec![(root.clone(), String::new())];
        while let Some((directory, prefix)) = directories.pop() {
            let unreadable = |error| Refusal::unreadable(&directory, &error);
            for entry in fs::read_dir(&directory).map_err(unreadable)? {
                let entry = entry.map_err(unreadable)?;
                let name = entry.file_name().to_string_lossy().into_owned();
                if names::is_hidden(&name) {
                    continue;
                }
                count += 1;
                if count > SITE_ENTRIES {
                    let cause = format!("it has over {SITE_ENTRIES} entries");
                    return Err(Refusal::new(cause, "keep only the newest build there"));
                }
                let name = format!("{prefix}{name}");
                match follow(&root, &entry).map_err(unreadable)? {
                    Some((path, found)) if found.is_dir() => directories.push((path, name + "/")),
                    Some((path, found)) if found.is_file() => {
                        listing.entries.insert(name, Entry::new(path, &found));
                    }
                    _ => drop(listing.skipped.insert(entry.path())),
                }
            }
        }
        let lengths = listing.entries.values().map(|entry| entry.length);
        if lengths.fold(0, u64::saturating_add) > SITE_BYTES {
            return Err(Refusal::new(
                format!("it has over {} MiB", SITE_BYTES >> 20),
                "keep only the newest build there, and serve large files from elsewhere",
            ));
        }
        Ok(listing)
    }

    /// Returns the names of the files that are new, gone or changed since `old`.
    pub(super) fn changes<'a>(&'a self, old: &'a Self) -> impl Iterator<Item = &'a String> {
        let names = self.entries.keys().chain(old.entries.keys());
        names.filter(|name| self.entries.get(*name) != old.entries.get(*name))
    }
}

impl Entry {
    fn new(path: PathBuf, found: &fs::Metadata) -> Self {
        Self {
            path,
            length: found.len(),
            changed: platform::changed(found),
            modified: found.modified().ok(),
        }
    }
}

/// Returns `None` for a link that leads out of the site, to a dotfile or into a cycle.
fn follow(root: &Path, entry: &fs::DirEntry) -> io::Result<Option<(PathBuf, fs::Metadata)>> {
    if !entry.file_type()?.is_symlink() {
        return Ok(Some((entry.path(), entry.metadata()?)));
    }
    let Ok(target) = fs::canonicalize(entry.path()) else {
        return Ok(None);
    };
    let is_public = |inside: &Path| {
        let mut segments = inside.iter();
        !segments.any(|segment| names::is_private(&segment.to_string_lossy()))
    };
    let is_cycle = entry.path().starts_with(&target);
    if is_cycle || !target.strip_prefix(root).is_ok_and(is_public) {
        return Ok(None);
    }
    let found = fs::metadata(&target)?;
    Ok(Some((target, found)))
}
