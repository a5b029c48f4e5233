//! The simulator's integration tests, in one executable so that they are linked once.
#![allow(clippy::unwrap_used)] // All of it is tests.

mod canaries;
mod cluster;
mod histories;
mod regressions;
mod scenarios;
mod seeds;
mod subjects;
