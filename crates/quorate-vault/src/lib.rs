//! Durable checkpoints of Quorate's states, on a disk or in an object store.
//!
//! A *checkpoint* is a durable copy of a group's state at one cursor. It allows the log before that
//! cursor to be compacted. A *vault* is the place that stores checkpoints.
//!
//! States are large and change little, so a state splits itself into *parts*, and equal parts are
//! encoded and stored once for all checkpoints. This crate sees only the parts, each with a *key*
//! that identifies its content.
//!
//! # Layout
//!
//! ```text
//! catalog/<generation>    the list of checkpoints; the highest generation is current
//! manifest/<hash>         the parts of one checkpoint
//! chunk/<hash>            one part
//! lock                    in a directory: locked by the writer
//! damage-found            in a directory: a reader asks the writer to verify all objects
//! ```
//!
//! Catalogs and manifests are JSON. Other objects in the store are left alone.
//!
//! # Invariants
//!
//! - A checkpoint is listed only after all its objects are durable, and is unlisted before the
//!   first of them is deleted. The write of the next catalog is the commit point. A crash can leave
//!   unused objects, which the next open or garbage collection removes.
//! - Objects are named by the hash of their bytes, and every read verifies the hash.
//! - Nothing is deleted while a listed checkpoint's manifest is unreadable, or because a catalog
//!   was lost.
//! - A damaged checkpoint is skipped and reported. A checkpoint of another kind is refused.
//! - Invalid bytes cause an error that names the object, and no allocation beyond their size.
//!
//! Start with [`Vault`] for reading and [`Checkpointer`] for writing. See also [`limits`].

#![forbid(unsafe_code)]

mod catalog;
mod checkpoint;
mod checkpointer;
mod collect;
mod create;
mod duplicate;
mod error;
mod fallback;
mod flight;
mod hash;
mod latest;
pub mod limits;
mod local;
mod manifest;
mod objects;
#[doc(hidden)]
pub mod platform;
mod rebuild;
#[doc(hidden)]
pub mod unstable;
mod value;
mod vault;
mod verify;

pub use checkpoint::{About, CheckpointId, ListedCheckpoint, check_identifier};
pub use checkpointer::{Checkpointer, Opened};
pub use collect::Collected;
pub use create::{Part, Progress};
pub use error::{
    ChangeError, CreateError, IdentifierError, LatestError, RestoreError, Unusable, VaultError,
    is_denied, is_out_of_space,
};
pub use latest::{Latest, Parts, Skipped, Wanted};
pub use local::make_directory;
pub use rebuild::{Rebuilt, rebuild_catalog, rebuild_catalog_local};
pub use value::{Checkpoint, Stateless};
pub use vault::{Listing, Vault};
pub use verify::{Depth, Problem};
