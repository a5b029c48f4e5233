//! A limit on open requests of one kind, with a reserve that one token cannot take.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use quorate_env::unstable::Locked as _;
use quorate_state::unstable::{guard::Owner, has_room};

use crate::base::error::ApiError;

/// The slots of one kind. Callers without a stored token count as one owner.
#[derive(Debug)]
pub(crate) struct Slots {
    limit: usize,
    what: &'static str,
    /// The number of taken slots, and their number by owner.
    taken: Mutex<(u64, BTreeMap<Option<Owner>, u64>)>,
}

/// One slot, which is freed when this is dropped.
#[derive(Debug)]
pub(crate) struct Slot(Arc<Slots>, Option<Owner>);

impl Slots {
    pub(crate) fn new(limit: usize, what: &'static str) -> Arc<Self> {
        let taken = Mutex::default();
        Arc::new(Self { limit, what, taken })
    }

    /// Takes a slot for `owner`, or fails with 429.
    pub(crate) fn take(self: &Arc<Self>, owner: Option<Owner>) -> Result<Slot, ApiError> {
        let (total, owners) = &mut *self.taken.locked();
        let own = || owners.get(&owner).copied().unwrap_or(0);
        if !has_room(self.limit as u64, *total, own) {
            return Err(ApiError::at_limit(self.limit, self.what));
        }
        *total += 1;
        *owners.entry(owner).or_default() += 1;
        Ok(Slot(Arc::clone(self), owner))
    }

    /// Returns the number of taken slots.
    pub(crate) fn len(&self) -> usize {
        self.taken.locked().0 as usize
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let (total, owners) = &mut *self.0.taken.locked();
        *total -= 1;
        match owners.get_mut(&self.1) {
            Some(own @ 2..) => *own -= 1,
            _ => _ = owners.remove(&self.1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_owner_gets_the_limit_and_the_others_share_the_reserve() {
        let slots = Slots::new(256, "watches");
        let take_all = |n| Vec::from_iter(std::iter::from_fn(|| slots.take(Some([n; 16])).ok()));
        let taken = [1, 2, 3, 4].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [256, 32, 32, 0]);
        drop(taken);
        assert_eq!(*slots.taken.locked(), (0, BTreeMap::new()));
    }
}
