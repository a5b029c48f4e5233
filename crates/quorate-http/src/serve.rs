//! Serves the routes over TCP, TLS and iroh streams, and has the public builder.

pub(crate) mod builder;
pub(crate) mod by_key;
mod large_response;
pub(crate) mod notice;
mod port;
pub(crate) mod rendezvous;
mod run_queue;
pub(crate) mod service;
mod simulated;
mod startup;
pub(crate) mod tcp;
pub(crate) mod tls;
