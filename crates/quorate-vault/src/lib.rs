//! Durable checkpoints of Quorate's states, on a disk or in an object store.
//!
//! The log of a group cannot grow for ever, and what its commands came to is in memory only. A
//! *checkpoint* is a copy of the state at one cursor that outlives the process: the log before it
//! is not needed any more.
//!
//! States are large and change little. So a checkpoint consists of *parts*, which the state cuts
//! itself into, and an equal part is encoded and written once, however many checkpoints have it.
//! This crate knows nothing of a state but its parts, each with a *key* that stands for its
//! content.
//!
//! # On the store
//!
//! ```text
//! catalog/<generation>    which checkpoints there are; the newest one counts
//! manifest/<hash>         what one checkpoint is made of
//! chunk/<hash>            one part
//! lock                    in a directory: locked by the one that writes
//! ```
//!
//! Catalogs and manifests are JSON, for people too. Everything else on the store is not ours and is
//! left alone.
//!
//! # What always holds
//!
//! - A checkpoint is on the list when everything it needs is durable, and off it before the first
//!   of that is deleted. One write, of the next catalog, decides. A crash leaves too much, never
//!   too little, and what is left over goes at the next opening or collection.
//! - Objects are named after the hash of their bytes and compared with it whenever they are read.
//! - Nothing is deleted on a guess: not while a checkpoint on the list cannot tell what it needs,
//!   and not because a catalog was lost.
//! - A damaged checkpoint is stepped over and told; one of another kind is refused.
//! - Unknown bytes are an error that names the object; they take no more memory than they have.
//!
//! Read in this order: [`Vault`] (reading), [`Checkpointer`] (writing), `objects`, `catalog` and
//! `manifest` (what is on the store), `create`, `collect`, `latest`, `rebuild`, [`limits`].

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
mod rebuild;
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
pub use rebuild::{Rebuilt, rebuild_catalog, rebuild_catalog_local};
pub use value::{Checkpoint, Stateless};
pub use vault::{Listing, Vault};
pub use verify::{Depth, Problem};
