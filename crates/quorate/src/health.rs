//! The problems of a peer, and the leader's judgement of a member's health.

pub use quorate_core::membership::{StuckReason, Unfit};

pub use crate::model::problem::{
    Problem,
    kind::{ProblemKind, Severity},
};
