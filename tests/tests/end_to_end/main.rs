//! End-to-end tests of groups in one process, over QUIC on loopback or on an in-process network.
//!
//! The tests share one executable, so that they are linked once. Unless a test needs sockets,
//! disks or threads, prefer the in-process network and a paused clock, which a busy machine cannot
//! disturb. `QUORATE_SOAK=1` increases some loads.
#![allow(clippy::unwrap_used, clippy::print_stdout)] // Test helpers may unwrap and print.

mod access;
mod backup;
mod batches;
mod catalog;
mod catch_up;
mod checkpoints;
mod clients;
mod collections;
mod common;
mod data_dir;
mod discovery;
mod divergence;
mod faults;
mod formation;
mod functions;
mod history;
mod hostile;
mod idle_workers;
mod leases;
mod leaving;
mod locks;
mod logs;
mod machine_panic;
mod machines;
mod maps;
mod mass_removal;
mod memory;
mod metrics;
mod movable;
mod new_history;
mod offline;
mod opaque;
mod outbox_model;
mod ranges;
mod restart;
mod restoring_peer;
mod safeguards;
mod scripted_peer;
mod scrubbing;
#[cfg(feature = "networks")]
mod shared_endpoint;
mod stall;
mod streams;
mod tickets;
mod transactions;
mod troubled_catch_up;
mod values;
