//! An operator's request as an operation of a scenario.
//!
//! The released [`Action`] enum is exhaustive, so an [`Action::Command`] whose bytes are a text
//! such as `demote 3` stands for the request. The number is a [`super::PeerPlan::machine`], which
//! stays the same when a scenario is shrunk.
//!
//! A user's machine may have a command with the same bytes. In a scenario with a subject, the
//! command's `text` must therefore be `operator: demote 3`.

use std::fmt;

use quorate_core::MemberChange;

use super::{
    access_op::AccessRequest, lasting_fault::LastingFault, loaded_join::LoadedJoin,
    machine_plan::MachinePlan, operation::Action, visit::Visit,
};

/// The start of the `text` of an operator's request.
const MARK: &str = "operator: ";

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

/// An operator's request at one peer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OperatorRequest {
    /// Changes the membership of the peer on this machine.
    Change(MemberChange, u64),
    /// Lists the members.
    ListMembers,
    /// Sets the peer's leader priority until its next restart.
    Priority(u32),
    /// Sets the digest interval of all running peers, in milliseconds, until they restart.
    CompareDigests(u64),
    /// Keeps the entries after the peer's commit index, up to this size of the log in bytes.
    HoldLog(u64),
    /// Limits the peer's volume to this size in bytes.
    Volume(u64),
    /// Limits the peer's uplink and downlink to these bytes per second. 0 is no limit.
    Bandwidth(u64, u64),
    /// Sets the number of the peer's zone, where 0 is none, and its voter priority.
    Place(u32, u32),
    /// Makes the peer untrusted on its future links.
    Uninvited,
    Access(AccessRequest),
    /// Makes the peer catch up under load when the safety phase has ended.
    Join(LoadedJoin),
    /// Gives a member a fault under writes when the safety phase has ended.
    Lasting(LastingFault),
    /// Keeps the peer down until it visits the group after the safety phase.
    Visit(Visit),
    /// Gives the peer options, and lets it start and stop at random after the safety phase.
    Machine(MachinePlan),
    /// Gives all peers crash hints from now on, of which this percentage is late or missing.
    CrashHints(u64),
    /// Gives the peer a false hint that the leader has crashed.
    FalseHint,
    /// Gives that hint to all peers at once, as a firewall in front of the leader does.
    FalseHints,
}

impl OperatorRequest {
    /// Reads the request in `action`, if there is one.
    pub(crate) fn decode(action: &Action, needs_mark: bool) -> Option<Self> {
        let Action::Command { hex, text } = action else {
            return None;
        };
        let request = str::from_utf8(hex).ok()?;
        if needs_mark && text.strip_prefix(MARK) != Some(request) {
            return None;
        }
        Some(match request.split_once(' ')? {
            ("list", "members") => Self::ListMembers,
            ("stay", "uninvited") => Self::Uninvited,
            ("false", "hint") => Self::FalseHint,
            ("false", "hints") => Self::FalseHints,
            ("crash-hints", unreliable) => Self::CrashHints(unreliable.parse().ok()?),
            ("priority", priority) => Self::Priority(priority.parse().ok()?),
            ("compare-digests", millis) => Self::CompareDigests(millis.parse().ok()?),
            ("hold-log", bytes) => Self::HoldLog(bytes.parse().ok()?),
            ("volume", bytes) => Self::Volume(bytes.parse().ok()?),
            ("bandwidth", rates) => {
                let (up, down) = rates.split_once(' ')?;
                Self::Bandwidth(up.parse().ok()?, down.parse().ok()?)
            }
            ("place", place) => {
                let (zone, priority) = place.split_once(' ')?;
                Self::Place(zone.parse().ok()?, priority.parse().ok()?)
            }
            ("join", plan) => Self::Join(LoadedJoin::decode(plan)?),
            ("lasting", plan) => Self::Lasting(LastingFault::decode(plan)?),
            ("visit", plan) => Self::Visit(Visit::decode(plan)?),
            ("machine", plan) => Self::Machine(MachinePlan::decode(plan)?),
            ("access", request) => Self::Access(AccessRequest::decode(request)?),
            (verb, machine) => {
                let (change, _) = VERBS.iter().find(|(_, it)| *it == verb)?;
                Self::Change(*change, machine.parse().ok()?)
            }
        })
    }

    pub(crate) fn encode(self) -> Action {
        Action::Command {
            hex: self.to_string().into(),
            text: format!("{MARK}{self}"),
        }
    }
}

impl fmt::Display for OperatorRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Change(change, machine) => write!(f, "{} {machine}", verb(*change)),
            Self::ListMembers => f.write_str("list members"),
            Self::Uninvited => f.write_str("stay uninvited"),
            Self::FalseHint => f.write_str("false hint"),
            Self::FalseHints => f.write_str("false hints"),
            Self::CrashHints(unreliable) => write!(f, "crash-hints {unreliable}"),
            Self::Priority(priority) => write!(f, "priority {priority}"),
            Self::CompareDigests(millis) => write!(f, "compare-digests {millis}"),
            Self::HoldLog(bytes) => write!(f, "hold-log {bytes}"),
            Self::Volume(bytes) => write!(f, "volume {bytes}"),
            Self::Bandwidth(up, down) => write!(f, "bandwidth {up} {down}"),
            Self::Place(zone, priority) => write!(f, "place {zone} {priority}"),
            Self::Access(request) => write!(f, "access {request}"),
            Self::Join(plan) => write!(f, "join {plan}"),
            Self::Visit(plan) => write!(f, "visit {plan}"),
            Self::Machine(plan) => write!(f, "machine {plan}"),
            Self::Lasting(plan) => write!(f, "lasting {plan}"),
        }
    }
}

impl Action {
    /// Returns the action that requests `change` for the peer on `machine`. It works with any state
    /// machine.
    pub fn change_member(change: MemberChange, machine: u64) -> Self {
        OperatorRequest::Change(change, machine).encode()
    }
}
