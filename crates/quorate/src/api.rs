//! The handles that applications hold, and the futures of their operations.
//!
//! A handle owns only a path to the mailbox and the state that the driver publishes. A query runs
//! on a snapshot in the caller's task, so a slow query does not delay the group.

pub(crate) mod access;
pub(crate) mod admin;
pub(crate) mod application;
pub(crate) mod cell;
pub(crate) mod client;
pub(crate) mod collection;
pub(crate) mod counter;
pub(crate) mod election;
pub(crate) mod exchange;
pub(crate) mod group;
mod group_time;
pub(crate) mod lan_name;
pub(crate) mod last_known;
pub(crate) mod lease;
pub(crate) mod list;
pub(crate) mod lock;
pub(crate) mod lost_files;
pub(crate) mod machine;
pub(crate) mod map;
pub(crate) mod members;
pub(crate) mod metrics;
pub(crate) mod network;
pub(crate) mod once;
pub(crate) mod open;
#[cfg(feature = "outbox")]
pub(crate) mod outbox;
pub(crate) mod outbox_batch;
pub(crate) mod priority_queue;
pub(crate) mod procedure;
pub(crate) mod queue;
pub(crate) mod read;
pub(crate) mod set;
pub(crate) mod transaction;
pub(crate) mod upgrade;
pub(crate) mod watch;
pub(crate) mod when;
pub(crate) mod write;
