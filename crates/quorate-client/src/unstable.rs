//! The layer below the public API, which the `quorate` command also uses: requests, failover,
//! writes, renewals and watches. The hints of its failures are worded for the command, and
//! [`Error`](crate::Error) leaves them out.
//!
//! **Nothing here is stable.** Any release may change or remove these items, and the command
//! requires exactly its own version of this crate.

#![allow(
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "unstable"
)]

pub mod answer;
#[cfg(feature = "iroh")]
pub mod by_key;
pub mod call;
pub mod clock;
pub mod contender;
pub mod endpoint;
pub mod keep_alive;
pub mod progress;
mod retries;
pub mod selector;
pub mod session;
pub mod sse;
pub mod survey;
pub mod tls;
pub mod watcher;
pub mod writer;

pub use crate::limits::{ANSWER_TIME, ENDPOINTS, LOCK_TTL_LEAST, job_delay};
