//! Recovery from history: an application rebuilds its derived state, such as a search index or a
//! report, from a group's log. A recovery is resumable, and each change takes effect exactly once.
//!
//! The application implements [`Handler`] for its state and [`Store`] for its database. A
//! [`Recovery`] reads the log from a backup, from the group's peers or from both. The log holds no
//! outcomes, so the recovery replays it on a private copy of the state machine, and passes the
//! resulting commands and changes to the handler.
//!
//! ```no_run
//! use quorate::history::{BoxError, Change, Handler, MemoryStore, MemoryTransaction};
//! use quorate::history::{Recovery, Scope};
//!
//! struct Removals(u64);
//!
//! impl Handler for Removals {
//!     type Transaction = MemoryTransaction;
//!     const NAME: &'static str = "removals";
//!
//!     async fn handle_change(&mut self, change: &Change) -> Result<(), BoxError> {
//!         self.0 += u64::from(change.is_removal());
//!         Ok(())
//!     }
//!
//!     async fn save(&mut self, transaction: &mut MemoryTransaction) -> Result<(), BoxError> {
//!         transaction.insert("count".to_owned(), self.0.to_le_bytes().to_vec());
//!         Ok(())
//!     }
//! }
//!
//! # async fn count(group: quorate::Group) -> Result<(), BoxError> {
//! let (mut removals, mut store) = (Removals(0), MemoryStore::default());
//! let recovery = Recovery::from_peers(&group).scope(Scope::map("stock"));
//! let done = recovery.run(&mut removals, &mut store).await?;
//! println!("{} removals up to {}", removals.0, done.position());
//! # Ok(())
//! # }
//! ```
//!
//! Invariant: the handler's state and the position in the log are committed in one transaction of
//! the application's store. After a crash, both return to the same point.

mod base_state;
mod change;
mod error;
mod feed;
mod handler;
mod items;
mod journal;
pub mod limits;
mod peers;
mod prefetch;
mod progress;
mod range;
mod record;
mod recovery;
mod replay;
mod retry;
mod run;
mod sources;
mod store;

pub use change::{Change, Command, Scope, Update};
pub use error::{BoxError, RecoveryError};
pub use handler::{Handler, Segment};
pub use progress::{Phase, Progress};
pub use quorate_state::collections::{Cause as RemovalCause, Event as EncodedEvent};
pub use range::Start;
pub use recovery::{Recovered, Recovery};
pub use store::{Conflict, MemoryStore, MemoryTransaction, Store};
