//! The database file of a simulated host.
//!
//! Writes fail while the host's disk is full. They also fail after its crash, so that redb's
//! destructor cannot close the file cleanly. Nothing is synced.

use std::{fs::File, ops::Bound, path::Path};

use quorate_env::unstable as env;
use redb::{BackendError, DatabaseError, StorageBackend, backends::FileBackend};

#[derive(Debug)]
pub(crate) struct SimulatedFile(FileBackend);

impl SimulatedFile {
    pub(crate) fn open(path: &Path) -> Result<Self, DatabaseError> {
        let file = File::options().read(true).write(true).open(path)?;
        Ok(Self(FileBackend::new(file)))
    }
}

impl StorageBackend for SimulatedFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        env::check_disk()?;
        self.0.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        env::check_disk()?;
        self.0.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.0.close()
    }

    fn try_lock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<bool, BackendError> {
        self.0.try_lock_range(start, end)
    }

    fn unlock_range(&self, start: Bound<u64>, end: Bound<u64>) -> Result<(), BackendError> {
        self.0.unlock_range(start, end)
    }
}
