//! A client for a Quorate group, over HTTP. It holds no replica, and does not compile the peer.
//!
//! The peers are processes of `quorate up`, or programs that use `quorate-http`.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use quorate_client::{Client, Operation};
//!
//! # async fn run() -> Result<(), quorate_client::Error> {
//! let client = Client::builder().addresses(["db1:8080", "db2:8080"]).token("secret").build()?;
//! client.kv().put("stock/apple", "7").await?;
//!
//! let lock = client.lock("checkout", Duration::from_secs(15)).await?;
//! let sale = client.transaction().when(lock.held()).then(Operation::put("stock/apple", "6"));
//! assert!(sale.commit().await?.succeeded());
//! lock.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! - **Failover.** A call is repeated on the best available peer until its
//!   [timeout](Builder::timeout).
//! - **Writes** have an idempotency key, so a repeated write is applied once. Only after
//!   [`ErrorKind::OutcomeUnknown`] or [`ErrorKind::TypeMismatch`], or if its future is dropped, may
//!   a write have been applied without a result.
//! - **Reads** are linearizable.
//! - With the cargo feature `iroh`, `Builder::connection_string` dials the members by their keys,
//!   from any network.
//! - [`Kv`] is the map of bytes that the command uses. [`collections`] has named maps, counters,
//!   queues and more, typed by serde. A [`Transaction`] spans all of them.
//! - A [`Watch`] resumes on another peer. A [`Lease`] and a [`Lock`] renew themselves and report
//!   their loss.
//!
//! Every call needs a tokio runtime with I/O and timers. Failovers are logged through `tracing`.

#![forbid(unsafe_code)]

pub mod collections;
#[cfg(feature = "offline")]
pub mod offline;
pub mod sign_in;

mod client;
mod error;
mod kv;
mod lease;
mod limits;
mod listing;
mod lock;
mod platform;
mod procedure;
mod transaction;
mod watch;

#[doc(hidden)]
pub mod unstable;

pub use client::{Builder, Client};
pub use error::{Error, ErrorKind};
pub use kv::{Cursor, Entry, Expiry, Kv, Listing};
pub use lease::Lease;
pub use lock::Lock;
pub use transaction::{Condition, Operation, Outcome, Transaction};
pub use watch::{Change, Watch};

/// A program can spawn a call and still has a quarter of the compiler's default recursion limit.
///
/// ```no_run
/// #![recursion_limit = "96"]
/// fn spawn(client: quorate_client::Client) {
///     tokio::spawn(async move { client.call_procedure::<u8>("add", 1).await });
/// }
/// ```
#[cfg(doctest)]
struct ShallowFutures;
