//! Sets: keys with empty values, ordered by their encodings.

use super::{
    Cause, End, Kind, OpOutcome, Raw, Refusal, SetOp,
    execute::Outcomes,
    layout::{CollectionView, count},
    registry::Open,
};
use crate::machine::{ApplyContext, View};

pub(super) fn apply(
    cx: &mut ApplyContext<'_>,
    open: &mut Open<'_>,
    op: &SetOp<'_>,
    out: &mut Outcomes,
) -> Result<(), Refusal> {
    let set = open.collection;
    let mut changes = 0;
    match op {
        SetOp::Contains(key) => {
            return out.push(&OpOutcome::Flag(set.get(cx.view(), key.0).is_some()));
        }
        SetOp::Insert(key) => changes += insert(cx, &set.own(key.0))?,
        SetOp::Remove(key) => changes += remove(cx, &set.own(key.0)),
        SetOp::Extend(keys) => {
            for Raw(key) in keys {
                changes += insert(cx, &set.own(key))?;
            }
        }
        SetOp::RemoveMany(keys) => {
            changes = keys.iter().map(|key| remove(cx, &set.own(key.0))).sum();
        }
        SetOp::RemoveRange(range) => changes = set.remove_range(cx, *range, Cause::Removed),
    }
    open.changed = changes > 0;
    out.push(&match op {
        SetOp::Insert(_) | SetOp::Remove(_) => OpOutcome::Flag(open.changed),
        _ => OpOutcome::Count(changes),
    })
}

/// Returns the number of keys that were added.
fn insert(cx: &mut ApplyContext<'_>, own: &[u8]) -> Result<u64, Refusal> {
    let mut is_new = false;
    cx.update_own(own, |existing| {
        is_new = existing.is_none();
        is_new.then_some(&[][..])
    })?;
    Ok(is_new.into())
}

/// Returns the number of keys that were removed.
fn remove(cx: &mut ApplyContext<'_>, own: &[u8]) -> u64 {
    cx.remove_own(own).is_some().into()
}

/// A read-only view of one set.
#[derive(Clone, Debug)]
pub struct SetView<'a>(CollectionView<'a>);

impl<'a> SetView<'a> {
    /// Returns a view of the set called `name`, or `None` if the name is too long.
    pub fn new(state: View<'a>, name: &str) -> Option<Self> {
        CollectionView::new(state, Kind::Set, name).map(Self)
    }

    /// Returns true if the set has `key`; O(log n).
    pub fn contains(&self, key: &[u8]) -> bool {
        self.0.get(key).is_some()
    }

    /// Returns the number of keys; O(log n).
    pub fn len(&self) -> u64 {
        self.0.len()
    }

    /// Returns true if the set has no keys.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the number of keys in [`Self::range`]; O(log n).
    pub fn count(&self, start: &[u8], end: Option<&[u8]>) -> u64 {
        count(&self.0.ranks(start, end))
    }

    /// Iterates over the keys that are at least `start` and less than `end`, in ascending order.
    pub fn range(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let items = self.0.items(self.0.ranks(start, end), End::Front);
        items.map(|(key, _)| key)
    }

    /// Iterates over the same keys as [`Self::range`], in descending order.
    pub fn range_rev(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let items = self.0.items(self.0.ranks(start, end), End::Back);
        items.map(|(key, _)| key)
    }
}
