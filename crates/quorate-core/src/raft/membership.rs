//! Membership changes (Raft, section 6) and leadership transfer (dissertation, section 3.10).

pub(crate) mod change;
pub(crate) mod configurations;
pub(crate) mod leave;
pub(crate) mod transfer;
