//! The harness that the tests of all packages share.

#![forbid(unsafe_code)]
#![allow(missing_docs, clippy::exhaustive_structs, clippy::unwrap_used)] // Only tests use it.

#[cfg(unix)]
mod booking;
mod dice;
pub mod http;
#[cfg(unix)]
mod process;
mod selection;
#[cfg(doctest)]
mod snippets;
#[cfg(unix)]
pub mod terminal;
pub mod transcript;
mod wait;

#[cfg(unix)]
pub use booking::with_booking;
pub use dice::Dice;
pub use http::{Request, Response, Stream};
#[cfg(unix)]
pub use process::{Ran, Up, World, finish, mode, signal};
pub use selection::{rounds, skip, thorough};
pub use wait::{PATIENCE, eventually, pause, settles, uninterrupted};
// A dev-dependency cannot be optional, so the tests get these from here.
#[cfg(feature = "networks")]
pub use {iroh_gossip, iroh_relay};
