//! The write-ahead log (WAL) of a Quorate peer: file interface, record format and recovery.
//!
//! One log per peer serves all its groups. [`Store`] turns the core's [`quorate_core::DiskOp`]s
//! into file requests, and their results into completions. [`Recovery`] opens a store from the
//! contents of a directory. Neither does I/O: a driver executes the requests. The same code
//! therefore writes the same bytes to a real disk and to the simulator's in-memory disk, which can
//! lose power between any two requests.
//!
//! Read in this order: [`mod@file`] (the interface), [`record`] and [`superblock`] (the formats),
//! [`store`] (writing), [`recovery`] (reading), [`inspection`] (read-only diagnosis), [`memory`]
//! (in-memory files), [`limits`].
//!
//! The log is not an embedded database, because it needs one fsync per commit and must run on the
//! simulated disk.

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
mod stored_log;
pub mod superblock;
mod timer;
#[doc(hidden)]
pub mod unstable;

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
