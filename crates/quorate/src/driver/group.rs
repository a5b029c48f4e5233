//! The driver's part of one group: its replica, change log, staged chunks and blocking jobs.

pub(crate) mod change_log;
pub(crate) mod host;
mod idle_hashing;
pub(crate) mod jobs;
pub(crate) mod staging;
