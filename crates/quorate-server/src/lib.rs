//! Runs a program as a production server of a Quorate group.
//!
//! [`App`] is the server of `quorate up`. A program gets its options, safeguards, signals, log,
//! discovery, admission, TLS, backup and dashboard, and adds its own procedures, routes and tasks.
//!
//! ```no_run
//! use quorate::procedure::Procedure;
//! use quorate_server::App;
//!
//! fn main() -> std::process::ExitCode {
//!     App::new("greeter")
//!         .on_open(|group| {
//!             let greet = Procedure::<String, String>::new("greet");
//!             group.procedures().add(greet, |_, _, name| Ok(format!("hello, {name}")));
//!         })
//!         .run()
//! }
//! ```
//!
//! Three such processes form a group, and `quorate status --network greeter` finds them.
//!
//! The default feature `allocator` makes mimalloc the global allocator. A program with an allocator
//! of its own turns that feature off.

#![forbid(unsafe_code)]

mod app;
#[allow(
    missing_docs,
    clippy::exhaustive_enums,
    clippy::exhaustive_structs,
    reason = "unstable"
)]
mod base;
#[allow(missing_docs, reason = "unstable")]
mod offline;
#[allow(missing_docs, clippy::exhaustive_enums, reason = "unstable")]
mod peer;
#[allow(missing_docs, clippy::exhaustive_enums, reason = "unstable")]
mod platform;
pub mod sign_in;
#[doc(hidden)]
pub mod unstable;
mod up;

pub use app::{App, Error};
pub use up::context::Context;
