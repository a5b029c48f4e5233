//! Collections of one item with an empty key: cells, write-once cells and counters.

use super::{
    CellOp, CounterOp, Kind, OnceOp, OpOutcome, Raw, Refusal,
    command::to_vec,
    execute::Outcomes,
    layout::{CollectionView, record},
    registry::Open,
};
use crate::{
    machine::{ApplyContext, View},
    tree::ValueRef,
};

pub(super) fn apply_cell(
    cx: &mut ApplyContext<'_>,
    open: &mut Open<'_>,
    op: &CellOp<'_>,
    out: &mut Outcomes,
) -> Result<(), Refusal> {
    let current = open.collection.get(cx.view(), &[]);
    match *op {
        CellOp::Get => out.push_value(current),
        CellOp::Set(value) => {
            out.push_value(current)?;
            set(cx, open, value)
        }
        CellOp::CompareExchange { expect, value } => {
            if out.push_if_unexpected(current, expect)? {
                return Ok(());
            }
            set(cx, open, value)?;
            out.push_swapped(value)
        }
    }
}

pub(super) fn apply_once(
    cx: &mut ApplyContext<'_>,
    open: &mut Open<'_>,
    op: &OnceOp<'_>,
    out: &mut Outcomes,
) -> Result<(), Refusal> {
    let current = open.collection.get(cx.view(), &[]);
    out.push_value(current)?;
    match *op {
        OnceOp::Set(value) if current.is_none() => set(cx, open, Some(value)),
        OnceOp::Set(_) | OnceOp::Get => Ok(()),
    }
}

pub(super) fn apply_counter(
    cx: &mut ApplyContext<'_>,
    open: &mut Open<'_>,
    op: CounterOp,
    out: &mut Outcomes,
) -> Result<(), Refusal> {
    let value = counter_value(open.collection.get(cx.view(), &[]));
    let (new, result) = match op {
        CounterOp::Get => return out.push(&OpOutcome::Number(value)),
        CounterOp::Set(new) => (new, value),
        CounterOp::Add { delta, min, max } => match value.checked_add(delta) {
            Some(new) if (min..=max).contains(&new) => (new, new),
            Some(_) => return Err(Refusal::OutOfBounds { value }),
            None => return Err(Refusal::Overflow { value }),
        },
    };
    set(cx, open, Some(Raw(&to_vec(&new))))?;
    out.push(&OpOutcome::Number(result))
}

fn set(
    cx: &mut ApplyContext<'_>,
    open: &mut Open<'_>,
    value: Option<Raw<'_>>,
) -> Result<(), Refusal> {
    let own = open.collection.own(&[]);
    open.changed = match value {
        Some(value) => cx.put_own(&own, value.0).map(|()| true)?,
        None => cx.remove_own(&own).is_some(),
    };
    Ok(())
}

pub(super) fn counter_value(stored: Option<ValueRef<'_>>) -> i64 {
    stored.and_then(record).unwrap_or(0)
}

/// A read-only view of one cell.
#[derive(Clone, Debug)]
pub struct CellView<'a>(CollectionView<'a>);

impl<'a> CellView<'a> {
    /// Returns a view of the cell called `name`, or `None` if the name is too long.
    pub fn new(state: View<'a>, name: &str) -> Option<Self> {
        CollectionView::new(state, Kind::Cell, name).map(Self)
    }

    /// Returns the value; O(log n).
    pub fn get(&self) -> Option<ValueRef<'a>> {
        self.0.get(&[])
    }
}

/// A read-only view of one write-once cell.
#[derive(Clone, Debug)]
pub struct OnceView<'a>(CollectionView<'a>);

impl<'a> OnceView<'a> {
    /// Returns a view of the write-once cell called `name`, or `None` if the name is too long.
    pub fn new(state: View<'a>, name: &str) -> Option<Self> {
        CollectionView::new(state, Kind::Once, name).map(Self)
    }

    /// Returns the value; O(log n).
    pub fn get(&self) -> Option<ValueRef<'a>> {
        self.0.get(&[])
    }
}

/// A read-only view of one counter.
#[derive(Clone, Debug)]
pub struct CounterView<'a>(CollectionView<'a>);

impl<'a> CounterView<'a> {
    /// Returns a view of the counter called `name`, or `None` if the name is too long.
    pub fn new(state: View<'a>, name: &str) -> Option<Self> {
        CollectionView::new(state, Kind::Counter, name).map(Self)
    }

    /// Returns the value, which is 0 before the first write; O(log n).
    pub fn get(&self) -> i64 {
        counter_value(self.0.get(&[]))
    }
}
