//! [`Problem`]: something about a peer that its operator should know.
//!
//! A group has one list of problems. The log, the status, the probes, the metrics, the command and
//! the dashboard iterate over it, so a new kind needs no code in any of them.

pub(crate) mod diagnosis;
pub(crate) mod kind;
pub(crate) mod log;

use std::fmt;

use quorate_core::{MemberName, PeerId};

use kind::{ProblemKind, Severity};

/// A current problem of this peer or its group. Returned by [`crate::Group::problems`].
///
/// `Display` gives one line with the message and the next step. The texts may change in any
/// release, so programs should compare the kind.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Problem {
    /// The kind.
    pub kind: ProblemKind,
    /// The urgency.
    pub severity: Severity,
    /// The members that the message is about, with their names if this peer knows them.
    pub members: Vec<(PeerId, Option<MemberName>)>,
    /// What is wrong.
    pub message: String,
    /// What the operator should do.
    pub next_step: String,
    /// Tells the causes of one kind apart, without the figures that vary while a cause lasts.
    pub(crate) cause: String,
}

/// A part of a program that knows of further problems, such as a server or a backup.
pub trait ProblemSource: Send + Sync {
    /// Adds to `problems`, or gives one of them a better text. Must not block.
    fn report(&self, problems: &mut Vec<Problem>);
}

/// Returns a problem that names no member.
pub fn problem(
    kind: ProblemKind,
    message: impl Into<String>,
    next_step: impl Into<String>,
) -> Problem {
    Problem {
        kind,
        severity: kind::describe(kind).severity,
        members: Vec::new(),
        message: message.into(),
        next_step: next_step.into(),
        cause: String::new(),
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.message, self.next_step)
    }
}
