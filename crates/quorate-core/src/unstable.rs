//! Items that only Quorate's other crates use. This module has no stable API.

pub use crate::group::view::leader_commit;
pub use crate::raft::proposal::{GUARD_BYTES, GUARDED};
