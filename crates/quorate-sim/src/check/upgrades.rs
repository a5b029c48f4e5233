//! Checks upgrades: every member supports a new version, and no peer applies an unsupported one.
//!
//! The checker knows each member's supported versions from its starts, not from its messages.
//! Earlier starts count too, because a leader may not know yet that the process has ended.

use std::collections::BTreeMap;

use quorate_core::{Body, Cursor, Entry, Member, StateOp, Versions};
use quorate_state::Replica;

use super::state_machine_safety::StateModel;
use crate::util::{text::text, violation::Found};

/// The machine versions that each start of each member supported.
#[derive(Debug, Default)]
pub(super) struct Upgrades {
    starts: BTreeMap<Member, Vec<Versions>>,
}

impl Upgrades {
    /// Records the start of a peer.
    pub(super) fn started(&mut self, member: Member, versions: Versions) {
        let starts = self.starts.entry(member).or_default();
        if !starts.contains(&versions) {
            starts.push(versions);
        }
    }

    /// Checks a committed entry, which the model `fold` has already applied.
    pub(super) fn commit(
        &self,
        cursor: Cursor,
        entry: &Entry,
        fold: &StateModel,
    ) -> Result<(), Found> {
        let Body::Upgrade { version } = entry.body else {
            return Ok(());
        };
        let members = fold.configuration_at(cursor.index);
        let members = members
            .map(|(_, known)| known.members())
            .unwrap_or_default();
        let could = |member: &Member| {
            let starts = self.starts.get(member);
            starts.is_some_and(|starts| starts.iter().any(|one| one.contains(version)))
        };
        match members.iter().find(|member| !could(member)) {
            None => Ok(()),
            Some(member) => Err(Found::new(
                "all-members-run-an-upgrade",
                text!(
                    "entry {cursor} upgrades to version {version}, which {} never supported",
                    member
                ),
            )),
        }
    }
}

/// Checks an operation before a replica executes it.
pub(super) fn judge(versions: Versions, replica: &Replica, op: &StateOp) -> Result<(), Found> {
    let StateOp::Apply { entries, first, .. } = op else {
        return Ok(());
    };
    if replica.has_failed() {
        // A failed replica applies nothing, and has lost its version with its state.
        return Ok(());
    }
    let mut version = replica.version();
    for entry in entries.iter() {
        version = entry.body.version_after(version);
        if entry.body.is_command() && !versions.contains(version) {
            return Err(Found::new(
                "nobody-runs-what-it-cannot",
                format!(
                    "a peer that supports {versions} applies version {version} at or after {first}"
                ),
            ));
        }
    }
    Ok(())
}
