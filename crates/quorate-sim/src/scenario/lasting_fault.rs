//! The plan of a fault that lasts while the writes go on: a member answers and makes no progress.
//!
//! A scenario states the plan as an operator's request, for example `lasting full-disk parent`. The
//! plan names a role and not a peer, because elections and the tree decide which peer has it.

use std::fmt;

/// A fault, and the role of the member that has it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct LastingFault {
    pub(crate) kind: LastingKind,
    pub(crate) victim: Victim,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum LastingKind {
    FullDisk,
    /// Each disk operation takes longer than a client waits.
    SlowDisk,
    /// The member receives less than the group writes. With a short log, its restore never ends.
    ThinDownlink,
    /// The member keeps up, but cannot pass the entries on.
    ThinUplink,
    /// The member sends, and receives nothing.
    NoDownlink,
    /// The member receives, and sends nothing.
    NoUplink,
    /// The member runs only about every two seconds.
    Starved,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Victim {
    Leader,
    /// A voter that does not lead.
    Follower,
    /// The member with the most descendants in the replication tree.
    Parent,
    Learner,
    Everyone,
}

pub(crate) const KINDS: [(LastingKind, &str); 7] = [
    (LastingKind::FullDisk, "full-disk"),
    (LastingKind::SlowDisk, "slow-disk"),
    (LastingKind::ThinDownlink, "thin-downlink"),
    (LastingKind::ThinUplink, "thin-uplink"),
    (LastingKind::NoDownlink, "no-downlink"),
    (LastingKind::NoUplink, "no-uplink"),
    (LastingKind::Starved, "starved"),
];

const VICTIMS: [(Victim, &str); 5] = [
    (Victim::Leader, "leader"),
    (Victim::Follower, "follower"),
    (Victim::Parent, "parent"),
    (Victim::Learner, "learner"),
    (Victim::Everyone, "everyone"),
];

impl LastingFault {
    /// Reads the text that [`fmt::Display`] writes.
    pub(crate) fn decode(text: &str) -> Option<Self> {
        let (kind, victim) = text.split_once(' ')?;
        Some(Self {
            kind: KINDS.iter().find(|(_, name)| *name == kind)?.0,
            victim: VICTIMS.iter().find(|(_, name)| *name == victim)?.0,
        })
    }
}

impl fmt::Display for LastingFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {}",
            name(&KINDS, self.kind),
            name(&VICTIMS, self.victim)
        )
    }
}

pub(super) fn name<T: PartialEq>(names: &[(T, &'static str)], value: T) -> &'static str {
    let found = names.iter().find(|(other, _)| *other == value);
    found.map_or("", |(_, name)| name)
}
