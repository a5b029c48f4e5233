//! State machines, the canonical tree and typed collections of Quorate.
//!
//! The core orders commands; what they do happens here. All state of a group is one [`tree::Tree`]:
//! a snapshot is a clone, a digest is its root hash, and a peer that lags behind fetches ranges of
//! it from whoever has them.
//!
//! Read in this order: [`tree`] (the structure under everything), [`tree::chunk`] and
//! [`tree::assembly`] (moving it between peers), [`space`] (who owns which keys), [`machine`] (what
//! commands may do, in bytes), [`typed`], [`table`] and [`sequence`] (machines as applications
//! write them), [`opaque`] (those whose state is no set of items), [`collections`] (the machine
//! most groups run), [`replica`] (executes the core's operations), [`host`] (queues them and asks
//! for I/O), [`value`] (how values are encoded), [`new_history`] (disaster recovery).

#![forbid(unsafe_code)]

mod changes;
pub mod clients;
pub mod collections;
mod compat;
pub mod host;
pub mod limits;
pub mod machine;
pub mod new_history;
pub mod opaque;
pub mod replica;
pub mod sequence;
pub mod space;
pub mod staged;
pub mod table;
pub mod tree;
pub mod typed;
mod undo;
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

#[allow(deprecated)]
pub use compat::root::*;
