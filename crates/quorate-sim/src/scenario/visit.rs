//! The plan of a peer that joins a steady group and goes again.
//!
//! A scenario states the plan as an operator's request at that peer, for example
//! `visit in-memory crashes`.

use std::fmt;

use super::lasting_fault::name;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Visit {
    pub(crate) visitor: Visitor,
    pub(crate) exit: Exit,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Visitor {
    Durable,
    InMemory,
    /// The peer has memory for the group's state, but less than the other members.
    Small,
    TooSmall,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Exit {
    Crashes,
    /// The peer announces its stop, and stays a member.
    Stops,
    Leaves,
}

pub(crate) const VISITORS: [(Visitor, &str); 4] = [
    (Visitor::Durable, "durable"),
    (Visitor::InMemory, "in-memory"),
    (Visitor::Small, "small"),
    (Visitor::TooSmall, "too-small"),
];

pub(crate) const EXITS: [(Exit, &str); 3] = [
    (Exit::Crashes, "crashes"),
    (Exit::Stops, "stops"),
    (Exit::Leaves, "leaves"),
];

impl Visit {
    /// Reads the text that [`fmt::Display`] writes.
    pub(crate) fn decode(text: &str) -> Option<Self> {
        let (visitor, exit) = text.split_once(' ')?;
        Some(Self {
            visitor: VISITORS.iter().find(|(_, name)| *name == visitor)?.0,
            exit: EXITS.iter().find(|(_, name)| *name == exit)?.0,
        })
    }
}

impl fmt::Display for Visit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let visitor = name(&VISITORS, self.visitor);
        write!(f, "{visitor} {}", name(&EXITS, self.exit))
    }
}
