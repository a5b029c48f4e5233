//! The durable queue of offline writes that Quorate's members and clients share.
//!
//! Use it through `quorate::outbox` or `quorate_client::offline`. Only the types that they
//! re-export are stable.
//!
//! The queue knows neither consensus nor HTTP, and payloads are opaque. It keeps three rules, on
//! which the group's record of a device depends:
//!
//! - A write is durable before it is sent, and so is the history to which it is sent.
//! - A receipt is durable before it is acknowledged.
//! - A write keeps its number and its chain until it has a receipt.

#![forbid(unsafe_code)]

mod disk;
mod error;
#[doc(hidden)]
pub mod limits;
mod platform;
mod queue;
mod send;
mod simulated;
#[cfg(test)]
mod tests;
mod write;

#[doc(hidden)]
pub use disk::{Formats, open_database};
pub use error::OutboxError;
#[doc(hidden)]
pub use queue::Queue;
#[doc(hidden)]
pub use send::{Answer, Batch, Failure};
#[doc(hidden)]
pub use write::{Entry, Position, Receipt};
pub use write::{OutboxStatus, QueuedWrite, Stop, WriteState};
