//! The path from handles to the driver: the bounded request queue and the state that both share.

pub(crate) mod access;
pub(crate) mod call;
pub(crate) mod discovery;
pub(crate) mod group_shared;
pub(crate) mod last_known;
pub(crate) mod log_fetch;
pub(crate) mod members;
pub(crate) mod problems;
pub(crate) mod queue;
pub(crate) mod replay;
pub(crate) mod request;
pub(crate) mod shared;
#[cfg(feature = "backup")]
pub(crate) mod tap;
