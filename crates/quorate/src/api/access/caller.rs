//! The party for which a handle makes its changes.
//!
//! An edit takes effect only on the revision from which it was planned. A caller that is valid in
//! those records is therefore valid at the edit's index.

use quorate_state::access::{Hash, Records};

use super::error::AccessError;

#[derive(Clone, Copy)]
pub(super) enum Caller {
    /// The program that runs this peer, which needs no token.
    Member,
    Anonymous,
    Token(Hash),
}

impl Caller {
    /// Fails unless `records` admit this caller at the time `now`.
    pub(super) fn check(self, records: &Records, now: u64) -> Result<(), AccessError> {
        let is_valid = match self {
            Self::Member => true,
            Self::Anonymous => !records.policy().has_tokens,
            Self::Token(hash) => {
                let token = records.token(&hash);
                token.is_some_and(|it| it.expires.is_none_or(|expires| now < expires))
            }
        };
        is_valid.then_some(()).ok_or(AccessError::Unauthorized)
    }
}
