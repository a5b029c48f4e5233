//! Checks the writes of clients with tokens.
//!
//! - `nothing-after-revocation`: a write takes effect only at an index at which its token exists.
//! - `key-has-one-request`: a write that is acknowledged as applied has taken effect.
//! - `queued-write-real-result`: of the queued writes of one write-once cell, exactly the first has
//!   the verdict "applied".
//!
//! [`super::table::Table`] models the reserve that the client table keeps for other tokens.

use std::collections::BTreeSet;

use quorate_core::{Applied, Body, Entry};
use quorate_state::{
    Replica,
    collections::{
        Outcome,
        outbox::{Reply, Verdict},
    },
    unstable::guard::{Guard, Owner},
};

use crate::{util::violation::Found, workload::guarded::Write};

/// The writes that have taken effect.
#[derive(Debug, Default)]
pub(crate) struct GuardChecker {
    /// The tokens that exist, according to the committed edits.
    pub(super) tokens: BTreeSet<Owner>,
    effective: BTreeSet<Write>,
    set_cells: BTreeSet<u64>,
}

impl GuardChecker {
    /// Checks a committed entry, given its result and the state after it.
    pub(super) fn commit(
        &mut self,
        entry: &Entry,
        applied: &Applied,
        state: &Replica,
    ) -> Result<(), Found> {
        let (Body::Named(named), Applied::Outcome(outcome)) = (&entry.body, applied) else {
            return Ok(());
        };
        let (guard, command) = Guard::split(&named.bytes);
        let Some((owner, write)) = guard
            .owner()
            .and_then(|it| Some((it, Write::decode(command)?)))
        else {
            return Ok(());
        };
        if !write.is_in(state.view()) || !self.effective.insert(write) {
            return Ok(());
        }
        if !self.tokens.contains(&owner) {
            let detail = "a write takes effect after the revocation of its token";
            return Err(Found::new("nothing-after-revocation", detail.to_owned()));
        }
        let is_applied = matches!(
            Outcome::decode(outcome),
            Ok(Outcome::Outbox(Reply::Receipt(it))) if it.verdict == Verdict::Applied
        );
        match write.cell() {
            Some(cell) if self.set_cells.insert(cell) != is_applied => {
                let detail = format!("a queued write of cell {cell} has the wrong verdict");
                Err(Found::new("queued-write-real-result", detail))
            }
            _ => Ok(()),
        }
    }

    /// Checks an outcome that a client has accepted as that of `write`.
    pub(crate) fn acknowledged(&self, write: Write, outcome: &[u8]) -> Result<(), Found> {
        let is_refused = matches!(Outcome::decode(outcome), Ok(Outcome::Refused(_)));
        if is_refused || self.effective.contains(&write) {
            return Ok(());
        }
        let detail = "a write is acknowledged with the outcome of another request";
        Err(Found::new("key-has-one-request", detail.to_owned()))
    }
}
