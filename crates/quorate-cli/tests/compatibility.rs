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
mod stored_jobs;
mod stored_leaves;
mod stored_members;
mod stored_offline;
mod stored_procedures;
mod stored_progress;
mod stored_results;
mod stored_sessions;
mod stored_zones;
mod upgrade;

use std::{fmt::Debug, thread};

/// Runs `test` for all releases at once, because such a test mostly waits for elections. The name
/// of a thread that panics has its release.
fn for_each_release<T: Debug + Send>(
    releases: impl IntoIterator<Item = T>,
    test: impl Fn(T) + Sync,
) {
    let (caller, test) = (thread::current(), &test);
    thread::scope(|scope| {
        for release in releases {
            let name = format!("{} {release:?}", caller.name().unwrap_or_default());
            let thread = thread::Builder::new().name(name);
            thread.spawn_scoped(scope, move || test(release)).unwrap();
        }
    });
}
