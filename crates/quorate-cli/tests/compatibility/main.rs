//! Compatibility with earlier releases: their stored data opens, and their peers can be upgraded
//! one at a time.
//!
//! `fixtures/README.md` explains how to add the fixtures of a new release.
#![allow(clippy::unwrap_used)] // All of it is tests.

#[path = "../common/mod.rs"]
mod common;
mod fixture;
mod machines;
mod reexports;
mod stored_by_command;
mod stored_by_library;
mod upgrade;
