//! The simulator's integration tests, in one executable so that they are linked once.
#![allow(clippy::unwrap_used)] // All of it is tests.

mod canaries;
mod cluster;
mod histories;
mod regressions;
mod scenarios;
mod seeds;
mod subjects;

/// Returns `soak` if `QUORATE_SOAK=1` is set, and otherwise `quick`.
///
/// The quick run has a subset of the soak's seeds and cases, and all stored
/// scenarios. It keeps no event diagram, because formatting every event is slow. Repeat a
/// failed test with `QUORATE_SOAK=1` to get the diagram.
fn scaled<T>(quick: T, soak: T) -> T {
    match std::env::var_os("QUORATE_SOAK") {
        Some(value) if value == "1" => soak,
        _ => quick,
    }
}

/// Returns `all` if `QUORATE_THOROUGH` is set, as in CI, or in the soak. Otherwise returns `few`.
fn thorough<T>(few: T, all: T) -> T {
    let is_thorough = scaled(std::env::var_os("QUORATE_THOROUGH").is_some(), true);
    if is_thorough { all } else { few }
}
