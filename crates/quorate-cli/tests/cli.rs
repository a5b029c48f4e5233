//! Tests that run the `quorate` command. They share one executable, so that tests that wait run
//! beside all others.
#![allow(clippy::unwrap_used)] // All of it is tests.

mod book;
mod command_line;
mod compatibility;
#[cfg(target_os = "linux")]
mod histories;
mod terminals;
mod torture;
