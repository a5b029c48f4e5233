//! The routes for operators: status, health, metrics, membership and checkpoints.

pub(crate) mod addresses;
pub(crate) mod backup;
pub(crate) mod catch_up;
pub(crate) mod checkpoint;
pub(crate) mod digest;
pub(crate) mod health;
pub(crate) mod leave;
pub(crate) mod member_list;
pub(crate) mod membership;
mod memory;
pub(crate) mod metrics;
pub(crate) mod peers;
pub(crate) mod status;
pub(crate) mod transfer_leader;
