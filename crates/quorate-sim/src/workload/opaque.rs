//! Determinism checks for a state machine with opaque state.
//!
//! Such a machine says itself how its state is written and read, and that is where it goes wrong:
//! a field that is left out, an order that is the memory's. Both show only at the peer that
//! restores, long after. So each command is followed by what a snapshot and a restore would do: the
//! state that it has left, and the one of a new instance, are written; both must be equal, and so
//! must be what is written once more after it was read.

use quorate_state::tree::{OpaqueKind, Tree};

use super::subject::REPEATABLE;
use crate::util::{panics, violation::Found};

/// The invariant that a machine breaks whose state is another one after it was written and read.
const COMES_BACK: &str = "state-comes-back";

/// Judges the state that a command has left, and the one that it leaves `again`.
///
/// Nothing is known of bytes that are not canonical but that they can be read.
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
