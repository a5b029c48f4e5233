//! The handles that applications hold, and the futures of their operations.

pub(crate) mod admin;
pub(crate) mod client;
pub(crate) mod exchange;
pub(crate) mod group;
pub(crate) mod machine;
pub(crate) mod map;
pub(crate) mod members;
pub(crate) mod metrics;
pub(crate) mod network;
pub(crate) mod open;
pub(crate) mod read;
pub(crate) mod when;
pub(crate) mod write;
