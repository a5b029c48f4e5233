//! [`Condition`], one test of a transaction.

use std::{fmt, ops::Not};

use bytes::Bytes;
use quorate_core::GroupId;
use quorate_state::collections::{self, Test};

use crate::api::write::Rejected;

/// A test for [`crate::Transaction::when`]. Handles make conditions, for example
/// [`crate::Map::value_is`], and `!condition` is the opposite condition.
///
/// Conditions on values compare encodings. For a type that encodes equal values differently, such
/// as a `HashMap`, test [`crate::Map::modified_at`] instead.
#[derive(Clone)]
#[must_use = "a condition does nothing unless it is part of a transaction"]
pub struct Condition {
    group: GroupId,
    test: Result<Bytes, Rejected>,
    negated: bool,
}

impl Condition {
    pub(crate) fn new(group: GroupId, test: Result<Test<'_>, Rejected>) -> Self {
        Self {
            group,
            test: test.map(|test| collections::Condition::from(test).encode()),
            negated: false,
        }
    }

    /// Returns the condition for a transaction of `group`.
    pub(super) fn decode(&self, group: GroupId) -> Result<collections::Condition<'_>, Rejected> {
        if group != self.group {
            return Err(Rejected::Invalid("a condition belongs to another group"));
        }
        let test = self.test.as_ref().map_err(Rejected::clone)?;
        let condition = collections::Condition::decode(test).map_err(Rejected::Refused)?;
        Ok(if self.negated { !condition } else { condition })
    }
}

impl Not for Condition {
    type Output = Self;

    fn not(mut self) -> Self {
        self.negated = !self.negated;
        self
    }
}

impl fmt::Debug for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.decode(self.group) {
            Ok(condition) => condition.fmt(f),
            Err(rejected) => f.debug_tuple("Condition").field(&rejected).finish(),
        }
    }
}
