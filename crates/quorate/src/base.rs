//! Value types and utilities that know nothing of groups or the driver.

pub(crate) mod age;
pub(crate) mod blocking;
pub(crate) mod broadcast;
pub(crate) mod clock;
pub(crate) mod host_port;
pub mod json;
pub(crate) mod memory;
pub(crate) mod name;
pub(crate) mod position;
pub(crate) mod prefixes;
pub(crate) mod replacement;
pub(crate) mod stored_tree;
pub(crate) mod ticket;
