//! Stored tokens, against a server and a group in this process.
#![allow(clippy::unwrap_used)] // All of it is tests.

mod administration;
mod audit;
mod batch;
mod guards;
mod idle_workers;
mod leaks;
mod lifetime;
mod outbox;
mod ownership;
mod peer;
mod procedures;
mod public;
mod representation;
mod routes;
mod watch_parts;
