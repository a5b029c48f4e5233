//! The kit's own promises, and Quorate's promises on the kit.

#![allow(clippy::unwrap_used, reason = "the helpers of tests")]

mod admission;
mod batches;
mod claims;
mod common;
mod deployments;
mod failures;
mod faults;
mod hosts;
mod library;
mod machines;
mod mesh;
mod mirrors;
mod offline;
mod procedures;
mod sessions;
mod timers;
mod transfers;
mod tutorial;
mod workload;
