//! Runs a Quorate application on simulated hosts, in simulated time, with faults from a
//! seed.
//!
//! Each host has its own tokio runtime, clocks and directory. A `quorate::Network`, a
//! `quorate_http::Server` or a `quorate_client::Client` that is built on a host uses the simulated
//! network by itself.
//!
//! ```
//! use std::time::Duration;
//!
//! use quorate_testkit::{FaultKind, check};
//!
//! check(0..3, |sim| {
//!     sim.hosts("server", 3, |host| async move {
//!         tracing::info!("started with the directory {}", host.dir().display());
//!         std::future::pending().await
//!     });
//!     sim.random_faults(FaultKind::ALL, Duration::from_secs(10));
//!     sim.client("user", |host| async move {
//!         host.healed().await;
//!         assert!(host.elapsed() >= Duration::from_secs(10));
//!         Ok(())
//!     });
//! });
//! ```
//!
//! A seed always gives the same faults. It gives the same *run* if the build has `--cfg
//! tokio_unstable`, which lets the kit seed `select!`, and if the program uses no real socket,
//! thread, system clock, unseeded randomness or hash order. The book's page "Simulating an
//! application" has the details.

#![forbid(unsafe_code)]

mod check;
mod digests;
mod explain;
mod fault;
mod host;
mod limits;
mod logs;
pub mod net;
mod network;
mod page;
mod process;
mod run;
mod seeds;
mod sim;
mod tcp;
mod trace;
mod world;

pub use check::{Report, check, run};
pub use fault::{Fault, FaultKind};
pub use host::Host;
pub use sim::Sim;

/// The result of a host's program.
pub type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;
