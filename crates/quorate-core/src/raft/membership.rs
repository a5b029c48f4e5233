//! Membership changes (Raft, section 6) and leadership transfer (dissertation, section 3.10).

pub(crate) mod change;
pub(crate) mod configurations;
pub(crate) mod connectivity;
pub(crate) mod directory;
pub(crate) mod leave;
pub(crate) mod operator;
mod placement;
pub(crate) mod priority;
mod promotion;
mod report;
pub(crate) mod requests;
mod tolerance;
pub(crate) mod transfer;
