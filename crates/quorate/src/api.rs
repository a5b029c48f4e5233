//! The handles that applications hold, and the futures of their operations.

pub(crate) mod admin;
pub(crate) mod cell;
pub(crate) mod client;
pub(crate) mod collection;
pub(crate) mod counter;
pub(crate) mod exchange;
pub(crate) mod group;
pub(crate) mod list;
pub(crate) mod machine;
pub(crate) mod map;
pub(crate) mod members;
pub(crate) mod metrics;
pub(crate) mod network;
pub(crate) mod once;
pub(crate) mod open;
pub(crate) mod priority_queue;
pub(crate) mod read;
pub(crate) mod set;
pub(crate) mod transaction;
pub(crate) mod upgrade;
pub(crate) mod watch;
pub(crate) mod when;
pub(crate) mod write;
