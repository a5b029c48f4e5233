//! Determinism checks for a state machine with opaque state.
//!
//! Such a machine serializes its own state. Typical mistakes are an omitted field, or an order that
//! depends on memory layout. Both would show only much later, at a peer that restores a snapshot.
//! The checks therefore serialize the state after each command. The bytes must equal those of a new
//! instance that applied the same command, and must not change in a round trip.

use quorate_state::tree::{OpaqueKind, Tree};

use super::subject::REPEATABLE;
use crate::util::{panics, violation::Found};

/// The invariant that a state is unchanged by serializing and deserializing it.
const COMES_BACK: &str = "state-comes-back";

/// Checks the state `after` a command. `again` is the state after the same command in a new
/// instance.
///
/// If the encoding is not canonical, this checks only that the bytes can be deserialized.
pub(crate) fn judge(
    kind: OpaqueKind,
    after: &Tree,
    again: &Tree,
    named: &dyn Fn() -> String,
) -> Result<(), Found> {
    let comes_back = || {
        let written = after.only_opaque().written()?;
        let once_more = kind.wake(&written)?.written()?;
        Ok::<_, std::io::Error>((written.digest(), once_more.digest()))
    };
    let told = |told: String| Found::new(COMES_BACK, format!("after {}: {told}", named()));
    let done = panics::catch(comes_back).map_err(told)?;
    let (written, once_more) = done.map_err(|error| told(error.to_string()))?;
    if !kind.is_canonical() {
        return Ok(());
    }
    if written != once_more {
        return Err(told(
            "the state serializes differently after a round trip".to_owned(),
        ));
    }
    let again = again
        .only_opaque()
        .written()
        .map_err(|error| told(error.to_string()))?;
    if written != again.digest() {
        let detail = format!("{} leaves a different state in a new instance", named());
        return Err(Found::new(REPEATABLE, detail));
    }
    Ok(())
}
