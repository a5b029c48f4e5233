//! Lists: values by index.
//!
//! Each value's key is a [`position`] between those of its neighbors, and the tree's ranks turn an
//! index into a key in O(log n). A push is therefore one write, and `truncate` is a range removal.
//! [`crate::Sequence`] never moves a value, but it would need O(n) to truncate.
//!
//! Repeated inserts into one gap make positions longer. The list then gives a bounded number of
//! neighbors shorter positions. Watchers get notes with indexes and never see positions.

mod position;

use std::ops::Range;

use super::{
    Collection, End, Kind, ListOp, OpOutcome, Raw, RawRange, Refusal,
    event::Note,
    execute::Outcomes,
    layout::{CollectionView, count},
    registry::Open,
};
use crate::{
    limits,
    machine::{ApplyContext, View},
    tree::ValueRef,
};
use position::{DIGIT, between, spread};

/// Bytes by which a move must shorten a position. A thousand inserts into one gap add that many, so
/// a move writes about two values per insert on average.
const MIN_GAIN: usize = 32 * DIGIT;

pub(super) fn apply(
    cx: &mut ApplyContext<'_>,
    open: &mut Open<'_>,
    op: &ListOp<'_>,
    out: &mut Outcomes,
) -> Result<(), Refusal> {
    let mut list = List::new(cx.view(), open.collection);
    let len = list.len();
    match *op {
        ListOp::Get(index) => return out.push_value(list.get(cx.view(), index)),
        ListOp::Pop(_) if len == 0 => return out.push_value(None),
        ListOp::Truncate(keep) if keep >= len => return out.push(&OpOutcome::Count(0)),
        ListOp::Push(end, value) => {
            list.insert(cx, if end == End::Front { 0 } else { len }, value)?;
            out.push(&OpOutcome::Count(list.len()))?;
        }
        ListOp::Extend(ref values) => {
            for value in values {
                list.insert(cx, list.len(), *value)?;
            }
            out.push(&OpOutcome::Count(list.len()))?;
            open.changed = !values.is_empty();
            return Ok(());
        }
        ListOp::Insert(index, value) => {
            list.insert(cx, index, value)?;
            out.push(&OpOutcome::Done)?;
        }
        ListOp::Pop(End::Front) => list.remove(cx, 0, out)?,
        ListOp::Pop(End::Back) => list.remove(cx, len - 1, out)?,
        ListOp::Remove(index) => list.remove(cx, index, out)?,
        ListOp::Set(index, value) => {
            out.push_value(list.get(cx.view(), index))?;
            list.set(cx, index, value)?;
        }
        ListOp::Swap(first, second) => {
            let first_value = list.item(cx.view(), first)?.1.to_bytes();
            let second_value = list.item(cx.view(), second)?.1.to_bytes();
            list.set(cx, first, Raw(&second_value))?;
            list.set(cx, second, Raw(&first_value))?;
            out.push(&OpOutcome::Done)?;
        }
        ListOp::Truncate(keep) => {
            cx.remove_ranks(list.ranks_of(keep..len));
            list.collection.note(cx, &Note::ListTruncated { len: keep });
            out.push(&OpOutcome::Count(len - keep))?;
        }
    }
    open.changed = true;
    Ok(())
}

/// A list and the tree's ranks of its values.
pub(super) struct List<'a> {
    collection: Collection<'a>,
    ranks: Range<u64>,
}

impl<'a> List<'a> {
    pub(super) fn new(view: View<'_>, collection: Collection<'a>) -> Self {
        let ranks = collection.ranks(view, RawRange::default());
        Self { collection, ranks }
    }

    fn len(&self) -> u64 {
        count(&self.ranks)
    }

    /// Returns the tree's ranks of these indexes, clamped to the length.
    fn ranks_of(&self, indexes: Range<u64>) -> Range<u64> {
        let end = indexes.end.min(self.len());
        self.ranks.start + indexes.start.min(end)..self.ranks.start + end
    }

    /// Returns the position and the value at `index`.
    fn item<'v>(&self, view: View<'v>, index: u64) -> Result<(&'v [u8], ValueRef<'v>), Refusal> {
        let (ranks, len) = (self.ranks_of(index..u64::MAX), self.len());
        let item = self.collection.items(view, ranks).next();
        item.ok_or(Refusal::OutOfRange { index, len })
    }

    pub(super) fn get<'v>(&self, view: View<'v>, index: u64) -> Option<ValueRef<'v>> {
        Some(self.item(view, index).ok()?.1)
    }

    /// Returns a position between the neighbors of these indexes.
    fn position_for(&self, view: View<'_>, indexes: &Range<u64>) -> Vec<u8> {
        let position = |index| Some(self.item(view, index).ok()?.0);
        let low = indexes.start.checked_sub(1).and_then(position);
        between(low, position(indexes.end))
    }

    fn insert(
        &mut self,
        cx: &mut ApplyContext<'_>,
        index: u64,
        value: Raw<'_>,
    ) -> Result<(), Refusal> {
        let len = self.len();
        if index > len {
            return Err(Refusal::OutOfRange { index, len });
        }
        let position = self.position_for(cx.view(), &(index..index));
        cx.put_hidden(&self.collection.own(&position), value.0)?;
        self.ranks.end += 1;
        self.collection
            .note(cx, &Note::ListInserted { index, value });
        if position.len() > MIN_GAIN {
            self.shorten(cx, index, position.len())?;
        }
        Ok(())
    }

    /// Gives the values around `index` evenly spaced positions, if those are much shorter than
    /// `position_len`. The new keys are shorter than one that fit, so no write fails.
    fn shorten(
        &self,
        cx: &mut ApplyContext<'_>,
        index: u64,
        position_len: usize,
    ) -> Result<(), Refusal> {
        let end = self.len().min(index + limits::LIST_MOVES);
        let window = index.saturating_sub(limits::LIST_MOVES)..end;
        let (base, ranks) = (self.position_for(cx.view(), &window), self.ranks_of(window));
        if base.len() + MIN_GAIN > position_len {
            return Ok(());
        }
        let values = cx.view().at_ranks(ranks.clone()).map(|(_, value)| value);
        if values.clone().map(|value| value.len()).sum::<u64>() > limits::LIST_MOVED_BYTES {
            return Ok(());
        }
        let values: Vec<_> = values.map(|value| value.to_bytes()).collect();
        cx.remove_ranks(ranks.clone());
        for (number, value) in (0..).zip(values) {
            let position = spread(&base, number, count(&ranks));
            cx.put_hidden(&self.collection.own(&position), &value)?;
        }
        Ok(())
    }

    fn set(&self, cx: &mut ApplyContext<'_>, index: u64, value: Raw<'_>) -> Result<(), Refusal> {
        let own = self.collection.own(self.item(cx.view(), index)?.0);
        cx.put_hidden(&own, value.0)?;
        self.collection.note(cx, &Note::ListSet { index, value });
        Ok(())
    }

    fn remove(
        &self,
        cx: &mut ApplyContext<'_>,
        index: u64,
        out: &mut Outcomes,
    ) -> Result<(), Refusal> {
        let (position, value) = self.item(cx.view(), index)?;
        out.push_value(Some(value))?;
        cx.remove_hidden(&self.collection.own(position));
        self.collection.note(cx, &Note::ListRemoved { index });
        Ok(())
    }
}

/// A read-only view of one list.
#[derive(Clone, Debug)]
pub struct ListView<'a>(CollectionView<'a>);

impl<'a> ListView<'a> {
    /// Returns a view of the list called `name`, or `None` if the name is too long.
    pub fn new(state: View<'a>, name: &str) -> Option<Self> {
        CollectionView::new(state, Kind::List, name).map(Self)
    }

    fn list(&self) -> List<'_> {
        List::new(self.0.state, self.0.collection())
    }

    /// Returns the number of values; O(log n).
    pub fn len(&self) -> u64 {
        self.0.len()
    }

    /// Returns true if the list has no values.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the value at `index`; O(log n).
    pub fn get(&self, index: u64) -> Option<ValueRef<'a>> {
        self.list().get(self.0.state, index)
    }

    /// Iterates over the values at these indexes, clamped to the length. Costs O(log n) to start
    /// and O(1) per value.
    pub fn range(&self, indexes: Range<u64>) -> impl Iterator<Item = ValueRef<'a>> + use<'a> {
        let items = self.0.items(self.list().ranks_of(indexes), End::Front);
        items.map(|(_, value)| value)
    }

    /// Iterates over the same values as [`Self::range`], from the last to the first.
    pub fn range_rev(&self, indexes: Range<u64>) -> impl Iterator<Item = ValueRef<'a>> + use<'a> {
        let items = self.0.items(self.list().ranks_of(indexes), End::Back);
        items.map(|(_, value)| value)
    }
}
