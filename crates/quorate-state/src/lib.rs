//! Quorate's state machines, canonical Merkle tree and typed collections.
//!
//! The core orders commands, and this crate applies them. A group's whole state is one
//! [`tree::Tree`]: a snapshot is a clone, a digest is the root hash, and a lagging peer fetches
//! ranges from any peer that has them.
//!
//! Read in this order: [`tree`] (the data structure), [`tree::chunk`] and [`tree::assembly`]
//! (transfer between peers), [`space`] (the key layout), [`machine`] (the byte-level state
//! machine), [`typed`], [`table`] and [`sequence`] (the typed API for applications), [`opaque`]
//! (states outside the tree), [`collections`] (the machine that most groups run), [`replica`]
//! (executes the core's operations), [`host`] (queues them and asks for I/O), [`value`] (how values
//! are encoded), [`new_history`] (disaster recovery).

#![forbid(unsafe_code)]

#[doc(hidden)]
pub mod access;
mod change_sample;
mod changes;
pub mod clients;
pub mod collections;
mod compat;
pub mod host;
mod known_map;
pub mod limits;
pub mod machine;
pub mod new_history;
pub mod opaque;
pub mod replica;
mod revision;
pub mod sequence;
pub mod space;
pub mod staged;
pub mod table;
pub mod tree;
pub mod typed;
mod undo;
#[doc(hidden)]
pub mod unstable;
pub mod value;
mod verdict;

pub use changes::PackedChanges;
pub use clients::ClientLimits;
pub use collections::Collections;
pub use compat::UndecodableRows;
pub use host::{HostEffect, HostStep, StateHost};
pub use machine::{ApplyContext, Change, Machine, View};
pub use opaque::OpaqueMachine;
pub use replica::{BlockingJob, Fork, Replica};
pub use sequence::{ItemId, Sequence, SequenceError};
pub use table::{ItemError, Table};
pub use typed::{StateMachine, Typed};
#[cfg(feature = "cbor")]
pub use value::Cbor;

use unstable::guard;

#[allow(deprecated)]
pub use compat::root::*;
