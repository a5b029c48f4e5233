//! The backup store: encrypted snapshots and log segments in an object store.
//!
//! A backup holds snapshots of a group's state, split into content-addressed parts like the
//! checkpoints of `quorate-vault`, and the log between them, split into hash-chained segments. This
//! crate sees only parts and entries. It knows nothing of a state's structure or a running group.
//!
//! # Layout
//!
//! ```text
//! backup.json                     format version, store id and key check
//! journal/<n>                     one change of the catalog; creating it is the commit point
//! summary/<n>                     the whole catalog after journal record n
//! floor/<k>                       the k-th truncation of the journal; never deleted
//! segment/<generation>-<hash>     log entries and their (index, time) marks
//! page/<generation>-<hash>        a list of segments, which keeps summaries small
//! manifest/<generation>-<hash>    the parts of one snapshot
//! part/<generation>-<hash>        one part of a snapshot
//! ```
//!
//! # Invariants
//!
//! - Every change is a create-only write of the next journal record, and is checked against the
//!   catalog at that position. A writer that has lost the lease therefore cannot commit.
//! - An object is durable before a record refers to it, and is deleted only after a record has
//!   removed the last reference.
//! - A deleted name is never used again, because a garbage collection starts a new generation. A
//!   delete that arrives late cannot remove a live object.
//! - A [`Writer`] never deletes. Only [`Reader::prune`] and [`Reader::compact`] do.
//! - The lease never depends on a wall clock. If stored times are in doubt, a prune keeps and a
//!   plan refuses.
//! - Invalid bytes cause an error that names the object, and no allocation beyond [`limits`].
//!
//! Start with [`StoreConfig`], then open a [`Reader`] or a [`Writer`].
//!
//! The journal orders changes by create-only writes, because that is the only atomic operation that
//! directories and all object stores share. Names are never reused, so garbage collection needs no
//! lock and no grace period.

#![forbid(unsafe_code)]

mod audit;
mod cache;
mod catalog;
mod codec;
mod config;
mod diagnosis;
mod directory;
mod error;
mod hash;
mod header;
mod journal;
mod key;
pub mod limits;
mod maintenance;
mod name;
mod objects;
mod plan;
mod platform;
mod reader;
mod segment;
mod status;
mod task;
pub mod testing;
mod timeline;
#[doc(hidden)]
pub mod unstable;
mod verify;
mod writer;

pub use object_store;
pub use quorate_vault::{About, Depth, Part};

pub use catalog::{
    Catalog,
    history::{ConfigRecord, History, HistoryInfo, PartRef, Pin, Secret, Snapshot, Span},
};
pub use config::StoreConfig;
pub use error::StoreError;
pub use key::BackupKey;
pub use maintenance::{
    compact::Compacted,
    prune::{Pruned, Retention},
};
pub use name::ObjectRef;
pub use plan::{Plan, Target};
pub use reader::Reader;
pub use segment::{Chain, Mark, Segment};
pub use status::{Gap, GapCause, HistoryStatus, Range, Status};
pub use verify::{Problem, Report};
pub use writer::{
    Position, Uploaded, Writer,
    lease::{LeaseStep, Role},
};

/// A wall-clock time, as the backup's writer saw it.
pub type Time = chrono::DateTime<chrono::Utc>;
