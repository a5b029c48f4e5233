//! The guard of a lock on a file.

use std::{fs::File, ops::Deref};

/// An open file whose lock, if it has one, is released on drop.
///
/// Closing the file is not enough: a child that another thread is starting shares all open files
/// until it runs its program, and would hold the lock that long.
#[derive(Debug)]
pub struct FileLock(File);

impl From<File> for FileLock {
    fn from(file: File) -> Self {
        Self(file)
    }
}

impl Deref for FileLock {
    type Target = File;

    fn deref(&self) -> &File {
        &self.0
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        self.0.unlock().unwrap_or_default();
    }
}
