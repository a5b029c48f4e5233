//! The party for which a handle makes its changes.
//!
//! An edit takes effect only on the revision from which it was planned. A caller that is valid in
//! those records is therefore valid at the edit's index.

use quorate_state::access::{Hash, Records};

use super::{error::AccessError, time::AccessTime};

#[derive(Clone, Copy)]
pub(super) enum Caller {
    /// The program that runs this peer, which needs no token.
    Member,
    Anonymous,
    Token(Hash),
}

impl Caller {
    /// Fails unless `records` admit this caller at `time`.
    pub(super) fn check(self, records: &Records, time: AccessTime) -> Result<(), AccessError> {
        let is_valid = match self {
            Self::Member => true,
            Self::Anonymous => !records.policy().has_tokens,
            Self::Token(hash) => match records.token(&hash).map(|token| token.expires) {
                None => false,
                Some(None) => true,
                Some(Some(expires)) => {
                    !time.has_reached(expires).ok_or(AccessError::NoAgreedTime)?
                }
            },
        };
        is_valid.then_some(()).ok_or(AccessError::Unauthorized)
    }
}
