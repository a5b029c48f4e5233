//! [`Cache`], a copy of the served files in the data directory.
//!
//! A deployment replaces the page and restarts the peer. The copy lets the next process serve the
//! lazy chunks of the previous build, and that whole build if the directory has only half of one.
//!
//! ```text
//! quorate-site 1
//! [["index.html",0,512,8127...],["assets/lazy-C1pWm2Ra.js",1,20480,1573...]]
//! THE CONTENTS, IN THAT ORDER
//! ```
//!
//! Each file has its name, the number of builds since its last one, its length and its hash. A copy
//! that is damaged or of a newer version counts as missing, so it needs no sync.

use std::{
    fs,
    io::{self, BufRead as _, BufReader, BufWriter, ErrorKind, Read as _, Write as _},
    path::{Path, PathBuf},
};

use super::files::{File, Files};
use crate::base::limits::{RETIRED_SITE_BYTES, SITE_BYTES, SITE_CACHE_INDEX};

const FIRST_LINE: &str = "quorate-site 1\n";

/// The name, the age, the length and the hash of each file.
type Index = Vec<(String, u32, u64, u64)>;

pub(super) struct Cache {
    path: PathBuf,
    /// What was last read or written.
    index: Index,
}

impl Cache {
    pub(super) fn new(data_directory: &Path) -> Self {
        Self {
            path: data_directory.join("site-cache"),
            index: Index::new(),
        }
    }

    /// Returns the stored files, which share their bytes with equal ones in `known`. Blocks.
    pub(super) fn load(&mut self, known: &Files) -> Option<Files> {
        match self.read(known) {
            Ok(files) => {
                self.index = index_of(&files);
                return Some(files);
            }
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            Err(error) => {
                let path = self.path.display();
                tracing::warn!(target: "quorate::http", "ignoring {path}: {error}");
            }
        }
        None
    }

    fn read(&self, known: &Files) -> io::Result<Files> {
        let damaged = || io::Error::other("the file is damaged, or of a newer version");
        let limit = SITE_CACHE_INDEX + SITE_BYTES + RETIRED_SITE_BYTES as u64;
        let mut input = BufReader::new(fs::File::open(&self.path)?).take(limit);
        let mut lines = [String::new(), String::new()];
        for line in &mut lines {
            input.by_ref().take(SITE_CACHE_INDEX).read_line(line)?;
        }
        if lines[0] != FIRST_LINE {
            return Err(damaged());
        }
        let mut files = Vec::new();
        for (name, age, length, hash) in serde_json::from_str::<Index>(&lines[1])? {
            let mut bytes = Vec::new();
            input.by_ref().take(length).read_to_end(&mut bytes)?;
            let same = known.get(&name).filter(|file| *file.plain.bytes == bytes);
            let file = same.map_or_else(|| File::new(&name, bytes.into()), File::clone);
            if file.plain.hash != hash {
                return Err(damaged());
            }
            files.push((name, age, file));
        }
        Files::with_ages(files).map_err(|_| damaged())
    }

    /// Stores `files`, unless they are stored already. A failure is logged. Blocks.
    pub(super) fn save(&mut self, files: &Files) {
        let index = index_of(files);
        if index == self.index {
            return;
        }
        self.index = index;
        let draft = self.path.with_extension("new");
        let written = self.write(&draft, files);
        if let Err(error) = written.and_then(|()| fs::rename(&draft, &self.path)) {
            // The log needs the space more.
            drop(fs::remove_file(&draft));
            let path = self.path.display();
            tracing::warn!(
                target: "quorate::http",
                "cannot write {path}, so open pages may miss this build after a restart: {error}"
            );
        }
    }

    fn write(&self, path: &Path, files: &Files) -> io::Result<()> {
        let mut output = BufWriter::new(fs::File::create(path)?);
        writeln!(output, "{FIRST_LINE}{}", serde_json::json!(self.index))?;
        for (_, _, file) in files.by_age() {
            output.write_all(&file.plain.bytes)?;
        }
        output.flush()
    }
}

fn index_of(files: &Files) -> Index {
    let entry = |(name, age, file): (&String, u32, &File)| {
        let length = file.plain.bytes.len() as u64;
        (name.clone(), age, length, file.plain.hash)
    };
    files.by_age().map(entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Version 1 of the format.
    const FIXTURE: &str = concat!(
        "quorate-site 1\n",
        r#"[["index.html",0,3,2810155687730233299],["old.js",2,2,2349734817720558016]]"#,
        "\nonego",
    );

    fn load(text: &[u8]) -> Option<Files> {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("site-cache"), text).unwrap();
        Cache::new(directory.path()).load(&Files::default())
    }

    #[test]
    fn the_fixture_is_read_and_written_unchanged() {
        let files = load(FIXTURE.as_bytes()).unwrap();
        assert_eq!(*files.own("index.html").unwrap().plain.bytes, "one");
        assert_eq!(*files.get("old.js").unwrap().plain.bytes, "go");
        assert!(files.own("old.js").is_none());
        let directory = tempfile::tempdir().unwrap();
        Cache::new(directory.path()).save(&files);
        let written = fs::read_to_string(directory.path().join("site-cache"));
        assert_eq!(written.unwrap(), FIXTURE);
    }

    #[test]
    fn a_copy_that_is_cut_off_changed_or_newer_counts_as_missing() {
        for length in 0..FIXTURE.len() {
            assert!(load(&FIXTURE.as_bytes()[..length]).is_none(), "{length}");
        }
        for (from, to) in [("go", "no"), ("site 1", "site 2")] {
            assert!(load(FIXTURE.replace(from, to).as_bytes()).is_none());
        }
    }
}
