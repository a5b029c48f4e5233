//! The HTTP API, health routes, metrics and dashboard of a Quorate group.
//!
//! A program that embeds a peer serves the same routes as `quorate up`. `quorate status`,
//! `quorate ui` and `quorate-client` then work with that program.
//!
//! ```no_run
//! use quorate::{GroupKey, Network};
//!
//! # async fn run() -> Result<(), Box<dyn std::error::Error>> {
//! let http = quorate_http::Server::builder().bind().await?;
//! let net = http.announce(Network::builder("shop"), "stock").build().await?;
//! let group = net.group(GroupKey::named("stock")).open().await?;
//! let server = http.serve(&net, &group);
//! println!("the dashboard is at {}/ui", server.url());
//! # Ok(())
//! # }
//! ```
//!
//! Every group has the routes for status, members, checkpoints, health and metrics, and the
//! dashboard. A group with the built-in collections also has the *data routes*: collections, keys,
//! transactions, watches, leases, locks and elections. The keys are in the map `kv`, whose Rust
//! type is `Map<Vec<u8>, Vec<u8>>`. The program's own collections are read-only bytes unless it
//! [exposes](Builder::expose) them.
//!
//! The holder of [`Builder::token`] is the administrator, who can remove members and write keys.
//! The tokens that the group stores, which `Group::access` creates, have only their grants.

#![forbid(unsafe_code)]

mod auth;
mod base;
mod peer;
mod routes;
mod serve;

#[doc(hidden)]
pub mod unstable;

pub use routes::collections::expose::Expose;
pub use serve::builder::{Builder, Error, Listener, Server};

/// The ALPN identifier of [`Server::serve_by_key`], for a program that has its own router.
pub const ALPN: &[u8] = quorate_net::clients::ALPN;
