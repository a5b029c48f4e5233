//! Tests of replicas and the state host, in one executable so that they are linked once.
#![allow(clippy::unwrap_used)] // All of it is tests.

mod awaited;
mod calls;
mod clients;
mod clients_golden;
mod common;
mod guards;
mod host;
mod opaque;
mod replica;
