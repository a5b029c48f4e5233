//! The options of a machine that starts and stops at random after the safety phase.
//!
//! A scenario states the options as an operator's request at that peer, for example
//! `machine leaves-on-stop 3`. The number is that of the voters which the machine asks for.

use std::fmt;

use super::lasting_fault::name;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct MachinePlan {
    pub(crate) kind: MachineKind,
    pub(crate) asked_voters: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum MachineKind {
    Durable,
    /// The machine is durable, and wants to give up its vote when it stops.
    LeavesOnStop,
    InMemory,
}

const KINDS: [(MachineKind, &str); 3] = [
    (MachineKind::Durable, "durable"),
    (MachineKind::LeavesOnStop, "leaves-on-stop"),
    (MachineKind::InMemory, "in-memory"),
];

impl MachinePlan {
    /// Reads the text that [`fmt::Display`] writes.
    pub(crate) fn decode(text: &str) -> Option<Self> {
        let (kind, asked_voters) = text.split_once(' ')?;
        Some(Self {
            kind: KINDS.iter().find(|(_, name)| *name == kind)?.0,
            asked_voters: asked_voters.parse().ok()?,
        })
    }
}

impl fmt::Display for MachinePlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", name(&KINDS, self.kind), self.asked_voters)
    }
}
