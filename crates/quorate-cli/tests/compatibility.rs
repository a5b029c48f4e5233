//! Compatibility with earlier releases: their stored data opens, their routes and flags still
//! exist, and their peers can be upgraded one at a time.
//!
//! `fixtures/README.md` explains how to add the fixtures of a new release.

mod fixture;
mod interface;
mod machines;
mod program;
mod reexports;
mod stored_access;
mod stored_backups;
mod stored_by_command;
mod stored_by_library;
mod stored_collections;
mod stored_exports;
mod stored_guards;
mod stored_members;
mod stored_offline;
mod stored_procedures;
mod stored_progress;
mod stored_results;
mod stored_zones;
mod upgrade;
