//! Hard links from the staging directory to the parts that a restore has prepared for its
//! checkpoint.
//!
//! The vault deletes unlisted parts at a start and before the next snapshot. A link keeps a part
//! for as long as its staging file, and writes no data.

use std::{
    collections::BTreeMap,
    fs, io,
    path::{Path, PathBuf},
};

/// The parts that follow one another from the number `first` on.
#[derive(Debug)]
pub(in crate::driver) struct PreparedParts {
    pub(in crate::driver) first: u64,
    /// The files in the vault, whose names are their hashes.
    pub(in crate::driver) files: Vec<PathBuf>,
}

impl PreparedParts {
    /// Links the parts beside the staging file `owner`, and returns their size.
    pub(super) fn link(&self, owner: &Path) -> io::Result<u64> {
        let mut bytes = 0;
        for (number, file) in (self.first..).zip(&self.files) {
            let hash = file.file_name().unwrap_or_default().display();
            let link = owner.with_extension(format!("{number:010}-{hash}"));
            fs::hard_link(file, &link)?;
            bytes += fs::metadata(link)?.len();
        }
        Ok(bytes)
    }
}

/// Lists the staging files of a directory, each with its links in order. A file that has links is
/// listed even if it no longer exists.
pub(super) fn list(directory: &Path) -> BTreeMap<PathBuf, Vec<PathBuf>> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut paths = Vec::from_iter(entries.map(|entry| entry.path()));
    paths.sort();
    let mut files = BTreeMap::<_, Vec<_>>::new();
    for path in paths {
        let links = files.entry(path.with_extension("")).or_default();
        if path.extension().is_some() {
            links.push(path);
        }
    }
    files
}

/// Reads the parts of one staging file, up to the first that is missing or damaged.
pub(super) fn read(links: &[PathBuf]) -> impl Iterator<Item = Vec<u8>> {
    links.iter().enumerate().map_while(|(number, link)| {
        let part = fs::read(link).ok()?;
        let expected = format!("{number:010}-{}", blake3::hash(&part).to_hex());
        (link.extension()? == expected.as_str()).then_some(part)
    })
}
