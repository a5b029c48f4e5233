//! An operator's membership request as an operation of a scenario.
//!
//! The released [`Action`] enum is exhaustive. A scenario without a subject has no commands, so
//! there an [`Action::Command`] with a text such as `demote 3` stands for a membership request. The
//! number is a [`super::PeerPlan::machine`], which stays the same when a scenario is shrunk.

use quorate_core::MemberChange;

use super::operation::Action;

const VERBS: [(MemberChange, &str); 3] = [
    (MemberChange::Remove, "remove"),
    (MemberChange::Promote, "promote"),
    (MemberChange::Demote, "demote"),
];

/// Returns the verb for `change`.
pub(crate) fn verb(change: MemberChange) -> &'static str {
    let found = VERBS.iter().find(|(it, _)| *it == change);
    found.map_or("change", |(_, verb)| verb)
}

impl Action {
    /// Returns the action that requests `change` for the peer on `machine`, in a scenario without a
    /// subject.
    pub fn change_member(change: MemberChange, machine: u64) -> Self {
        let text = format!("{} {machine}", verb(change));
        let hex = text.clone().into();
        Self::Command { hex, text }
    }

    /// Reads an action of [`Self::change_member`].
    pub(crate) fn member_change(&self) -> Option<(MemberChange, u64)> {
        let Self::Command { hex, .. } = self else {
            return None;
        };
        let (verb, machine) = str::from_utf8(hex).ok()?.split_once(' ')?;
        let (change, _) = VERBS.iter().find(|(_, it)| *it == verb)?;
        Some((*change, machine.parse().ok()?))
    }
}
