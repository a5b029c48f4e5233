//! The durable log of a Quorate peer: block-file seam, record format, recovery, memory twin.
//!
//! One log per peer serves all its groups. [`Store`] turns the core's logical
//! [`quorate_core::DiskOp`]s into requests to files and the results of those into completions;
//! [`Recovery`] starts it from what a directory holds. Neither touches a file: whoever drives them
//! carries the requests out. So the same code, down to the bytes, runs on a disk and on the
//! simulator's, in memory, where power fails between any two requests.
//!
//! Read in this order: [`mod@file`] (the seam), [`record`] and [`superblock`] (the formats),
//! [`store`] (writing), [`recovery`] (reading), [`inspection`] (looking), [`memory`] (the twin),
//! [`limits`].

#![forbid(unsafe_code)]

mod batch;
pub mod file;
mod found;
mod gap;
pub mod inspection;
pub mod limits;
mod link;
pub mod memory;
mod memory_store;
mod mirror;
mod pending_batch;
mod reading;
pub mod record;
pub mod recovery;
mod replay;
mod report;
mod rewrite;
mod scan;
mod segment;
pub mod store;
pub mod superblock;
mod timer;

pub use file::{FileDone, FileError, FileId, FileOp, FileOpId, FileRequest, FileResult, Listed};
pub use gap::{FindCheckpoint, LogGap};
pub use inspection::{GroupFound, Inspection, SegmentFound, inspect, read_logs, segment_number};
pub use link::Link;
pub use memory::{Fate, MemoryFiles, Unsynced};
pub use memory_store::{MemoryStore, recover};
pub use reading::Reading;
pub use record::Position;
pub use recovery::{
    Opened, Recovery, RecoveryError, StoreOptions, recover_with, recover_with_checkpoints,
};
pub use replay::genesis_entry;
pub use report::{Damage, Report, Torn};
pub use store::{DiskCompletion, Store, StoreEffects};
pub use timer::StoreTimer;
