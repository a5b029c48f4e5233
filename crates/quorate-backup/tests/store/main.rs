//! The backup store through its public API: in memory, in a directory, with faults, and on S3.
#![allow(clippy::unwrap_used)] // All of it is tests.

mod audit;
mod bad_input;
mod clocks;
mod faults;
mod fencing;
mod format;
mod histories;
mod maintenance;
mod model;
mod reading;
#[cfg(feature = "cloud")]
mod s3;
