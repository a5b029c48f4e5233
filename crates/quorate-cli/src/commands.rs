//! The commands. Each has its options and its output here. `client` has those that use HTTP.

pub(crate) mod backup;
pub(crate) mod checkpoint;
pub(crate) mod client;
pub(crate) mod completions;
pub(crate) mod demo;
pub(crate) mod history;
pub(crate) mod log;
pub(crate) mod mesh;
#[cfg(feature = "simulate")]
pub(crate) mod simulate;
pub(crate) mod ticket;
