//! The routes for leases, locks and elections.

pub(crate) mod lease;
pub(crate) mod lock;
