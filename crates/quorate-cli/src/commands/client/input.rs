//! Bounded reading of a command's input, from a file or from stdin.

use std::{fs::File, io::Read, path::Path};

use crate::base::outcome::{Code, Failure};

/// Reads a file as [`read`] does.
pub(super) fn file(path: &Path, most: usize) -> Result<Vec<u8>, Failure> {
    let name = path.display().to_string();
    let file = File::open(path).map_err(|error| {
        Failure::new(
            Code::Failed,
            format!("cannot read {name}: {error}"),
            "check the file's path and permissions",
        )
    })?;
    read(file, &name, most)
}

/// Reads up to `most` bytes and one more, by which the caller detects a longer input.
pub(super) fn read(source: impl Read, name: &str, most: usize) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    let mut source = source.take(most as u64 + 1);
    source.read_to_end(&mut bytes).map_err(|error| {
        Failure::new(
            Code::Failed,
            format!("cannot read {name}: {error}"),
            "check the input and try again",
        )
    })?;
    Ok(bytes)
}
