//! The state machines under test, and the history of clients' operations.

pub(crate) mod guarded;
pub mod history;
pub(crate) mod machine;
pub(crate) mod opaque;
pub(crate) mod requests;
pub(crate) mod subject;
