//! Items that only Quorate's other crates use. This module has no stable API.

pub use crate::stored_log::{StoredEntries, StoredLog};
